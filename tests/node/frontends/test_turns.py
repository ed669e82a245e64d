"""The node agent's decisions about the turn of a run."""

from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock

from volstore.node.frontends.turns import FAILING_SECONDS, ServiceTurns, run_of
from volstore.node.frontends.unfinished import UnfinishedServices
from volstore.node.holds.hold_store import RUN
from volstore.protocol.work import ATTACHED, Service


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
    claim = Fake(claim=Fake(released=False, allocation_id="mount", namespace="default", volume_id="db"))
    mounting, unfinished = Fake(claims=Fake(of_volume=lambda *_: [claim])), UnfinishedServices(tmp_path)
    turns = ServiceTurns(Fake(work=None), Fake(of=lambda *_: []), mounting, AsyncMock(), None, unfinished)
    run = run_of("run", Fake(namespace="default", volume="db", path="/db"), "owner", {"HasCgroup": 1, "InTurn": 1})
    row = Fake(state="holding", service=Service(), holder="", obstacle="")

    assert ((await turns.next_update(run, row)).kind, run.key in unfinished) == ("turn", True)
    await turns.end(run, {"Turn": 1}, "", "", None)
    assert ((await turns.next_update(run, row)).kind, run.key in unfinished) == ("turn", False)
