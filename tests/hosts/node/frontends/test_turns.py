"""The node agent's decisions about the turn of a run."""

import math
from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock, call

import pytest
from msgspec.structs import replace

from tests.hosts.node.reconcile.situations import claim, work
from volstore.hosts.node.frontends.claimed import Claimed
from volstore.hosts.node.frontends.turns import FAILING_SECONDS, ServiceTurns, run_of
from volstore.hosts.node.frontends.unfinished import UnfinishedServices
from volstore.hosts.node.holds.hold_store import RUN, Hold, HoldKey
from volstore.protocol.offers import fields_of
from volstore.protocol.service_events import KEPT
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.protocol.work import ATTACHED, Inventory, Service, Standby

OF_HOLDS = f"a{HOLD_SUFFIX}"


def row_of(state, /, *, holder="", **service):
    return Standby(
        namespace="default", volume_id="v", run_id="r", state=state, holder=holder, service=Service(**service)
    )


def claimed(id=OF_HOLDS, *, error="", **fields):
    return Claimed(work(), claim(id, **fields), Fake(error=error))


def left_hold(directory, *, populated=0, **fields):
    (directory / "cgroup.events").write_text(f"populated {populated}\n")
    place = {"target": "/t", "directory": "/t", "origin": ("8:0", "/"), "path": "/v", "cgroup": str(directory)}
    return replace(
        Hold(key=HoldKey(RUN, "left", "default", "v"), boot_id="", allocation_id=OF_HOLDS, **place), **fields
    )


class Host:
    """A host with one waiting run, whose patience is over. `search` stands in for the search for containers."""

    def __init__(self, tmp_path, *, holds=(), claims=(), problem="busy", is_mounted=True, **asked):
        self.search, self.reports = AsyncMock(return_value=False), AsyncMock()
        self.unfinished = UnfinishedServices(tmp_path / "unfinished")
        table = Fake(at=lambda path: is_mounted)
        self.turns = ServiceTurns(
            Fake(work=None, paths=Fake(target=lambda *_: "/t"), table=lambda: table),
            Fake(
                of=lambda *_: holds,
                problem_of=lambda _: problem,
                is_prolonged=lambda _: False,
                in_containers=self.search,
            ),
            Fake(claims=Fake(of_volume=lambda *_: claims), problem_of=lambda _: ""),
            self.reports,
            None,
            self.unfinished,
        )
        self.run = run_of("r", Fake(namespace="default", volume="v", path="/v"), "owner", {"HasCgroup": 1} | asked)
        self.run.patience = 0

    async def told(self, row):
        update = await self.turns.next_update(self.run, row)
        return update and update.kind


async def test_a_slow_mount_does_not_use_up_the_time_of_the_next_volume():
    """Otherwise two hosts would pass the turn back and forth, and neither would ever start the service."""
    claim = Fake(key="disk", claim=Fake(released=False), attachment=Fake(state=ATTACHED, error=""))
    claims, holds = {"db": [claim], "wal": []}, {"db": [], "wal": []}
    mounting = Fake(claims=Fake(of_volume=lambda _, volume: claims[volume]))
    turns = ServiceTurns(
        Fake(waits=lambda _: {}), Fake(of=lambda _, volume: holds[volume]), mounting, AsyncMock(), None, None
    )
    run = run_of("run", Fake(namespace="default", volume="db", path="/db"), "owner", {"Others": {"wal": "/wal"}})
    row = Fake(state="holding", service=Service(relief="b"))

    assert [await turns._why_give_up(run, row, now) for now in (0, 100)] == ["", ""]
    holds["db"].append(Fake(key=Fake(kind=RUN, volume="db"), owner="owner"))
    assert [await turns._why_give_up(run, row, now) for now in (101, 100 + FAILING_SECONDS)] == ["", ""]
    assert "wal hasn't been claimed" in await turns._why_give_up(run, row, 101 + FAILING_SECONDS)


async def test_only_a_turn_that_the_run_takes_up_can_leave_a_container_behind(tmp_path):
    """A run that exits is still offered its next turn. If that counted, the next run would wait for any container."""
    host = Host(tmp_path, claims=[claimed("mount")], InTurn=1)
    turns, run, row, unfinished = host.turns, host.run, row_of("holding"), host.unfinished

    assert ((await turns.next_update(run, row)).kind, run.key in unfinished) == ("turn", True)
    await turns.end(run, {"Turn": 1}, "", "", None)
    assert ((await turns.next_update(run, row)).kind, run.key in unfinished) == ("turn", False)


