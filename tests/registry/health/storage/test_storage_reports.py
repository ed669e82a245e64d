"""The nodes' reports become one entry for each storage, and problems whose advice frees room."""

import re

import msgspec
import pytest

from tests.registry.core.kept.conftest import Site
from tests.registry.core.lifecycle.fleet import NODES
from tests.registry.core.machine import volume
from tests.registry.core.replicas.cluster import replicated
from volstore.registry.api.attachments.storage import families
from volstore.registry.core.classes.rows import Schedule
from volstore.registry.core.kept.commands import RevertVolume
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.schedules.commands import RunSchedules, SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.health.storage.problems import of_storages, of_volumes_storage
from volstore.registry.health.storage.storage_board import (
    CURRENT_SECONDS,
    GROUP_METADATA,
    INODES,
    SPACE,
    Contents,
    Limit,
    Report,
    StorageBoard,
)
from volstore.registry.health.storage.storages import is_to_list, storages
from volstore.registry.server.leader import usage_sharing

MIB = 2**20


class Watched(Site):
    """Each disk takes 10 MiB and 5 inodes, and each snapshot 20 MiB."""

    def __init__(self, **quirks):
        super().__init__(**quirks)
        self.board, self.now = StorageBoard(b"1"), 1000.0

    def report(self, node="n1", percent=10, *, kind=SPACE, lists=True, disk_bytes=10 * MIB, **more):
        driver = self.drivers[node]
        contents = Contents(
            dict.fromkeys(driver.disks, (disk_bytes, 5)),
            dict.fromkeys(driver.snapshots, (20 * MIB, 5)),
            self.state.index,
        )
        limits = (Limit(kind, percent * MIB, (100 - percent) * MIB, "run `lvextend`"),)
        shared_id = "" if driver.topology else "1f"
        self.board.tell(
            ("p", node), Report("/srv", shared_id, limits, contents=contents if lists else None, **more), self.now
        )

    def storages(self):
        return storages(self.board, self.state, self.now)

    def problems(self, may_read=lambda namespace: True):
        return list(of_storages(self.state, self.storages(), may_read))

    def kinds(self):
        return [problem.kind for problem in self.problems()]


@pytest.fixture
def site():
    return Watched()


@pytest.mark.parametrize(("local", "nodes"), [(False, [""]), (True, list(NODES))])
def test_a_shared_storage_counts_once_and_a_local_one_for_each_host(local, nodes):
    site = Watched(local=local)
    for node in NODES:
        site.report(node, 85)
    assert [storage.node_id for storage in site.storages()] == nodes
    assert [problem.node_id for problem in site.problems()] == nodes


@pytest.mark.parametrize("kind", [SPACE, INODES, GROUP_METADATA])
def test_a_warning_comes_at_80_percent_and_goes_with_its_cause(site, kind):
    seen = []
    for percent in (0, 79, 80, 94, 95, 100, 79):
        site.report(percent=percent, kind=kind)
        seen += site.kinds() or [""]
    assert seen == ["", "", *["storage-nearly-full"] * 2, *["storage-full"] * 2, ""]


def test_nobody_is_advised_to_destroy_disks_that_take_no_room(site):
    site.made("rows", "old")
    site.done(DeleteVolume("default", "old"))
    site.report(percent=97, disk_bytes=0)
    (problem,) = site.problems()
    assert problem.text.split(". ")[1] == "The bin holds nothing there"


def test_the_mildest_cure_for_a_full_pool_of_copies_comes_first():
    state, board = replicated().state, StorageBoard(b"1")
    contents = Contents({"ext-v": (97 * MIB, 0)}, {}, state.index)
    board.tell(("p", "a"), Report("vg0", "", (Limit(SPACE, 97 * MIB, 3 * MIB, ""),), contents=contents), 0)
    (problem,) = of_storages(state, storages(board, state, 0), lambda namespace: True)
    assert "97 MiB: delete files in a volume that is mounted, or give a volume up" in problem.text


