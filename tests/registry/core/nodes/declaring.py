"""A cluster whose plugin declares its properties."""

from msgspec.structs import replace

from tests.registry.core.machine import Machine, controller, fingerprint, node, put_node
from volstore.protocol.plugin_properties import Properties, attribute_prefix
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.rows import Volume

ZFS = "zfs.csi.volstore"


ALL = Properties(keeps_snapshots=True, never_shrinks=True, default_size=4096)


VOLUME = Volume(id="db", namespace="default", plugin_id="p", external_id="d", provider=ZFS)


def cluster(*declarations, provider=ZFS, level=levels.LEVEL):
    machine = Machine(level)
    for number, declared in enumerate(declarations):
        instances = {
            "controller_plugins": {"p": controller(provider=provider)},
            "node_plugins": {"p": fingerprint(provider=provider)},
        }
        row = replace(reported(node(f"n{number}", **instances)), attributes=declared.texts(attribute_prefix("p")))
        machine.done(put_node(row))
    return machine
