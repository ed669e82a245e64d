"""Which second claim a disk admits at the present feature level, for each access mode and each stage of the first."""

from itertools import product

import pytest

from tests.registry.core.attachments.sharing import MANAGED, disk, fleet, release, report
from tests.registry.core.machine import allocation, machine_with_plugin, set_device, volume
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, check_use
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.standbys.one_writer import may_still_write
from volstore.registry.core.volumes.rows import Capability

AUTOMATIC = "multi-node-multi-writer automatic"
ADMITTED = {
    "single-node-single-writer": ("r", "", ""),
    "single-node-writer": ("r", "", ""),
    "single-node-multi-writer": ("rw", "", ""),
    "multi-node-single-writer": ("r", "r", "rw"),
    AUTOMATIC: ("rw", "r", "rw"),
    "multi-node-multi-writer": ("rw", "rw", "rw"),
}
"""Whether another job may read and write: on a writer's node, on another node, and on another node than a reader's."""
each_mode = pytest.mark.parametrize("mode", ADMITTED)


def site(mode):
    """The volumes v and w are one disk."""
    modes = Capability(mode.split()[0], "file-system")
    machine = fleet(disk("v", modes), disk("w", modes))
    if mode == AUTOMATIC:
        machine.done(SetFailover("default", "v", "automatic"))
        for id in MANAGED:
            machine.done(set_device(id, "fence_ipmilan", {"ip": id}))
    return machine


def admitted(machine, node_id):
    """What a further job may do on the node. It must be the same under both names."""
    found = {"v": "", "w": ""}
    for id, (letter, mode) in product(found, (("r", READ), ("w", WRITE))):
        if isinstance(check_use(machine.state, ClaimVolume("default", id, f"db-{node_id}", mode)), Capability):
            found[id] += letter
    assert found["v"] == found["w"]
    return found["v"]


@each_mode
def test_a_writer_keeps_others_out_until_its_node_has_unstaged_the_disk(mode):
    machine, (beside, elsewhere, _) = site(mode), ADMITTED[mode]
    machine.done(ClaimVolume("default", "v", "web-m1", WRITE))
    assert admitted(machine, "m1") == beside
    for step in (
        lambda: report(machine, "m1"),
        lambda: report(machine, "m1", "web-m1", staged=True),
        lambda: machine.done(SetNodeStatus("m1", "down")),
        lambda: release(machine, "v", "web-m1"),
        lambda: report(machine, "m1", "web-m1"),
        lambda: report(machine, "m1", staged=True),
    ):
        step()
        assert admitted(machine, "m2") == elsewhere
    report(machine, "m1")
    assert admitted(machine, "m2") == "rw"


@each_mode
def test_a_writer_on_a_node_without_a_node_agent_counts_too(mode):
    machine = site(mode)
    machine.done(ClaimVolume("default", "w", "web-n1", WRITE))
    assert admitted(machine, "m2") == ADMITTED[mode][1]


@each_mode
def test_a_reader_keeps_others_only_from_a_disk_for_one_node(mode):
    machine = site(mode)
    machine.done(ClaimVolume("default", "v", "web-m1", READ))
    assert (admitted(machine, "m1"), admitted(machine, "m2")) == ("rw", ADMITTED[mode][2])


@each_mode
@pytest.mark.parametrize("targets", [(), ("web-m1",)])
def test_a_mount_that_the_registry_does_not_list_counts_as_a_writer(mode, targets):
    machine = site(mode)
    report(machine, "m1", *targets, staged=not targets)
    assert (admitted(machine, "m1"), admitted(machine, "m2")) == ("rw", ADMITTED[mode][1])


@each_mode
def test_after_a_recovery_any_host_may_be_a_writer(mode):
    machine = site(mode)
    machine.done(NoteRecovery())
    for id in MANAGED:
        assert admitted(machine, "m2") == ADMITTED[mode][1]
        report(machine, id)
    assert admitted(machine, "m2") == ADMITTED[mode][1], "the registry may have lost a whole host"


@each_mode
def test_a_fenced_node_gets_nothing_until_it_has_given_up_what_it_had(mode):
    machine = site(mode)
    machine.done(ClaimVolume("default", "v", "web-m1", WRITE))
    assert machine.do(FenceNode("m1", True)).status == 409
    for _ in range(2):
        machine.done(FenceNode("m1", True, force=True))
        assert machine.do(FenceNode("m1", False)).status == 409
    assert (admitted(machine, "m1"), admitted(machine, "m2")) == ("", "rw")
    for targets in ((), ("web-m1",)):
        report(machine, "m1", *targets, staged=not targets)
        assert machine.do(FenceNode("m1", False)).status == 409
    report(machine, "m1")
    assert admitted(machine, "m1") == ""
    machine.done(FenceNode("m1", False))
    assert admitted(machine, "m1") == "rw"


def test_a_writer_counts_beside_a_reader_on_its_node_and_while_it_unmounts():
    machine = site(AUTOMATIC)
    machine.done(ClaimVolume("default", "v", "db-m1", READ))
    machine.done(ClaimVolume("default", "v", "web-m1", WRITE))
    release(machine, "v", "web-m1")
    assert may_still_write(machine.state, machine.state.attachments.get(("p", "ext", "m1")))
    assert admitted(machine, "m2") == "r"


@pytest.mark.parametrize("mode", [mode for mode in ADMITTED if mode != AUTOMATIC])
def test_a_node_without_a_node_agent_can_not_use_a_second_name_to_get_around_a_writer(mode):
    machine = site(mode)
    machine.done(ClaimVolume("default", "v", "web-m1", WRITE))
    assert admitted(machine, "n1") == ADMITTED[mode][1]


def test_an_automatic_volume_has_one_writer_in_a_cluster_without_node_agents():
    machine = machine_with_plugin()
    machine.report("n2")
    machine.register(volume(access_mode="multi-node-multi-writer"))
    machine.done(PutAllocationsAnywhere((allocation("a1"), allocation("a2", node_id="n2"))))
    machine.done(ClaimVolume("default", "v", "a1", WRITE))
    machine.done(ClaimVolume("default", "v", "a2", READ))
    machine.done(SetFailover("default", "v", "automatic"))
    assert "one node at a time" in machine.do(ClaimVolume("default", "v", "a2", WRITE)).text


def test_an_allocation_has_a_disk_under_one_name():
    """The node has one mount for the allocation, so the release of either claim would take that mount away."""
    machine = site("multi-node-multi-writer")
    machine.done(ClaimVolume("default", "v", "web-m1", WRITE))
    assert "as volume v already" in machine.do(ClaimVolume("default", "w", "web-m1", WRITE)).text


def test_an_allocation_claims_nothing_in_another_namespace():
    machine = site("single-node-writer")
    machine.register(volume("x", namespace="other"), namespace="other")
    assert "Unknown allocation" in machine.do(ClaimVolume("other", "x", "web-m1", WRITE)).text
