"""Volumes go from host to host while everything is killed and stopped: `python -m tests.bench.rounds`, as
root.

In each round another machine mounts every volume, reads the previous one's data, and writes more.
Meanwhile agents, drivers and the registry's leader are killed or stopped in the middle of their calls, and machines
lose their power, are fenced, and return. No two machines may ever have one volume; in the end nothing may be left,
and no secret may be in a file, a log or a metric.
"""

from __future__ import annotations

import argparse
import os
import random
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from tests.csi.driver import Fault
from tests.csi.fleet import Fleet, fleet_of
from tests.csi.machine import Machine
from tests.csi.world import until
from volstore.server.config.keys import create_keys

FILE_SYSTEMS, DISKS = ("db1", "db2"), ("disk1.img",)
VOLUMES = FILE_SYSTEMS + DISKS
MACHINES = 3
CALM_SECONDS = 700.0
"""For so long an agent may remember a call whose end it doesn't know."""
COMMAND_SECONDS = 400.0
_NUMBER_BYTES = 16
_LOOK_SECONDS = 0.005
_RESTART_SECONDS = 1.0
FAULTS = (
    Fault(call="NodeStageVolume", kind="late", seconds=1),
    Fault(call="NodePublishVolume", kind="late", seconds=1),
    Fault(call="NodePublishVolume", kind="dies_after"),
    Fault(call="NodePublishVolume", kind="fails_after"),
    Fault(call="NodePublishVolume", kind="mounts_twice"),
    Fault(call="NodePublishVolume", kind="does_nothing"),
    Fault(call="NodeUnpublishVolume", kind="dies"),
    Fault(call="NodeUnpublishVolume", kind="does_nothing"),
    Fault(call="NodeUnstageVolume", kind="fails"),
    Fault(call="NodeUnstageVolume", kind="dies_after"),
    Fault(call="ControllerPublishVolume", kind="late", seconds=1),
    Fault(call="ControllerPublishVolume", kind="dies_after"),
    Fault(call="ControllerUnpublishVolume", kind="dies"),
    Fault(call="ControllerUnpublishVolume", kind="fails_after"),
)
LONG_STOPS = (
    ("NodePublishVolume", "driver"),
    ("NodeUnpublishVolume", "agent"),
    ("NodeUnstageVolume", "driver"),
    ("NodeStageVolume", "agent"),
)


class Broken(Exception):
    """A promise that wasn't kept."""


class Supervisor(threading.Thread):
    """Starts agents and drivers again, as systemd does."""

    def __init__(self, machines: list[Machine]) -> None:
        super().__init__(daemon=True)
        self._machines = machines
        self._over = threading.Event()

    def run(self) -> None:
        while not self._over.wait(_RESTART_SECONDS):
            for machine in self._machines:
                machine.start_what_ended()

    def end(self) -> None:
        self._over.set()
        self.join()


class Guard(threading.Thread):
    """Looks all the time whether two machines have one volume."""

    def __init__(self, machines: list[Machine]) -> None:
        super().__init__(daemon=True)
        self._machines = machines
        self._over = threading.Event()
        self.found = ""
        self.looks = 0

    def run(self) -> None:
        while not self._over.wait(_LOOK_SECONDS):
            self.looks += 1
            for volume in VOLUMES:
                # A volume may move between two checks. A host shares it only if it has it before and after another
                # host.
                first = [machine for machine in self._machines if _has(machine, volume)]
                if len(first) > 1 and all(_has(machine, volume) for machine in first):
                    self.found = f"{volume} is on {' and '.join(machine.name for machine in first)} at once"
                    return

    def end(self) -> None:
        self._over.set()
        self.join()


def _has(machine: Machine, volume: str) -> bool:
    try:
        return machine.has(volume)
    except (OSError, ValueError):  # its power was cut meanwhile, or its mounts changed while they were read
        return False


