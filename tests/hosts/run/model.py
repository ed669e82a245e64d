"""A whole `volstore run` in virtual time, on a host that exists only in memory. runs.py has real processes.

The model replaces the kernel, Docker and the node agent. So a test sees what a run does to its host and what it tells
its node agent, however the code of volstore/hosts/run is divided. Time passes only in `ModelHost.wait`.
"""

import asyncio
import contextlib
import errno
import os
import shlex
import shutil
import signal
import sys
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

from tests.hosts.run.model_docker import ModelDocker
from tests.simulation.loop import NodeLoop, Scheduler
from volstore.hosts.layout import folders, gathering
from volstore.hosts.run.checks import Health
from volstore.hosts.run.runner import Runner
from volstore.hosts.run.service import Service
from volstore.linux import addresses, systemd
from volstore.linux.engines import compose, containers, layers
from volstore.linux.mounts import mountinfo
from volstore.linux.process import cgroups, pause_notes
from volstore.protocol import control_socket

MOMENT = 1 / 16
ADDRESS = {"addresses": [addresses.parse("192.0.2.50/24@eth0")]}
HOOKS = {"on_start": "on-start", "on_stop": "on-stop"}
HEALTH = {"health": Health(command="check", interval=1, timeout=1, retries=2, start_period=0)}
TWO_VOLUMES = {"paths": {"db": "/srv/db", "logs": "/srv/logs"}}
_OPTIONS = {
    "namespace": "default",
    "paths": {"db": "/srv/db"},
    "first_use": {},
    "user": None,
    "health": None,
    "stop_signal": signal.SIGTERM,
    "stop_seconds": 4,
    "storage_seconds": 0,
    "addresses": (),
    "on_start": "",
    "on_stop": "",
}


class ModelProcess:
    """Stands in for `Child`. `at_sigterm` is the status with which it obeys that signal, or None if it ignores it."""

    pid = 2**23  # No real process has such an ID.

    def __init__(self, host, name, cgroup, words=()):
        self._host, self.name, self.cgroup, self.words = host, name, cgroup, words
        self.status, self.ended, self.signals = None, asyncio.Event(), []
        self.lives, self.is_frozen, self.is_unkillable, self.at_sigterm = True, False, False, 0
        host.processes.append(self)

    def end(self, status, how=""):
        if self.lives:
            self.lives = False
            self._host.deeds += [f"{how} {self.name}"] if how else []
            self._host.loop.call_soon(self._collect, status)

    def _collect(self, status):
        self.status = status
        self.ended.set()
        self._host.handlers.get(signal.SIGCHLD, lambda: None)()

    def send(self, number):
        self.signals.append(number)
        if number == signal.SIGKILL and not self.is_unkillable:
            self.end(-number, "kill")
        elif number == signal.SIGTERM and self.at_sigterm is not None and not (self.is_frozen or self.is_unkillable):
            self.end(self.at_sigterm, "stop")
        elif number == signal.SIGCONT and self.cgroup is None:
            self.is_frozen = False

    def freeze(self, *, frozen):
        self.is_frozen = frozen

    def kill(self):
        self.send(signal.SIGKILL)
        self._host.kill_cgroup(self.cgroup)

    def leave_daemon(self):
        return ModelProcess(self._host, "daemon", self.cgroup)


class ModelChildren:
    """Stands in for `Children`."""

    def __init__(self, host):
        self._host, self._adopts = host, False

    def start(self, words, variables, *, cgroup=None, user=None, output=None):
        host, name = self._host, words[2] if words[0] == "/bin/sh" else "command"
        if isinstance(status := host.exits.get(name), OSError):
            raise status
        host.deeds.append(f"start {name}")
        process = ModelProcess(host, name, cgroup, words)
        if status is not None:
            process.end(status)
        return process

    def fork(self, write):
        process = ModelProcess(self._host, "write", None)
        if (status := write()) is not None:
            process.end(status)
        return process

    async def call(self, function, *arguments):
        return function(*arguments)

    async def output_of(self, words, seconds, **how):
        if words[0] == "find":
            return "" if self._host.empty.issuperset(word for word in words if word[0] == "/") else "a file"
        return await self._host.docker.answer(words[1:], seconds)

    def collect(self):
        pass

    def adopt_orphans(self):
        self._adopts = True

    def kill_orphans(self):
        orphans = [each for each in self._host.named("daemon") if each.lives and self._adopts]
        for each in orphans:
            each.kill()
        return bool(orphans)


