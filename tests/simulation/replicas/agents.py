"""Runs the node agents' real rounds beside the model of DRBD and the real appliers, under seeded faults.

The search assumes that a node agent calls its decisions in a certain way. This simulation tests the code that does so.
"""

import asyncio
import contextlib
import random
import shutil
from types import SimpleNamespace

from msgspec.structs import replace

from tests.registry.core.replicas.cluster import DISK
from tests.simulation.loop import NodeLoop, Scheduler
from tests.simulation.replicas import drbd
from tests.simulation.replicas.options import check_options
from tests.simulation.replicas.servers import NODES, Log, Pressure
from tests.simulation.replicas.world import Model, with_writes
from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node.registry import Refused
from volstore.hosts.node.replicas.copies import Copies
from volstore.hosts.node.replicas.drbd import DOWN, FENCE_PEER, INCONSISTENT, Device
from volstore.hosts.node.replicas.notes import Notes
from volstore.hosts.node.replicas.pair_store import PairStore
from volstore.hosts.node.replicas.probes import Counters
from volstore.hosts.node.replicas.rounds import Surroundings
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.copy_checks import CheckOrders, CopyCheck
from volstore.protocol.replica_notes import SERVING
from volstore.protocol.replicas import IN_STEP, Granted, Replica
from volstore.protocol.work import Work
from volstore.registry.core.replicas.commands import OUTDATED

MINOR, SIZE = 7800, 2**30
_VERBS = {
    "attach": drbd.attach,
    "connect": drbd.connect,
    "net-options": drbd.bar,
    "invalidate-remote": drbd.invalidate_remote,
    "disconnect": drbd.disconnect,
    "secondary": drbd.demote,
    "detach": drbd.detach,
    "resume-io": drbd.resume,
    "down": drbd.down,
}