def test_the_advice_goes_by_what_takes_the_room(site):
    site.done(PutNamespace("shop"))
    for id, namespace in (("db", "default"), ("old", "default"), ("cart", "shop"), ("left", "default")):
        site.made("rows", id, namespace=namespace)
    site.snapshot("monday")
    site.snapshot("tuesday")
    left = site.volume("left").external_id
    for command in (DeleteVolume("default", "old"), DeleteVolume("shop", "cart"), DeregisterVolume("default", "left")):
        site.done(command)
    site.report(percent=97)
    (problem,) = site.problems()
    assert problem.text.split(". ") == [
        "storage /srv of plugin p is 97% full, with 3.0 MiB free",
        "The bin holds 20 MiB: destroy that for good with `volstore volume bin empty -- old` and "
        "`volstore volume bin empty --namespace=shop -- cart`",
        "Snapshots hold 40 MiB, and those of volume db hold most: delete the oldest of them, monday, with "
        f"`volstore volume snapshot delete -- p {next(iter(site.driver.snapshots))}`",
        "Deregistered volumes hold 10 MiB: destroy the largest for good with "
        f"`volstore volume bin empty --kept --disk={left} -- left`",
        "Volumes hold 10 MiB, and db holds most, 10 MiB: "
        "delete files in volumes, or give a volume up with `volstore volume delete ID` and then "
        "`volstore volume bin empty ID`",
        "Other data, and what was written since the volumes were measured, takes 17 MiB",
        "To enlarge it, run `lvextend`",
    ]
    (own,) = of_volumes_storage(site.state, site.storages(), site.volume("db"))
    assert ("97% full" in own.text, "shop" in own.text, "cart" in own.text) == (True, False, False)
    site.driver.disks.pop(site.volume("db").external_id)
    site.report(percent=97)
    full, gone = site.problems(lambda namespace: False)
    assert (gone.kind, gone.volume_id, "Other namespaces hold 70 MiB" in full.text) == ("disk-gone", "", True)
    assert not {"db", "old", "cart", "left", "shop", "monday"} & set(re.findall(r"\w+", full.text + gone.text))
    assert site.board.disk_bytes("p", left, site.now) == 10 * MIB
    assert site.board.disk_bytes("q", left, site.now) is None


def test_an_old_report_and_that_of_a_dead_node_raise_no_alarm(site):
    site.made("rows")
    site.driver.disks.clear()
    site.report(percent=99, faults=("worn",))
    assert site.kinds() == ["storage-fault", "storage-full", "disk-gone"]
    site.now += CURRENT_SECONDS
    assert (site.kinds(), site.storages()[0].measured.is_current) == ([], False)
    site.report(percent=99, faults=("worn",))
    site.done(SetNodeStatus("n1", "down"))
    assert site.kinds() == []
    site.now -= 1
    site.report("n2", 85, lists=False)
    assert site.kinds() == ["storage-nearly-full"]


def test_a_shorter_keep_is_advised_only_if_it_can_free_something(site):
    site.made("rows", "db")
    site.done(SetSchedule("default", "db", Schedule(60 * 10**9, 3600 * 10**9)))
    advised = []
    for _ in range(4):
        site.done(RunSchedules())
        site.work()
        site.pass_(60)
        site.report(percent=97)
        advised.append("`volstore volume snapshot schedule --keep=DURATION -- db`" in site.problems()[0].text)
    assert advised == [False, False, False, True]
    site.done(SetSchedule("default", "db", OFF))
    assert "--keep=" not in site.problems()[0].text


def test_a_fault_is_named_once_with_the_nodes_that_see_it(site):
    site.report("n1", faults=("a disk is missing: run `vgextend`", "this host lacks a disk"))
    site.report("n2", faults=("a disk is missing: run `vgextend`",))
    assert [
        (problem.node_id, problem.text.removeprefix("storage /srv of plugin p, ")) for problem in site.problems()
    ] == [
        ("", "as seen from nodes n1, n2, has a fault: a disk is missing: run `vgextend`"),
        ("n1", "as seen from node n1, has a fault: this host lacks a disk"),
    ]
    site.report("n1")
    site.board.tell(("p", "n2"), Report("/srv", "1f", error="no answer"), site.now + 1)
    assert site.kinds() == ["storage-unmeasured"]
    assert site.storages()[0].measured.node_id == "n1"


