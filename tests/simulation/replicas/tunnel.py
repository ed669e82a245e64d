"""Adds the tunnel and clones of hosts to the simulation of the node agents' real rounds.

The volume begins in plain text. Two copies meet only if each has connected to the address on which the other listens,
and inside the tunnel only while the tunnel works. No copy may connect in plain text after it has been inside.
"""

import asyncio
import shutil
from types import SimpleNamespace

from msgspec.structs import replace

from tests.simulation.replicas import drbd
from tests.simulation.replicas.agents import Computer, Simulation
from tests.simulation.replicas.servers import Log, in_plain_text
from volstore.hosts.node.replicas.drbd import DOWN
from volstore.hosts.node.withdrawal import Withdrawal
from volstore.protocol.tunnel import INDEX

PLAIN_TEXT = "a copy has left the tunnel"


class TunnelComputer(Computer):
    ends, was_inside = None, False

    async def run(self, program, verb, *arguments, lock):
        if verb == "connect":
            self.ends, is_inside = arguments[1:3], all(f"%{INDEX}]" in end for end in arguments[1:3])
            assert is_inside or not self.was_inside, PLAIN_TEXT
            self.was_inside = is_inside
        return await super().run(program, verb, *arguments, lock=lock)


class Clone(Computer):
    """An image of a host, to which the servers give no work."""

    async def _feed(self, copies):
        await asyncio.Event().wait()

    def devices(self):
        return {}

    def waiting(self):
        return {}

    async def run(self, *arguments, lock):
        raise AssertionError(f"a clone has run {arguments}")

    async def call_plugin(self, plugin_id, name, request):
        raise AssertionError(f"a clone has called {name}")

    async def ask(self, replica, copy_id, request):
        raise AssertionError(f"a clone has asked for {request}")


class TunnelSimulation(Simulation):
    computer = TunnelComputer

    def __init__(self, seed, folder):
        super().__init__(seed, folder)
        self.tunnel_works, self._folder = True, folder
        self.world = replace(self.world, log=replace(self.world.log, pair=in_plain_text(self.world.log.pair)))
        self._first_pair = replace(self.world.log.pair, epoch=1)

    def _may_happen(self, text):
        if text != "meets its peer":
            return super()._may_happen(text)
        one, other = self.computers
        fit = one.ends is not None and other.ends == one.ends[::-1]
        return self.link_works and fit and (self.tunnel_works or not one.was_inside)

    def move_into_tunnel(self):
        self.world = replace(self.world, log=self.model.servers.move_into_tunnel(self.world.log))

    def lose_tunnel(self):
        self.tunnel_works = False
        if any(computer.was_inside for computer in self.computers):
            self.world = replace(self.world, linked=False)

    def lose_log(self):
        self.world = replace(self.world, log=Log(self._first_pair, self.world.log.holder, (self._first_pair,) * 2))

    def heal(self):
        super().heal()
        self.tunnel_works = True

    async def boot_clone(self, computer):
        clone = Clone(self, computer.me, self._folder / "clone")
        shutil.copytree(computer.folder / "pairs", clone.folder / "pairs")
        clone.start_agent()
        await asyncio.sleep(30)
        await clone.stop_agent()
        shutil.rmtree(clone.folder)

    async def lose_to_clone(self, computer):
        """The servers refuse this boot, as after a clone has taken its place. The owner then reboots the host."""
        registry = SimpleNamespace(identity=SimpleNamespace(id=computer.name))
        reconciler = SimpleNamespace(work=None, records=(), wanted=(), revoked=())
        computer.work = Withdrawal(None, registry, reconciler, computer)._last_work()
        await asyncio.sleep(60)
        assert (computer.host.connection, computer.host.users) == (DOWN, drbd.NO_USERS), "the refused host goes on"
        assert ("RemoveCopy" in self.calls, computer.work.tunnel.peers) == (False, [])
        computer.work = None
        await computer.restart(boots=True)


async def random_faults(simulation):
    choose = simulation.random.choice
    faults = ["move", "move", "tunnel", "link", "boot", "agent", "log", "heal", "clone", "refusal"]
    for fault in simulation.random.sample(faults, 7):
        await asyncio.sleep(choose((0.1, 1, 3, 20)))
        computer = choose(simulation.computers)
        if fault in ("boot", "agent"):
            await computer.restart(boots=fault == "boot")
        elif fault in ("clone", "refusal"):
            await (simulation.boot_clone if fault == "clone" else simulation.lose_to_clone)(computer)
        else:
            others = {"tunnel": simulation.lose_tunnel, "link": simulation.cut_link, "log": simulation.lose_log}
            {"move": simulation.move_into_tunnel, "heal": simulation.heal, **others}[fault]()
    await asyncio.sleep(20)
    simulation.heal()
    await simulation.becomes_well()
    simulation.move_into_tunnel()
    await asyncio.sleep(20)
    await simulation.becomes_well()
    assert all(computer.was_inside for computer in simulation.computers)