class ModelAgent:
    """The node agent. It holds back its answers to the requests in `silent`, and refuses those in `refusing`."""

    def __init__(self, host):
        self._host, self._requests, self._lines, self._changed = host, [], asyncio.Queue(), asyncio.Event()
        self._line = {"Kind": "turn", "Text": "", "Turn": 0, "State": "running", "IsService": True, "Relief": "b"}
        self._taken = None
        self.silent, self.refusing, self.confirmation, self.standing = set(), set(), {}, {}

    def asked(self, what):
        return [request for request in self._requests if request["Do"] == what]

    @property
    def events(self):
        return [report["Event"] for report in self.asked("report") if "Event" in report]

    def tell(self, **changes):
        """Send the run a line about its place in the queue. It repeats the last line, apart from these changes."""
        self._line = self._line | changes
        self._lines.put_nowait(self._line)
        self._host.wait()

    def restart(self):
        self._lines.put_nowait(None)
        self._host.wait(0.25)

    def take(self, kind="moved"):
        """Ask for the volumes back. The kind "revoked" means that another host may have them already."""
        self._taken = {"Kind": kind, "Text": kind, "Done": kind}
        self.answer()

    def answer(self, *requests):
        self.silent -= set(requests)
        self._changed.set()
        self._changed.clear()
        self._host.wait()

    async def ask(self, path, make_request):
        self._requests.append(request := make_request())
        what, self.standing = request["Do"], request.get("Standing", self.standing)
        await asyncio.sleep(0)
        while what in self.silent or (what == "watch-hold" and not self._taken and what not in self.refusing):
            await self._changed.wait()
        if what in self.refusing:
            raise control_socket.Refused("refused")
        while what == "standby":
            if (line := await self._lines.get()) is None:
                raise ConnectionResetError
            yield line
        if what in ("hold", "end-hold"):
            self._host.deeds.append(f"{'mount' if what == 'hold' else 'release'} {request['Volume']}")
            self._taken = None
        answers = {
            "hold": {"Done": request.get("Path") or f"/agent/{request['Volume']}"},
            "watch-hold": self._taken,
            "confirm": self.confirmation,
        }
        yield {"Done": ""} | answers.get(what, {})


class ModelNetwork:
    """Stands in for the functions of linux/addresses.py. While it `fails`, no address can be added or removed."""

    def __init__(self, host):
        self._host, self._watchers = host, []
        self.has_address, self.has_link, self.fails, self.announcements = False, True, False, 0

    def change(self, **facts):
        vars(self).update(facts)
        for watcher in self._watchers:
            watcher.set()

    def changes(self):
        self._watchers.append(asyncio.Event())
        return contextlib.nullcontext(self._watchers[-1])

    async def place(self, address, run):
        return address

    async def without_link(self, some, run):
        return "" if self.has_link else "no link"

    async def announce(self, address, run):
        self.announcements += 1

    async def add(self, address, run):
        return self._set(True, "add address")

    async def remove(self, address, run):
        self._set(False, "remove address")

    remove_for_good = remove

    def _set(self, has_address, deed):
        if self.has_address == has_address:
            return False
        if self.fails:
            raise OSError("ip fails")
        self.has_address = has_address
        self._host.deeds.append(deed)
        return True


