"""A run that mounts several volumes keeps its turn while it gets on."""

from types import SimpleNamespace as Fake
from unittest.mock import AsyncMock

from volstore.node.frontends.turns import FAILING_SECONDS, ServiceTurns, run_of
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
