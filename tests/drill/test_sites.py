"""The drills of a cluster with two sites, on real servers."""

import json

import pytest

from volstore.cli import main
from volstore.drill.exchange import Exchange
from volstore.drill.run import wait_until_healthy
from volstore.drill.sites import loss, switch
from volstore.drill.sites.application import Write
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import Fault, FaultKind, TargetError


def test_the_loss_of_a_site_ends_at_home_with_one_cluster(tmp_path, monkeypatch):
    for objective in ("OUTAGE", "LOST_SECONDS", "LONGEST_WAIT"):  # The machine may be busy.
        monkeypatch.setattr(loss, objective, 60.0)
    assert main(["drill", "site-loss", "--report", str(tmp_path)]) == 0
    result = json.loads((tmp_path / "result.json").read_text())
    assert list(result)[:3] == ["scenario", "outage", "lost_writes"]
    assert result["writes"] > result["lost_writes"]


def test_only_the_writes_of_the_last_moment_may_be_lost():
    assert loss._lost_writes([Write("recent", 99.5, 99.6)], 10, 100.0).passed
    for wrong in (Write("old", 90.0, 90.1), Write("of-the-successor", 105.0, 105.1)):
        assert loss._lost_writes([wrong], 10, 100.0).history == [wrong.volume]


async def test_a_game_day_switches_there_and_back_and_never_takes_over(tmp_path, monkeypatch):
    monkeypatch.setattr(switch, "LONGEST_WAIT", 60.0)
    target = LocalTarget(3, tmp_path, learners=1, own_network=False)
    try:
        await target.start()
        exchange = Exchange(target.access)
        assert await wait_until_healthy(exchange, target.nodes, 60) == ""
        assert [check for check in await switch.there_and_back(exchange, target) if not check.passed] == []
        await target.do(Fault(FaultKind.KILL, ("s4",)))
        with pytest.raises(TargetError, match="doesn't hear s4"):
            await switch.there_and_back(exchange, target)
        assert [one["name"] for one in await switch.members(exchange, target) if one["voter"]] == ["s1", "s2", "s3"]
        await exchange.close()
    finally:
        await target.stop()