@pytest.mark.parametrize(
    ("hold", "problem", "starts"),
    [
        ({}, "busy", True),
        ({}, "", False),
        ({"populated": 1}, "busy", False),
        ({"path": "/elsewhere"}, "busy", False),
        ({"cgroup": ""}, "busy", False),
    ],
)
async def test_a_run_takes_over_only_a_stuck_hold_at_its_path_whose_cgroup_is_empty(tmp_path, hold, problem, starts):
    host = Host(tmp_path, holds=[left_hold(tmp_path, **hold)], claims=[claimed()], problem=problem)
    assert await host.told(row_of("holding")) == ("turn" if starts else "queued")
    assert (host.run.adopted, host.run.in_place) == ({"v": "left"} if starts else {}, starts)
    assert host.search.await_count == starts


@pytest.mark.parametrize(("error", "is_mounted"), [("busy", True), ("", True), ("busy", False)])
async def test_a_run_starts_on_a_released_claim_only_if_its_unmount_has_failed(tmp_path, error, is_mounted):
    host = Host(tmp_path, claims=[claimed(released=True, error=error)], is_mounted=is_mounted)
    assert await host.told(row_of("holding")) == ("turn" if error and is_mounted else "queued")


@pytest.mark.parametrize(("found", "kind"), [(False, "turn"), (True, "queued"), (OSError(), "queued")])
async def test_after_a_killed_command_a_search_that_fails_counts_as_a_container(tmp_path, found, kind):
    host = Host(tmp_path, claims=[claimed("mount")])
    host.unfinished.note(host.run.key, is_unfinished=True)
    host.search.side_effect = [found]
    assert await host.told(row_of("holding")) == kind
    assert host.search.mock_calls == [call(["/t"], ["/v"])]


@pytest.mark.parametrize(
    ("row", "stays"), [(None, True), (row_of("waiting", holder="b"), True), (row_of("called"), False)]
)
async def test_a_killed_command_is_forgotten_when_the_servers_offer_a_volume_that_has_left(tmp_path, row, stays):
    host = Host(tmp_path)
    host.unfinished.note(host.run.key, is_unfinished=True)
    await host.told(row)
    assert (host.run.key in host.unfinished) == stays


@pytest.mark.parametrize("has_container", [False, True])
async def test_a_kept_volume_is_reported_unless_a_container_has_it(tmp_path, has_container):
    host = Host(tmp_path, claims=[claimed("mount")])
    host.search.return_value = has_container
    assert await host.told(row_of("waiting", was_here=True)) == "queued"
    assert host.reports.mock_calls == ([] if has_container else [call.attempt(host.run.key, KEPT)])


async def test_a_turn_that_ends_during_the_search_is_not_given(tmp_path):
    host = Host(tmp_path, holds=[left_hold(tmp_path)], claims=[claimed()])

    async def search(*_):
        await host.turns.end(host.run, {"Turn": 1}, "", "", None)
        return False

    host.search.side_effect = search
    assert (await host.told(row_of("holding")), host.run.has_turn, host.run.kept_since) == (None, False, math.inf)


async def test_a_compose_file_that_is_read_during_the_search_is_compared_before_the_start(tmp_path):
    host = Host(tmp_path, holds=[left_hold(tmp_path)], claims=[claimed()])

    async def search(*_):
        host.run.inventory = Inventory(mounts={"web:/data": "v"})
        return False

    host.search.side_effect = search
    assert "have yet to compare" in (await host.turns.next_update(host.run, row_of("holding"))).text


async def test_a_run_is_told_what_the_servers_know_under_the_names_that_the_last_release_reads(tmp_path):
    known = {"images": {"pg": "1"}, "contents": {"digest": "1"}, "places": {":/data": "v"}, "command_key": "key"}
    known |= {"mounted": ("v",), "declared": ("command", ""), "accepted": ("empty",), "state": "maintenance"}
    host = Host(tmp_path, holds=[left_hold(tmp_path)], Turn=3)
    update = await host.turns.next_update(host.run, row_of("holding", relief="b", **known))
    assert fields_of(update.offer) == {
        "Turn": 3,
        "Adopt": {"v": "left"},
        "InPlace": True,
        "IsService": True,
        "Frozen": {},
        "Images": {"pg": "1"},
        "Contents": {"digest": "1"},
        "Places": {":/data": "v"},
        "Key": "key",
        "Relief": "b",
        "Mounted": ("v",),
        "Declared": ("command", ""),
        "Accepted": ("empty",),
        "State": "maintenance",
        "WasHere": False,
    }