class Rounds:
    def __init__(self, fleet: Fleet, seed: int, long_seconds: float) -> None:
        self.fleet = fleet
        self.random = random.Random(seed)
        self.machines = [Machine(fleet, f"h{number}") for number in range(1, MACHINES + 1)]
        fleet.hosts += self.machines
        self.guard, self.supervisor = Guard(self.machines), Supervisor(self.machines)
        self.place: dict[str, Machine] = {}
        self.written = dict.fromkeys(VOLUMES, 0)
        self.long_seconds = long_seconds
        self._one_leader = threading.Lock()
        self.done: dict[str, int] = {}
        """How often each thing happened."""

    def begin(self) -> None:
        for machine in self.machines:
            machine.boot()
        for machine in self.machines:
            machine.ready()
        for volume in FILE_SYSTEMS:
            self.fleet.volume(volume)
        for volume in DISKS:
            self.fleet.disk(volume)
        self.guard.start()
        self.supervisor.start()

    # One round.

    def round(self, *, long: bool) -> None:
        lost = self.random.choice(self.machines) if self.random.random() < 0.15 and not long else None
        if lost is not None:
            self._lose(lost)
        targets = {volume: self._another(self.place.get(volume)) for volume in VOLUMES}
        disturbances = [(0.0, "long stops", self._long_stop())] if long else self._disturbances()
        with ThreadPoolExecutor() as pool:
            moves = [pool.submit(self._move, volume, target) for volume, target in targets.items()]
            disturbing = [pool.submit(self._disturb, *each) for each in disturbances]
            _results(moves + disturbing)
        self._check_places()
        if lost is not None:
            self._return(lost)

    def _another(self, than: Machine | None) -> Machine:
        return self.random.choice([one for one in self.machines if one.is_on and one is not than])

    def _move(self, volume: str, target: Machine) -> None:
        source = self.place.get(volume)
        path = target.user / volume
        mounting = target.popen("mount", "--wait", f"{COMMAND_SECONDS:g}s", volume, str(path))
        if source is not None and source.is_on:
            self._repeat(source, "unmount", str(source.user / volume), done="nothing is mounted here")
        mounting.communicate(timeout=2 * COMMAND_SECONDS)
        if mounting.returncode:  # the agent that was asked is gone, or it was given up
            self._repeat(target, "mount", volume, str(path))
        self.place[volume] = target
        self._use(target.inside(path), volume)
        self._count("moves")

    def _repeat(self, machine: Machine, *command: str, done: str = "\0") -> None:
        """As a user would, until it succeeds."""
        end = time.monotonic() + COMMAND_SECONDS
        while True:
            asked = machine.popen(command[0], "--wait", "60s", *command[1:])
            _, problem = asked.communicate(timeout=COMMAND_SECONDS)
            if asked.returncode == 0 or done in problem:
                return
            if time.monotonic() > end:
                raise Broken(f"{machine.name}: {' '.join(command)}: {problem}")
            self._count("commands repeated")

    def _use(self, path: Path, volume: str) -> None:
        """Read what was written last, and write more."""
        file = path if volume in DISKS else path / "number"
        with file.open("r+b" if file.exists() else "x+b", buffering=0) as data:
            found = int(data.read(_NUMBER_BYTES).strip(b"\0") or b"0")
            if found != self.written[volume]:
                raise Broken(f"{volume} says {found}, and {self.written[volume]} was written last")
            self.written[volume] += 1
            data.seek(0)
            data.write(b"%0*d" % (_NUMBER_BYTES, self.written[volume]))
            os.fsync(data.fileno())

    def _check_places(self) -> None:
        if self.guard.found:
            raise Broken(self.guard.found)
        for volume, place in self.place.items():
            for machine in self.machines:
                if machine.has(volume) != (machine is place):
                    raise Broken(f"{volume} is {'not on' if machine is place else 'on'} {machine.name}, too")

    # Faults.

    def _disturbances(self) -> list[tuple[float, str, Callable[[], None]]]:
        """When in the round, what, and how."""
        machines = [machine for machine in self.machines if machine.is_on]
        chosen: list[tuple[float, str, Callable[[], None]]] = []
        for _ in range(self.random.randrange(4)):
            machine, away = self.random.choice(machines), self.random.uniform(0, 3)
            fault = self.random.choice(FAULTS)
            kind, act = self.random.choice(
                (
                    ("agents killed", machine.kill_agent),
                    ("agents stopped", lambda m=machine, s=away: _stop(m.agent, s)),
                    ("drivers killed", machine.kill_driver),
                    ("drivers stopped", lambda m=machine, s=away: _stop(m.driver, s)),
                    ("leaders killed", lambda s=away: self._kill_leader(s)),
                    ("drivers' faults", lambda f=fault: self.fleet.faults(f)),
                )
            )
            chosen.append((self.random.uniform(0, 4), kind, act))
        return chosen

    def _long_stop(self) -> Callable[[], None]:
        """Make the next call of some kind slow. The result stops its driver or its agent in the middle of it."""
        call, who = LONG_STOPS[self.done.get("long stops", 0) % len(LONG_STOPS)]
        before = len(self.fleet.calls(call))
        self.fleet.faults(Fault(call=call, kind="late", seconds=5))

        def stop() -> None:
            request = str(until(lambda: self.fleet.calls(call)[before:], f"{call} is made", COMMAND_SECONDS)[0])
            time.sleep(1)  # the drivers share a lock while they choose a fault
            _stop(getattr(next(one for one in self.machines if one.paths.base in request), who), self.long_seconds)

        return stop

    def _disturb(self, after: float, kind: str, act: Callable[[], None]) -> None:
        time.sleep(after)
        act()
        self._count(kind)

    def _kill_leader(self, away: float) -> None:
        with self._one_leader:  # until the others have elected one, they name the dead one
            leader = self.fleet.ask("GET", "/v1/status/leader")
            for server in self.fleet.servers:
                if server.raft == leader:
                    server.kill()
                    time.sleep(away)
                    server.start()

    def _lose(self, machine: Machine) -> None:
        """Its power is cut, and an operator says so."""
        machine.cut_power()
        until(lambda: self.fleet.node(machine.id).get("Status") == "down", f"{machine.name} is down")
        self.fleet.ask("PUT", f"/v1/node/{machine.id}/fence", {"Reason": "no power"})
        until(lambda: self._volumes(machine).get("Fenced"), f"{machine.name} is fenced")
        self._count("machines lost")

    def _return(self, machine: Machine) -> None:
        machine.boot()
        machine.ready()
        until(
            lambda: (found := self._volumes(machine)) and not found["Revoked"],
            lambda: f"{machine.name} gave up what was taken: {self._volumes(machine)} {machine.text()[-3000:]}",
        )
        self.fleet.ask("DELETE", f"/v1/node/{machine.id}/fence")
        until(lambda: (found := self._volumes(machine)) and not found["Fenced"], f"{machine.name} is trusted again")

    def _volumes(self, machine: Machine) -> dict[str, object]:
        return self.fleet.ask("GET", f"/v1/node/{machine.id}/volumes") or {}

    def _count(self, what: str) -> None:
        self.done[what] = self.done.get(what, 0) + 1

    # The end.

    def finish(self) -> float:
        """Unmount all; the seconds after which nothing was left."""
        self.fleet.faults()
        for volume, machine in self.place.items():
            self._repeat(machine, "unmount", str(machine.user / volume), done="nothing is mounted here")
        began = time.monotonic()
        until(lambda: not self._left(mere_records=False), lambda: f"left: {self._left()}")
        until(lambda: not self._left(), lambda: f"left: {self._left()}", CALM_SECONDS)
        self.guard.end()
        if self.guard.found:
            raise Broken(self.guard.found)
        if leaks := self.fleet.leaks():
            raise Broken(f"the secret is in {', '.join(leaks)}")
        return time.monotonic() - began

    def close(self) -> None:
        if self.supervisor.is_alive():
            self.supervisor.end()

    def _left(self, *, mere_records: bool = True) -> list[str]:
        """On machines and in the registry. A mere record says that a call may still be carried out late."""
        found = [one for machine in self.machines for one in machine.leftovers()]
        if not mere_records:
            return [one for one in found if not one.endswith(".json")]
        for machine in self.machines:
            volumes = self._volumes(machine)
            found += [f"{machine.name}: {kind}" for kind in ("Attachments", "Operations") if volumes.get(kind)]
        for volume in VOLUMES:
            shown = self.fleet.shown(volume)
            found += [f"{volume}: {kind}" for kind in ("WriteClaims", "PastClaims") if shown[kind]]
        return found


