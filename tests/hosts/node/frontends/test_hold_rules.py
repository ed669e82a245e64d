"""When a hold's user must stop, when no hold begins, and when the claim of the holds is released."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock, call

import pytest
from msgspec.structs import replace

from tests.hosts.node.reconcile.situations import claim, target, work
from volstore.hosts.node.frontends.claiming import RequestFailed, wanted_by
from volstore.hosts.node.holds import hold_users
from volstore.hosts.node.holds.hold_claims import HoldClaims
from volstore.hosts.node.holds.hold_store import CONTAINER, RUN, Hold, HoldKey
from volstore.hosts.node.holds.hold_table import HoldTable
from volstore.hosts.node.holds.holds import Holds
from volstore.protocol.volume_users import HOLD_SUFFIX
from volstore.protocol.work import READ, WRITE

ID, KEY = f"a{HOLD_SUFFIX}", HoldKey(RUN, "run", "default", "v")
HOLD = Hold(
    key=KEY,
    boot_id="boot",
    allocation_id=ID,
    target="/t",
    directory="/t",
    origin=("8:0", "/"),
    path="/data",
    cgroup="of the run",
)


def holds(*, taken="", cut_off=False, closed="", stays=True, lives=True, shows=True, usable=True, **claimed):
    """The holds of a host on which one `volstore run` has the volume."""
    replicated = Mock(is_cut_off=lambda key: cut_off, why_closed=lambda key: closed)
    found = Mock(claim=claim(ID, **claimed), attachment=work())
    claims = Mock(targets=lambda id: {"disk": target()}, find=lambda id: found, of_volume=lambda *key: [found])
    return Holds(
        Mock(why_taken=lambda key: taken, replicated=replicated, is_usable=lambda key, id: usable),
        Mock(claims=claims, stays=lambda claim: stays),
        Mock(allocations=Mock(id=lambda wanted: "a new claim")),
        HoldTable(),
        Mock(load=lambda: [HOLD]),
        Mock(lives=lambda owner: lives, shows=lambda path, origin: shows),
        "boot",
        Mock(),
    )


@pytest.mark.parametrize(
    ("facts", "kind"),
    [
        ({"taken": "fenced"}, "revoked"),
        ({"cut_off": True}, "revoked"),
        ({"released": True}, "step"),
        ({"shows": False}, "step"),
    ],
)
async def test_a_run_learns_whether_another_host_may_have_its_volume_already(facts, kind):
    assert (bool(holds(**facts).losses._why_over(HOLD)), holds().losses._why_over(HOLD)) == (True, "")
    assert [update.kind async for update in holds(**facts).losses.watch(KEY)] == [kind]


@pytest.mark.parametrize(
    ("facts", "is_killed"),
    [({}, False), ({"released": True}, False), ({"taken": "fenced"}, True), ({"lives": False}, True)],
)
async def test_a_command_is_killed_only_after_a_fence_or_the_death_of_its_run(monkeypatch, facts, is_killed):
    killed = []
    monkeypatch.setattr(hold_users, "empty_cgroup", killed.append)
    assert (holds(**facts)._sweeping._must_go(HOLD), killed) == ((0, [HOLD.cgroup]) if is_killed else (None, []))


@pytest.mark.parametrize("facts", [{"taken": "fenced"}, {"released": True}, {"stays": False}, {"usable": False}])
async def test_no_hold_begins_on_a_volume_that_is_leaving(facts):
    with pytest.raises(RequestFailed, match=r"is being (taken away|unmounted)"):
        await holds(**facts).taking._begin(HOLD)


@pytest.mark.parametrize("facts", [{}, {"taken": "fenced"}, {"released": True}])
async def test_a_job_lets_go_of_a_volume_that_is_leaving(facts):
    assert bool(holds(**facts).why_job_must_end(ID)) == bool(facts)


async def test_no_hold_begins_on_a_replicated_disk_that_is_closed():
    with pytest.raises(RequestFailed, match="it is frozen"):
        await anext(holds(closed="it is frozen").taking._until_open(wanted_by(claim()), ID, deadline=0))


@pytest.mark.parametrize(
    ("facts", "mode", "exact", "shares"),
    [
        ({}, WRITE, True, True),
        ({}, READ, False, True),
        ({}, READ, True, False),
        ({"mode": READ}, WRITE, False, False),
        ({"stays": False}, WRITE, False, False),
    ],
)
async def test_a_hold_shares_only_a_claim_that_stays_and_has_its_mode(facts, mode, exact, shares):
    assert (holds(**facts).taking._choose(wanted_by(claim(mode=mode)), exact=exact) == ID) == shares


def shared(id=ID, *, used=False, ended=False):
    """Return the keeper of one claim, and the stand-in that gets its requests to the servers."""
    servers = AsyncMock()
    mounting = Mock(release=servers.release, claims=Mock(at=lambda path: [(None, claim(id), None)]))
    claiming = Mock(allocations=Mock(start=servers.start, has_ended=lambda claim: ended))
    return HoldClaims(mounting, claiming, lambda id: used, lambda: None), servers


@pytest.mark.parametrize(
    ("facts", "linger", "has_job", "is_released"),
    [
        ({}, 0, False, True),
        ({}, None, False, False),
        ({}, 3600, False, False),
        ({}, 0, True, False),
        ({"used": True}, 0, False, False),
        ({"id": "a mount"}, 0, False, False),
        ({"ended": True}, None, False, True),
    ],
)
async def test_only_a_claim_of_holds_that_nobody_uses_is_released(facts, linger, has_job, is_released):
    claims, servers = shared(**facts)
    if linger is not None:
        claims.keep(facts.get("id", ID), linger)
    with claims.prolonged(ID) if has_job else contextlib.nullcontext():
        claims.look()
    await asyncio.gather(*claims.releasing.values(), *claims._telling.values())
    assert servers.release.called == is_released


@pytest.mark.parametrize(
    ("use", "told"), [("", ["release"]), ("early", ["start", "release"]), ("late", ["start", "release"])]
)
async def test_the_servers_hear_before_the_release_that_a_hold_has_written_beside_a_job(use, told):
    claims, servers = shared(used=use == "early")
    with claims.prolonged(ID):
        claims.note_made_for_job(ID)
        if use == "late":
            claims.note_use(ID)
    await claims.release(claim(ID))
    assert [name for name, *_ in servers.mock_calls] == told


async def test_a_release_that_a_new_hold_takes_back_is_not_sent():
    claims, servers = shared()
    claims._mounting.take_back = servers.take_back
    claims.release(claim(ID))
    await claims.take_back(ID, wanted_by(claim(ID)))
    await claims.taking_back[ID]
    assert [name for name, *_ in servers.mock_calls] == ["take_back"]


@pytest.mark.parametrize("read_only", [False, True])
async def test_a_hold_is_stored_before_its_path_is_bound_in_its_mode(read_only):
    host, deeds, hold = holds(shows=False), Mock(), replace(HOLD, read_only=read_only)
    deeds.attach_mock(AsyncMock(), "bind")
    host.taking._store.write, host.taking._paths.bind = deeds.write, deeds.bind
    await host.taking._begin(hold)
    assert deeds.mock_calls == [call.write(hold), call.bind("/t", "/t", "/data", read_only=read_only)]
    assert (host.every(), host._sweeping._must_go(hold)) == ([hold], None)


async def test_a_hold_that_two_containers_have_taken_outlasts_the_first():
    host, hold = holds(), replace(HOLD, key=HoldKey(CONTAINER, "engine", "default", "v"), path="", cgroup="")
    await host.taking._begin(hold)
    await host.taking._begin(hold)
    host.ending.end(hold.key)
    assert host.get(hold.key) == hold
