"""A replicated disk's create, expansion, backup and delete."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import managed
from tests.registry.core.failover import backup, restore
from tests.registry.core.lifecycle import fleet
from tests.registry.core.machine import volume
from tests.registry.core.replicas.cluster import (
    DISK,
    GIB,
    KEY,
    ask,
    create,
    creation,
    held,
    host,
    hosts,
    refusal,
    replicated,
    retired,
    sees,
    work,
)
from tests.registry.core.replicas.saving import Saving
from volstore.protocol.replicas import DETACHED, IN_STEP, LET_GO, PARTED, TAKE_OVER
from volstore.registry.api.attachments.copies import has_grown
from volstore.registry.api.lifecycle.operations import named_view
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.kept.commands import EmptyBin, RestoreVolume
from volstore.registry.core.lifecycle.actions.first_use import CreateAtFirstUse
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteVolume,
    ExpandVolume,
    ReportCall,
    ReportNewDisk,
)
from volstore.registry.core.lifecycle.rows import NewDisk
from volstore.registry.core.nodes.commands import DeleteNode, SetEligibility, SetNodeStatus
from volstore.registry.core.replicas import ports
from volstore.registry.core.replicas.commands import AskAboutCopy, ReplaceCopy
from volstore.registry.core.replicas.reports import ReportCopies, ReportPool
from volstore.registry.core.volume_backups.commands import (
    BackUpVolume,
    CreateFromBackup,
    CreateFromBackupOnHosts,
    MoveByCopy,
    RevertToBackup,
)


def nodes(row):
    return "".join(sorted(copy.node_id for copy in row.pair.copies))


def test_a_create_from_a_file_gets_a_generated_name_and_two_pools():
    machine = hosts("ab")
    assert "replicas" not in machine.state.counts()
    machine.done(CreateVolumes((fleet.wanted(),)))
    work(machine)
    row, disk = machine.state.replicas.get(DISK), machine.state.lifecycle.disks.get(DISK)
    assert (disk.csi_name.startswith("vol-v-"), disk.home, row.pair.blank) == (True, "", True)
    assert [list(one.segments.values()) for one in machine.volume("v").topologies] == [["pool-a"], ["pool-b"]]
    assert "xyzzy" not in repr(row)
    machine.done(CreateVolumes((fleet.wanted(),)))
    assert (machine.state.lifecycle.unfinished(), machine.volume("v").topologies) == ([], row.topologies)


def test_volumes_that_are_created_together_are_spread():
    machine = hosts()
    for id in "uvw":
        machine.done(creation(id))
    work(machine)
    assert sorted(map(nodes, machine.state.replicas)) == ["ab", "ac", "bc"]


def test_the_freest_hosts_are_chosen_but_a_first_use_gets_a_copy_on_its_own():
    machine = hosts()
    for node, free in zip("abc", (10, 50, 90), strict=True):
        machine.done(ReportPool("p", node, 100 * GIB, free * GIB))
    assert nodes(create(machine, "w")) == "bc"
    machine.done(CreateAtFirstUse(*KEY, "a", "p"))
    work(machine)
    assert nodes(machine.state.replicas.get(DISK)) == "ac"


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (SetNodeStatus("b", "down"), "doesn't answer"),
        (FenceNode("b", True, force=True), "is fenced"),
        (SetEligibility("b", False), "is drained"),
        (host("b", healthy=False), "has no healthy plugin"),
        (managed("b", attaches=False), "has no replicated storage"),
        (ReportPool("p", "b", 9 * GIB, 0), "has a full pool"),
        (ReportPool("p", "b", GIB // 2, GIB // 2), "has a pool of 512 MiB, which is too small for 1 GiB"),
    ],
)
def test_an_unfit_host_is_named_before_any_call(change, why):
    machine = hosts("ab")
    machine.done(change)
    assert f"node b {why}" in refusal(machine, creation())
    assert f"node b can't take a copy: it {why}" in refusal(machine, creation(on="a, b"))
    assert not machine.state.lifecycle.operations


@pytest.mark.parametrize(
    ("command", "why"),
    [
        *((creation(on=on), "two different hosts") for on in ("", "a", "a,", "a,a", "a,b,c")),
        (creation(on="a,x"), '"x" is no node with replicated storage'),
        (replace(creation(on="a,b"), node_id="c"), "node c couldn't use the volume"),
        (CreateVolumes((fleet.wanted(clone_id="x"),)), "no snapshots or clones"),
    ],
)
def test_a_bad_create_is_refused(command, why):
    assert why in refusal(hosts(), command)


def test_a_host_whose_plugin_has_not_answered_since_its_boot_is_named():
    machine, registration = hosts("ab"), host("b")
    create(machine)
    machine.done(replace(registration, node=replace(registration.node, node_plugins={}, controller_plugins={})))
    assert refusal(machine, creation("other")).endswith("node b has no healthy plugin p")


def test_hosts_can_be_chosen_only_in_a_replicated_class():
    machine = hosts("a")
    assert "volstore setup node --replicated" in refusal(machine, creation())
    machine.done(managed("a"))
    assert "class p isn't replicated" in refusal(machine, creation(on="a,b"))


@pytest.mark.parametrize("end", ["cancelled", "failed", "done"])
def test_a_create_whose_first_call_is_lost_goes_on_elsewhere_and_needs_no_clean_up(end):
    machine = hosts("ab")
    id, operations = machine.done(creation(on="a,b")).text, machine.state.lifecycle.operations
    machine.done(ReportCall(id, 1, "UNKNOWN", unanswered=True))
    machine.pass_(2)
    assert operations.get(id).executor == "b"
    if end != "done":
        machine.done(CancelVolumeOperation(id) if end == "cancelled" else SetNodeStatus("a", "down"))
    work(machine)
    assert [one.state for one in operations] == [end]
    assert len(machine.state.replicas) == machine.state.volume_count() == (end == "done")


def test_a_disk_grows_only_with_two_good_copies_and_its_file_system_last():
    machine, grow = held(), ExpandVolume(*KEY, 3 * GIB)
    machine.done(ReportPool("p", "b", 2 * GIB, GIB))
    assert "too small for 3 GiB" in refusal(machine, grow)
    machine.done(ReportPool("p", "b", 4 * GIB, GIB))
    machine.done(SetNodeStatus("b", "down"))
    assert "node b is away" in refusal(machine, grow)
    machine.done(SetNodeStatus("b", "ready"))
    machine.done(grow)
    work(machine)
    for size in (1, 3, 4):
        sees(machine, "a", size=size * GIB)
        assert has_grown(machine.state, machine.state.attachments.get((*DISK, "a"))) == (size >= 3)
        assert machine.state.replicas.get(DISK).size == machine.volume("v").capacity == max(size, 3) * GIB


def test_a_delete_needs_neither_host_and_frees_the_port_when_both_copies_are_gone(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", range(7800, 7801))
    machine = replicated()
    ids = tuple(copy.id for copy in machine.state.replicas.get(DISK).pair.copies)
    machine.done(DeleteVolume(*KEY))
    machine.done(RestoreVolume(*KEY))
    for node in "ab":
        machine.done(SetNodeStatus(node, "down"))
    machine.done(DeleteVolume(*KEY))
    assert retired(machine) == {}
    machine.done(EmptyBin(*KEY))
    work(machine)
    assert retired(machine) == {"a": True, "b": True}
    machine.done(SetNodeStatus("a", "ready"))
    machine.done(ReportCopies("a", (), ids))
    assert "ports for replicated volumes are taken" in refusal(machine, creation())
    machine.done(DeleteNode("b"))
    assert create(machine).key != DISK


def test_the_ports_that_setup_has_checked_are_used_first():
    machine = hosts()
    assert {create(machine, f"v{number}").port for number in range(101)} == set(range(7800, 7901))


def test_an_inherited_disk_gets_a_port_of_its_own(monkeypatch):
    monkeypatch.setattr(ports, "PORTS", range(7800, 7801))
    data, machine = backup(replicated()), hosts()
    create(machine, "w")
    monkeypatch.setattr(ports, "PORTS", range(7800, 7802))
    restore(machine, data, foreign=True, hosts_checked=True)
    assert {row.external_id: row.port for row in machine.state.replicas} == {"ext-w": 7800, "ext-v": 7801}
    assert len({copy.id for row in machine.state.replicas for copy in row.pair.copies}) == 4


def test_a_restore_takes_the_named_hosts_and_names_a_closed_port():
    machine, command = Saving(), CreateFromBackupOnHosts("default", "w", "v", hosts="b,a")
    machine.save("data")
    for wrong, why in (("a", "two different hosts"), ("a,x", "is no node")):
        assert why in refusal(machine, replace(command, hosts=wrong))
    job = machine.finish(command)
    row = machine.state.replicas.get(("p", job.external_id))
    assert nodes(row) == "ab"
    for node in "ab":
        sees(machine, node, disk="Inconsistent")
    assert "node doctor on a and b" in named_view(machine.state, job).step


def test_an_unused_volume_is_backed_up_from_a_current_copy():
    machine = Saving()
    ask(machine, "a", DETACHED)
    assert machine.finish(BackUpVolume(*KEY)).executor == "b"


@pytest.mark.parametrize(("command", "there"), [(RevertToBackup(*KEY, "v"), "bc"), (MoveByCopy(*KEY, "a"), "ab")])
def test_a_backup_is_restored_beside_the_present_copies_once_the_new_ones_are_in_step(command, there):
    machine = Saving()
    machine.save("data")
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER, PARTED, LET_GO)
    machine.done(ReplaceCopy(*DISK, "a"))
    machine.done(SetNodeStatus("a", "ready"))
    job = machine.finish(command)
    key = "p", job.external_id
    assert (job.state, nodes(machine.state.replicas.get(key))) == ("queued", there)
    for copy in machine.state.replicas.get(key).pair.copies:
        machine.done(AskAboutCopy(*key, copy.node_id, copy.id, machine.state.replicas.get(key).pair.epoch, IN_STEP))
    assert machine.operation(job.id).executor in set(there)
    machine.live()
    assert (machine.volume("v").external_id, machine.read()) == (job.external_id, "data")
    assert machine.volume("v").topologies == machine.state.replicas.get(key).topologies


def test_a_restore_needs_room_beside_the_present_copies_and_beside_other_restores():
    """Each of these restores needs a little more than 32 MiB, and 100 MiB of the pool must stay free."""
    machine = Saving()
    machine.save("data")
    machine.done(ReportPool("p", "b", 2000 << 20, 110 << 20))
    assert "node b can't take a copy: it has room for 10 MiB" in refusal(machine, RevertToBackup(*KEY, "v"))
    machine.done(ReportPool("p", "b", 2000 << 20, 150 << 20))
    assert nodes(machine.state.replicas.get(("p", machine.finish(RevertToBackup(*KEY, "v")).external_id))) == "ab"
    machine.done(SetNodeStatus("c", "down"))
    assert "has room for 17 MiB" in refusal(machine, CreateFromBackup("default", "new", "v"))


@pytest.mark.parametrize("id", ["ext-v", "registered"])
def test_a_new_volume_never_makes_a_blank_pair_of_another_volumes_disk(id):
    machine = replicated()
    machine.register(volume("x", external_id="registered"))
    before = list(machine.state.replicas)
    machine.done(creation("w"))
    (operation,) = machine.state.lifecycle.unfinished()
    disk = NewDisk(id=id, size=GIB, context={"content": "ext4"}, secret="another")
    machine.done(ReportNewDisk(operation.id, operation.attempt, disk))
    assert (list(machine.state.replicas), machine.state.volume("default", "w")) == (before, None)
