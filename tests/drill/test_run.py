"""A drill that can't continue says so in its result, and always heals and stops."""

import asyncio
import io
import json
from collections.abc import Callable
from pathlib import Path

import pytest
from rich.console import Console

from volstore.drill.exchange import Answer
from volstore.drill.progress import Progress
from volstore.drill.run import Recovery, carried_out, healthy_again, possible, rehearse, wait_until_healthy
from volstore.drill.scenario import Gauntlet, LoadSettings, Objective, Scenario, Step
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import Fault, FaultKind, TargetError, TargetServer

pytestmark = pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine
LENIENT = Objective(None, None, None, "machines of tests are slow")


def scenario(*steps: Step) -> Scenario:
    return Scenario("own", "a test", LENIENT, steps, nodes=1, load=LoadSettings(clients=1, volumes=5))


class Watched(LocalTarget):
    """One node on loopback that records its faults; `refuse` may raise before a fault."""

    def __init__(self, folder: Path, refuse: Callable[[Fault], None] = lambda fault: None) -> None:
        super().__init__(1, folder, own_network=False)
        self.done: list[str] = []
        self.broken = asyncio.Event()
        self._refuse = refuse

    async def do(self, fault: Fault) -> None:
        self._refuse(fault)
        self.done.append(f"do {fault}")
        await super().do(fault)
        self.broken.set()

    async def heal(self, fault: Fault) -> None:
        self.done.append(f"heal {fault}")
        await super().heal(fault)

    async def stop(self) -> None:
        await super().stop()
        assert not any(server.runs for server in self._servers.values())
        self.done.append("stop")


async def test_a_fault_that_fails_breaks_the_drill_off_and_the_result_says_so(tmp_path: Path) -> None:
    def refuse(fault: Fault) -> None:
        if fault.kind is FaultKind.PAUSE:
            raise TargetError("no pauses today")

    target = Watched(tmp_path, refuse)
    steps = (Step(FaultKind.RESTART, "leader", 0.0), Step(FaultKind.PAUSE, "leader", 1.0))
    result = await rehearse(scenario(*steps), target, 1, Progress(None, ""))
    assert not result.passed
    assert [(check.name, check.detail) for check in result.checks if not check.passed] == [
        ("The drill was carried out", "no pauses today")
    ]
    assert target.done == ["do restart of s1", "heal restart of s1", "heal pause of s1", "stop"]
    assert result.events[-1].text.startswith("the servers' data directories are kept in ")
    assert {path.name for path in (tmp_path / "s1-data").iterdir()} >= {"journal"}


async def test_a_node_that_a_step_left_broken_is_healed_by_a_later_one_or_at_the_end(tmp_path: Path) -> None:
    target = Watched(tmp_path)
    steps = (
        Step(FaultKind.PAUSE, "s1"),
        Step(FaultKind.PAUSE, heals=True),
        Step(None, lasts=0.1),
        Step(FaultKind.BACKUP, "s1"),
    )
    shown = io.StringIO()
    with Progress(Console(file=shown, force_terminal=True, color_system=None), "the drill") as progress:
        result = await rehearse(scenario(*steps), target, 1, progress)
    assert result.passed, result.checks
    assert "answering" in shown.getvalue().rsplit("the drill\n", 1)[1], "clients that have stopped see no outage"
    assert target.done == ["do pause of s1", "heal pause of s1", "do backup of s1", "heal backup of s1", "stop"]
    assert [event.text for event in result.events if event.what == "fault"] == [
        "pause of s1, which leads",
        "backup of s1, which leads",
    ]


async def test_a_drill_that_is_cancelled_while_it_heals_heals_and_stops_all_the_same(tmp_path: Path) -> None:
    target = Watched(tmp_path)
    running = asyncio.create_task(
        rehearse(scenario(Step(FaultKind.PAUSE, "leader", 600.0)), target, 1, Progress(None, ""))
    )
    await target.broken.wait()
    running.cancel()
    await asyncio.sleep(0)
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert target.done[-1] == "stop"