def test_a_plugin_that_has_not_reached_its_storage_since_a_boot_is_named_with_the_cause(site):
    site.board.tell(("lvm-san", "n1"), Report(error="this host has no volume group san"), site.now)
    assert [(problem.kind, problem.text) for problem in site.problems()] == [
        (
            "storage-fault",
            "the storage of plugin lvm-san on node n1 can't be reached: this host has no volume group san",
        )
    ]
    site.now += CURRENT_SECONDS
    assert site.problems() == []


@pytest.mark.parametrize("local", [False, True])
def test_only_a_disk_that_the_list_must_have_counts_as_gone(local):
    site = Watched(local=local)

    def report():
        for node in NODES:
            site.report(node)

    report()
    site.made("newer than the list")
    assert site.kinds() == []
    site.snapshot("monday")
    report()
    site.ask(RevertVolume("default", "db", "monday", snapshots_survive=True))
    assert site.kinds() == []
    for driver in site.drivers.values():
        driver.disks.pop(site.volume("db").external_id, None)
    report()
    (problem,) = site.problems()
    assert (problem.kind, problem.volume_id, "`volstore volume delete -- db`" in problem.text) == (
        "disk-gone",
        "db",
        True,
    )
    assert list(of_volumes_storage(site.state, site.storages(), site.volume("db"))) == [problem]


@pytest.mark.usefixtures("no_bin")
def test_a_disk_that_is_being_deleted_and_an_incomplete_list_raise_no_alarm(site):
    site.driver.disks.pop(site.create("v").external_id)
    site.board.tell(("p", "n1"), Report("/srv", "1f", contents=Contents({}, {}, 0)), site.now)
    assert site.kinds() == []
    site.report()
    assert site.kinds() == ["disk-gone"]
    site.done(DeleteVolume("default", "v"))
    assert (site.volume("v") is not None, site.kinds()) == (True, [])


def test_a_volume_without_an_external_id_has_no_data_to_lose(site):
    site.register(volume("only-a-record", external_id=""))
    site.report()
    assert (site.volume("only-a-record").external_id, site.kinds()) == ("", [])


def test_one_node_lists_a_shared_storage_until_it_fails(site):
    def listers():
        return [node for node in NODES if is_to_list(site.board, site.state, "p", node, site.now)]

    site.report("n1", lists=False)
    site.report("n2")
    assert listers() == ["n2"]
    site.report("n1")
    assert listers() == ["n1"]
    site.report("n2", lists=False)
    site.done(SetNodeStatus("n1", "down"))
    assert "n2" in listers()


def test_a_report_reaches_the_other_servers(site, monkeypatch):
    monkeypatch.setattr("time.monotonic", lambda: site.now)
    site.made("rows")
    site.report(percent=90, faults=("worn",))
    leader, other, subject = StorageBoard(b"2"), StorageBoard(b"3"), usage_sharing.STORAGE
    for follower in (site.board, other):
        question = subject.mark + msgspec.msgpack.encode(follower.question(site.now))
        follower.answered(subject.decode(usage_sharing.answer(subject, leader, question)), site.now)
    assert storages(other, site.state, site.now) == site.storages()


@pytest.mark.parametrize("named", [True, False])
def test_metrics_name_storages_only_where_that_is_allowed(site, monkeypatch, named):
    monkeypatch.setattr("time.monotonic", lambda: site.now)
    site.made("rows")
    for node in NODES:
        site.report(node, 80)
    found = {
        family.name.removeprefix("volstore_storage_"): [sample.value for sample in family.samples]
        for family in families(site.board, site.state, named=named)
    }
    assert found == {
        "nearly_full": [1],
        "faults": [0],
        "used_ratio": [0.8] * named,
        "available_bytes": [20 * MIB] * named,
        "taken_bytes": [10 * MIB, 0, 0, 0] * named,
    }