class Computer:
    """Stands in for the kernel, the handlers, the users, the plugin and the way to the servers of one host."""

    def __init__(self, simulation, me, folder):
        self.simulation, self.me, self.name, self.folder = simulation, me, NODES[me], folder
        self.is_cut_off, self.agreeing, self.reported, self.work = False, "", None, None
        self.is_shutting_down, self.has_flushed, self.full_syncs = False, False, 0
        self.mark = self.written = 0
        self.check = CopyCheck(copy_id="")
        folder.mkdir(parents=True)

    @property
    def host(self):
        return self.simulation.world.hosts[self.me]

    def change(self, function, **how):
        world = self.simulation.world
        host, peer, linked = function(self.host, world.hosts[1 - self.me], world.linked, **how)
        self.simulation.world = with_writes(world, *((peer, host) if self.me else (host, peer)), linked)

    def start_agent(self):
        self.notes, self.pairs = Notes(self.folder / "run"), PairStore(self.folder / "pairs")
        parts = dict.fromkeys(("arbiter", "kernel", "probes", "handlers", "users"), self)
        host = Surroundings(
            node_id=self.name, notes=self.notes, pairs=self.pairs, call_plugin=self.call_plugin,
            is_mounted=lambda minor: bool(self.host.users), noted=lambda key: None, shuts_down=self.shuts_down,
            **parts,
        )  # fmt: skip
        copies = Copies(host, hurry=lambda: None)
        self.tasks = [self.simulation.start(work) for work in (copies.run(), self._feed(copies))]

    async def stop_agent(self):
        for task in self.tasks:
            task.cancel()
        await asyncio.wait(self.tasks)

    async def shuts_down(self):
        return self.is_shutting_down

    async def restart(self, *, boots, in_order=None):
        self.is_shutting_down = boots and (
            self.simulation.random.choice((True, False)) if in_order is None else in_order
        )
        await self.stop_agent()
        self.is_shutting_down = False
        if boots:
            self.change(drbd.down)
            shutil.rmtree(self.folder / "run", ignore_errors=True)
        self.start_agent()

    @property
    def note(self):
        return self.notes.all.get(DISK[1])

    # The servers

    def _pressure(self):
        return Pressure(standby=True, other_is_down=self.simulation.computers[1 - self.me].is_cut_off)

    def replica(self):
        orders = self.simulation.model.servers.orders(self.simulation.world.log, self.name, self._pressure())
        named = {"plugin_id": DISK[0], "external_id": DISK[1], "minor": MINOR, "port": MINOR}
        named["checks"] = CheckOrders(mark=self.check.mark)
        return Replica(content="ext4", orders=orders, secret="xyzzy", size=SIZE, **named)

    async def _travel(self):
        await self.simulation.delay()
        if self.is_cut_off:
            raise RegistryUnavailable("no server answers")

    async def _feed(self, copies):
        last = None
        while True:
            work = self.work or Work(index=1, replicas=[self.replica()])
            with contextlib.suppress(RegistryUnavailable):
                await self._travel()
                if work != last:
                    await copies.take_work(last := work, 0)

    async def ask(self, replica, copy_id, request):
        assert self.has_flushed or request != IN_STEP, "the copy may have blocks that a power cut would lose"
        self.has_flushed = False
        await self._travel()
        simulation, epoch = self.simulation, replica.orders.pair.epoch
        status, log = simulation.model.servers.ask(simulation.world.log, self.name, self._pressure(), request, epoch)
        simulation.world = replace(simulation.world, log=log)
        answer = Granted(epoch=log.pair.epoch, replica=self.replica())
        await self._travel()
        if status not in (200, OUTDATED):
            raise Refused(status, "")
        return answer if status == 200 else None

    async def recall(self, replica, pair):
        await self._travel()
        simulation, log = self.simulation, self.simulation.world.log
        if log.stored:
            _, log = simulation.model.servers.recall(replace(log, stored=(pair, pair)), self.name)
            simulation.world = replace(simulation.world, log=log)

    async def report(self, report):
        await self._travel()
        self.reported = report

    async def report_checks(self, checks):
        await self._travel()
        self.check = replace(checks[0], mark=max(checks[0].mark, self.check.mark))
        answer = {self.check.copy_id: self.check.mark}
        await self._travel()
        return answer

    def silent_seconds(self):
        return self.simulation.random.choice((0, 100))

    # The storage

    def counters(self):
        self.written += 1
        return {MINOR: Counters(self.written, SIZE // 1024 if self.host.has_full_bitmap else self.written % 2**16)}

    def metadata_of(self, minor):
        return "metadata"

    async def read_mark(self, path, copy_id):
        found = self.mark
        await self.simulation.delay()
        return found

    async def write_mark(self, path, copy_id, at_least):
        self.mark = at_least
        return await self.read_mark(path, copy_id)

    async def raise_marks(self, copies):
        await self.simulation.delay()
        self.mark += self.mark == copies[0][2]
        return [await self.read_mark(*copies[0][:2])]

    # The kernel and the plugin

    def devices(self):
        seen = replace(self.host.look(), handler="", users=False, disk_works=True, went_back=False, barred=False)
        seen = replace(seen, has_full_bitmap=False)
        return {} if seen.connection == DOWN else {MINOR: Device(seen)}

    def size(self, minor):
        return SIZE

    async def unreadable(self, minors):
        return list(minors) if self.host.broken else []

    def install(self):
        return self.folder

    def use_handler(self, program):
        assert program == self.folder

    async def run(self, program, verb, *arguments, lock):
        options = check_options(verb, *arguments)
        if verb == "connect":
            self.simulation.secrets.add(options["shared-secret"])
            assert len(self.simulation.secrets) == 1, "the copies have different secrets"
        await self.simulation.delay()
        if verb == "primary":
            self.change(drbd.promote, handler_agrees=self.agreeing == FENCE_PEER, force="--force=yes" in arguments)
        elif verb in _VERBS:
            self.change(_VERBS[verb])
        elif "4:0:0:0" in arguments:
            assert self.host.went_back, "a good copy was taken for an old image"
            self.change(drbd.forget)
        elif "set-gi" in arguments:
            self.change(lambda host, peer, linked: (replace(host, has_full_bitmap=True), peer, linked))
        self.full_syncs += "set-gi" in arguments
        return f"0:0:0:0:{int(self.host.stored[:1] != (INCONSISTENT,))}:1:0:0:0:0:0"

    async def flush(self, minor):
        await self.simulation.delay()
        self.has_flushed = True

    async def call_plugin(self, plugin_id, name, request):
        self.simulation.calls.append(name)
        await self.simulation.delay()
        if self.host.broken:
            raise CallFailed(name, "FAILED_PRECONDITION", "the disk gives errors")
        return {"data_device": "data", "meta_device": "metadata"}

    # The handlers and the users

    def waiting(self):
        return {MINOR: {self.host.handler: ["pipe"]}} if self.host.handler else {}

    def answer(self, handler, pipes, *, agrees):
        if self.host.handler == handler:
            self.change(drbd.agree if agrees else drbd.refuse)

    @contextlib.asynccontextmanager
    async def answering(self, minor, agreeing="", sparing=""):
        self.agreeing = agreeing
        yield
        self.agreeing = ""

    def note_link(self, minor, link):
        self.noted_link = link

    def split_brain_mark(self, minor):
        return self.folder / "split-brain"

    async def look(self, device):
        use = SimpleNamespace(processes=bool(self.host.users), kernel=False)
        await self.simulation.delay()
        return use

    async def kill(self, device):
        await self.simulation.delay()
        self.change(drbd.kill)

    async def unmount(self, device, key):
        assert (self.host.users, self.host.frozen) == (drbd.NO_USERS, False)


class Simulation:
    model, computer = None, Computer

    def __init__(self, seed, folder):
        Simulation.model = self.model or Model()
        self.random, self.world, self.calls, self.secrets = random.Random(seed), self.model.first(), [], set()
        self.computers = [self.computer(self, me, folder / NODES[me]) for me in (0, 1)]
        self.link_works, self.is_wanted, self._errors, self._scheduler = True, True, [], Scheduler()
        self._loop = NodeLoop(self._scheduler, failed=self._fail)
        self._scheduler.busy = lambda: self._fail(AssertionError("a round repeats without a pause"))

    def _fail(self, error):
        self._errors.append(error)
        self._scheduler.stopped = True

    def start(self, work):
        task = self._loop.create_task(work)
        task.add_done_callback(lambda task: task.cancelled() or (task.exception() and self._fail(task.exception())))
        return task

    def play(self, story):
        """Boot both hosts, wait until the volume is served, and run `story`."""

        async def whole():
            for computer in self.computers:
                computer.change(drbd.down)
                computer.start_agent()
            nature = self.start(self._nature())
            await self.becomes_well()
            await story(self)
            nature.cancel()
            for computer in self.computers:
                await computer.stop_agent()

        task = self.start(whole())
        self._scheduler.run(until=3600)
        self._loop.kill()
        if self._errors:
            raise self._errors[0]
        task.result()

    async def delay(self):
        await asyncio.sleep(self.random.choice((0.01, 0.05, 0.05, 0.3, 1.5)))

    async def _nature(self):
        """What DRBD and the users do by themselves."""
        while True:
            await asyncio.sleep(0.2)
            events = [event for event in self.model.events_of_drbd(self.world) if self._may_happen(event[2])]
            if events and self.random.random() < 0.4:
                _, me, _, happen, arguments = self.random.choice(events)
                self.world = happen(self.world, me, *arguments)
            for computer in self.computers:
                if computer.note and computer.note.state == SERVING and self.world.log.holder == computer.name:
                    computer.change(drbd.mount)

    def _may_happen(self, text):
        return {"meets its peer": self.link_works, "gets the claim": self.is_wanted}.get(text, True)

    async def becomes_well(self):
        for _ in range(300):
            await asyncio.sleep(1)
            if self.model.is_well(self.world):
                return
        raise AssertionError(f"the pair doesn't recover: {self.world}")

    def cut_link(self):
        self.link_works, self.world = False, replace(self.world, linked=False)

    def heal(self):
        self.link_works = True
        for computer in self.computers:
            computer.is_cut_off = False

    def lose_log(self):
        old = replace(self.model.servers.first_log().pair, epoch=1)
        self.world = replace(self.world, log=Log(old, self.world.log.holder, (old, old)))


async def random_faults(simulation):
    """A disk fails only at first, because the promises end if the only up-to-date disk fails."""
    choose = simulation.random.choice
    if choose((True, False)):
        choose(simulation.computers).change(drbd.fail_disk)
    for fault in simulation.random.sample(["link", "cable", "cable", "boot", "agent", "move", "log", "heal"], 6):
        await asyncio.sleep(choose((0.1, 1, 3, 20)))
        computer = choose(simulation.computers)
        if fault in ("link", "cable"):
            simulation.cut_link()
            computer.is_cut_off = fault == "cable"
        elif fault in ("boot", "agent"):
            await computer.restart(boots=fault == "boot")
        elif fault == "move":
            simulation.world = replace(simulation.world, log=replace(simulation.world.log, holder=computer.name))
        else:
            (simulation.lose_log if fault == "log" else simulation.heal)()
    await asyncio.sleep(20)
    simulation.heal()
    await simulation.becomes_well()