class ModelHost:
    """`deeds` lists what has happened on the host, in order.

    `exits` has the status with which each program ends at once, or the error with which it fails to start. A program
    without a status runs on. `storage` has the errno of a write to each volume, or None if the write hangs. `clients`
    are the command lines of Docker's clients that the command runs. All folders have files, except those in `empty`.
    """

    def __init__(self, monkeypatch):
        self._monkeypatch, self._scheduler, self._errors = monkeypatch, Scheduler(), []
        self._scheduler.now, self._scheduler.busy = 1024.0, self._spins
        self._readings = Counter()
        self.loop, self.handlers = NodeLoop(self._scheduler, failed=self._errors.append), {}
        self.loop.add_signal_handler = lambda number, call, *more: self.handlers.update({number: lambda: call(*more)})
        self.loop.remove_signal_handler = self.handlers.pop
        self.agent, self.docker, self.network = ModelAgent(self), ModelDocker(self), ModelNetwork(self)
        self.deeds, self.processes, self.notices, self.clients = [], [], [], set()
        self.exits, self.storage = {"on-start": 0, "on-stop": 0, "check": 0}, {"db": 0, "logs": 0}
        self.programs, self.uid, self.has_cgroups = {"docker", "mydb"}, 0, True
        self.seconds_since_backup, self.owner_runs_compose, self.run = 3600, False, None
        self.empty = set()
        self._replace_the_host()

    # What a test does

    def start(self, command="mydb", told=None, **options):
        """Start a run with these fields of `Service`. It gets its turn at once, unless it is `told` otherwise."""
        service = Service(command=shlex.split(command), **_OPTIONS | options)
        self.run = self.loop.create_task(
            Runner(Path("/nonexistent/socket"), service, gathering.watch, folders.prepare).run()
        )
        self.agent.tell(**told or {})

    def wait(self, seconds=MOMENT):
        self._scheduler.run(self._scheduler.now + seconds)
        assert not self._errors

    def signal(self, number=signal.SIGTERM):
        self.handlers[number]()
        self.wait()

    def stand_still(self, seconds=60, *, stops_clock=False):
        self.loop.pause(freeze=stops_clock)
        self.wait(seconds)
        self.loop.resume()
        self.wait(0.25 * stops_clock + MOMENT)  # With a stopped clock, no timer of the run is overdue.

    def replace(self, **values):
        """Replace these global names in whichever modules of volstore/hosts/run have them."""
        modules = [module for name, module in sys.modules.items() if name.startswith("volstore.hosts.run.")]
        for name, value in values.items():
            having = [module for module in modules if name in vars(module)]
            assert having, name
            for module in having:
                self._monkeypatch.setattr(module, name, value)

    expects_refusal = False

    def close(self):
        """End all tasks, and raise the run's exception unless that is a refusal, which the test looks at itself."""
        error = self.run.exception() if self.run is not None and self.run.done() else None
        while tasks := asyncio.all_tasks(self.loop.face):
            for task in tasks:
                task.cancel()
            self._scheduler.run(self._scheduler.now)
        if error is not None and not (self.agent.refusing or self.expects_refusal):
            raise error

    # What a test sees

    def named(self, name):
        return [each for each in self.processes if each.name == name]

    def after(self, deed):
        return self.deeds[self.deeds.index(deed) + 1 :]

    def turn_over(self, *fields):
        """Return these fields of the request that has ended the last turn."""
        return tuple(self.agent.asked("turn-over")[-1][field] for field in fields)

    @property
    def command(self):
        return self.named("command")[-1]

    @property
    def starts(self):
        return len(self.named("command"))

    @property
    def has_released(self):
        return "release db" in self.deeds

    # The kernel

    def date(self):
        """Nearly every loop of a run reads the date. So one that never waits fails here, instead of hanging."""
        self._readings[self._scheduler.now] += 1
        if self._readings[self._scheduler.now] > 2000:
            self._spins()
        return 1_700_000_000 + self._scheduler.now

    def kill_cgroup(self, cgroup):
        for each in self._members(cgroup):
            each.send(signal.SIGKILL)

    def _members(self, cgroup):
        living = (each for each in self.processes if each.lives and each.cgroup)
        return [each for each in living if f"{each.cgroup}/".startswith(f"{cgroup}/")]

    def _own_cgroup(self):
        if not self.has_cgroups:
            raise OSError(errno.ENOENT, "cgroup v2 isn't mounted")
        return Path("/nonexistent/cgroup")

    def _spins(self):
        raise AssertionError("the run keeps its event loop busy")

    def _replace_the_host(self):
        def patch(module, **values):
            for name, value in values.items():
                self._monkeypatch.setattr(module, name, value)

        docker = self.docker
        self.mounts = [mountinfo.Mount("8:1", "/", "/", frozenset(), "ext4", False)]
        for variable in ("DOCKER_HOST", systemd.SOCKET_VARIABLE):
            self._monkeypatch.delenv(variable, raising=False)
        for name in ("changes", "place", "without_link", "announce", "add", "remove", "remove_for_good"):
            patch(addresses, **{name: getattr(self.network, name)})
        patch(cgroups, own_cgroup=self._own_cgroup, kill=self.kill_cgroup, is_populated=self._members)
        patch(cgroups, vacated=contextlib.nullcontext, make_cgroup=lambda *_: None, remove_cgroup=lambda _: None)
        patch(containers, every=docker.every, mounts_of=docker.mounts_of)
        patch(layers, _is_written=lambda *_: True, _mount_points_of=lambda pid: [])
        patch(containers, docker_daemon=lambda: docker.daemon)
        patch(compose, running=docker.running)
        patch(control_socket, ask_async=self.agent.ask)
        patch(mountinfo, read=lambda: mountinfo.MountTable(self.mounts))
        patch(pause_notes, seconds_since=lambda *_: self.seconds_since_backup)
        patch(systemd, notify=lambda *lines: self.notices.extend(lines))
        patch(shutil, which=lambda name: f"/nonexistent/{name}" if name in self.programs else None)
        patch(os, geteuid=lambda: self.uid)
        self.replace(
            Children=lambda: ModelChildren(self),
            time=SimpleNamespace(time=self.date, clock_gettime=lambda _: self.loop.time(), CLOCK_BOOTTIME=None),
            ways_to=lambda directory: [f"way to {directory}"],
            write_a_block=lambda directory: self.storage[Path(directory).name],
            running_in=lambda cgroup: set(self.clients if cgroup else ()),
            is_at_work=lambda *_: self.owner_runs_compose,
            _SOCKET=os.devnull,
        )
        patch(folders, _is_in_use=lambda *_: True)