async def test_a_heal_that_does_nothing_fails_the_drill_and_is_named(tmp_path: Path, monkeypatch) -> None:
    class Idle(Watched):
        async def heal(self, fault: Fault) -> None:
            monkeypatch.setattr("volstore.drill.run.WHOLE_WITHIN", 0.0)

        def plan(self, fault: Fault) -> list[str]:
            return ["stop it", "then, to heal:", "true"]

    async def no_finals(*_: object) -> list[object]:
        return []

    monkeypatch.setattr("volstore.drill.run.read_finals", no_finals)  # It would wait long for the dead server.
    target, kill = Idle(tmp_path), Step(FaultKind.KILL, "s1", 0.1)
    result = await rehearse(scenario(kill, kill), target, 1, Progress(None, ""))
    assert result.checks[-1].detail == "no further step was taken after kill of s1, which left the cluster unhealthy"
    (check,) = (check for check in result.checks if check.name == "The cluster becomes healthy again")
    assert (check.passed, check.detail) == (False, "after kill of s1: s1 does not answer")
    assert check.history == [
        "kill of s1 may not be healed yet; check its commands:",
        "  stop it",
        "  then, to heal:",
        "  true",
    ]


async def test_a_node_that_cannot_start_is_told_with_its_log(tmp_path: Path) -> None:
    target = LocalTarget(1, tmp_path, settings={"heartbeat_interval": "10s"}, own_network=False)
    with pytest.raises(TargetError, match=r"s1 could not be started: .*see the end of .*s1\.log"):
        await rehearse(scenario(Step(FaultKind.KILL, "leader", 1.0)), target, 1, Progress(None, ""))
    assert "must be above 3 heartbeats" in (tmp_path / "s1.log").read_text()


class Starting:
    """Stands for two servers under load. s2 answers from the second look on, and then applies two entries for each
    new one."""

    def __init__(self) -> None:
        self.looks = self.lag = 0

    async def ask(self, method: str, url: str, path: str, within: float) -> Answer:
        self.looks += url == "s1"
        if url == "s2" and self.looks == 1:
            return Answer(None)
        committed = 10 if self.looks == 1 else 1000 + 100 * self.looks
        applied = committed if url == "s1" else min(committed, 200 * self.looks)
        self.lag = committed - applied
        said = {"fault": "", "role": "follower", "leader": "s1", "peers": []}
        return Answer(200, json.dumps(said | {"commit_index": committed, "applied_index": applied}).encode())


async def test_a_server_that_started_late_is_healthy_only_near_the_present_end_of_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("volstore.drill.run._LOOK_EVERY", 0.002)
    monkeypatch.setattr("volstore.drill.run._ROUND", 0.001)
    servers = Starting()
    assert await wait_until_healthy(servers, [TargetServer(name, name) for name in ("s1", "s2")], 30.0) == ""
    assert servers.lag == 0


def test_a_gauntlet_does_with_what_can_be_had(tmp_path: Path) -> None:
    target = LocalTarget(3, tmp_path, own_network=False)
    kinds = (FaultKind.PARTITION, FaultKind.KILL, FaultKind.SLOW_LINK, FaultKind.PAUSE)
    assert possible(Gauntlet(kinds, 1, 2, 1), target) == [FaultKind.KILL, FaultKind.PAUSE]


def test_a_cluster_that_did_not_become_whole_fails_the_drill() -> None:
    assert healthy_again([Recovery("kill of s1", 1.5), Recovery("kill of s2", 2.5)]).detail == (
        "after each of 2 faults, at most 2.5 s later"
    )
    failed = healthy_again([Recovery("kill of s1", 60.0, "s1 does not answer"), Recovery("kill of s2", 2.5)])
    assert (failed.passed, failed.detail) == (False, "after kill of s1: s1 does not answer")
    assert carried_out("").passed
