"""What a join token for nodes can do to the classes."""

import pytest

from tests.registry.core.machine import Machine, controller, fingerprint, node, put_node
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.joining.storage_class import AddStorageClass

OURS = "dir.csi.volstore"


def running(plugin_id, provider, node_id="n1"):
    instances = {"node_plugins": {plugin_id: fingerprint(provider=provider)}}
    return put_node(node(node_id, controller_plugins={plugin_id: controller(provider=provider)}, **instances))


def test_a_plugin_of_ours_gets_one_class_which_is_never_changed():
    machine = Machine()
    assert machine.do(AddStorageClass("nfs")).status == 400
    machine.done(running("nfs", OURS))
    machine.done(AddStorageClass("nfs"))
    made = machine.state.classes.get("nfs")
    assert (made.plugin_id, made.secrets, made.parameters, made.failover) == ("nfs", {}, {}, "manual")
    assert made.keep_deleted == 24 * 3600 * 10**9

    machine.done(PutClass(VolumeClass(name="nfs", plugin_id="nfs", max_size=5, namespaces=("web",))))
    edited = machine.state.classes.get("nfs")
    machine.done(AddStorageClass("nfs"))
    assert list(machine.state.classes) == [edited]


@pytest.mark.parametrize(
    ("plugin_id", "provider", "why"),
    [
        ("ebs", "ebs.csi.aws.com", "not one of volstore's own"),
        ("fast", OURS, "belongs to another plugin"),
        ("default", OURS, "would take new volumes"),
    ],
)
def test_other_drivers_and_other_classes_are_left_alone(plugin_id, provider, why):
    machine = Machine()
    machine.done(PutClass(VolumeClass(name="fast", plugin_id="san")))
    machine.done(running(plugin_id, provider))
    assert why in str(machine.do(AddStorageClass(plugin_id)))
    assert [(row.name, row.plugin_id) for row in machine.state.classes] == [("fast", "san")]