def _stop(process: object, seconds: float) -> None:
    """Whatever it was about."""
    process.send_signal(signal.SIGSTOP)  # type: ignore[attr-defined]
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)  # type: ignore[attr-defined]


def _results(futures: list[Future[None]]) -> None:
    for future in futures:
        future.result()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.rounds", description=__doc__)
    parser.add_argument("--rounds", type=int, default=100)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--servers", type=int, default=3)
    parser.add_argument("--long", type=int, default=0, help="rounds in which something is stopped for minutes")
    parser.add_argument("--long-seconds", type=float, default=130)
    asked = parser.parse_args()
    if os.geteuid() != 0:
        print("mounting needs root")
        return 1
    folder = Path(tempfile.mkdtemp(prefix="vr-", dir="/tmp"))
    create_keys(folder / "keys")
    flags = ("--encryption-key-file", str(folder / "keys"), "--heartbeat-grace", "1s")
    with fleet_of(folder, asked.servers, flags, attaches=True, needs_secret=True) as fleet:
        rounds = Rounds(fleet, asked.seed, asked.long_seconds)
        try:
            rounds.begin()
            for number in range(1, asked.rounds + 1):
                began = time.monotonic()
                rounds.round(long=asked.long > 0 and number % max(1, asked.rounds // asked.long) == 0)
                print(f"round {number}: {time.monotonic() - began:.1f} s", flush=True)
            print(f"nothing is left after {rounds.finish():.0f} s; {rounds.guard.looks} looks at who has what")
        except (Broken, AssertionError) as broken:
            print(f"broken: {broken or traceback.format_exc()}")
            for machine in rounds.machines:
                (folder / f"{machine.name}.log").write_text(machine.text())
            with suppress(OSError):
                (folder / "calls.jsonl").write_bytes(fleet.driver_settings.calls.read_bytes())
            print(f"logs: {folder}")
            return 1
        finally:
            rounds.close()
            print(", ".join(f"{count} {what}" for what, count in sorted(rounds.done.items())))
    return 0


if __name__ == "__main__":
    sys.exit(main())
