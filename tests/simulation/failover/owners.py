"""Owners stop their services, keep them in maintenance, and start them again, while hosts and servers fail."""

from tests.simulation.failover.rules import Rules
from tests.simulation.failover.world import FAULTS, FAULTY, SETTLING, World
from volstore.protocol.service_states import ALL, MAINTENANCE, RUNNING, STOPPED
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.standbys.inventories import ReportInventory
from volstore.registry.core.standbys.owner import SetServiceState
from volstore.registry.core.standbys.rows import Inventory

WITHOUT_RESTORES = tuple(fault for fault in FAULTS if fault != "restore")
"""That fault also restores as release 0.3.0 did, which no cluster with these states does."""


class OwnersRules(Rules):
    def __init__(self, world):
        super().__init__(world)
        self._states, self._last_holders = dict.fromkeys(world.volumes, RUNNING), {}

    def applied(self, command, had):
        super().applied(command, had)
        state = self.world.state
        if isinstance(command, SetServiceState):
            self._states[command.id] = command.state
        for volume, desired in self._states.items():
            turns = {row.state: row.node_id for row in state.standbys.of_volume("default", volume)}
            starters = {turns[name] for name in ("called", "holding") if name in turns}
            writers = {claim.node_id for claim in state.volume("default", volume).write_claims.values()}
            if desired == STOPPED:
                self._demand(not starters | writers, f"stopped: {starters | writers} may run {volume}")
            elif desired == MAINTENANCE:
                strangers = (starters | writers) - {self._last_holders[volume]}
                self._demand(not strangers, f"maintenance: {strangers} may run {volume}")
            elif "holding" in turns:
                self._last_holders[volume] = turns["holding"]

    def _begun(self, host):
        state = self.world.state
        if state.failover.fence_of(host.name).attempt == 1 and host.name not in self._requested:
            states = {self._states[row.volume_id] for row in state.attachments.on_node(host.name)}
            self._demand(RUNNING in states, f"left alone: {host.name} is fenced for services that are {states}")
        super()._begun(host)


class OwnersWorld(World):
    def __init__(self, seed, *, faults=WITHOUT_RESTORES, **more):
        super().__init__(seed, faults=faults, **more)
        self.rules = OwnersRules(self)
        self.later(SETTLING, self._now_and_then)

    def apply(self, command):
        """The worst moment for a new state is between a standby's call and its claim."""
        if isinstance(command, ClaimVolume) and self.random.random() < 0.3:
            self._set_some_state(command.id)
        return super().apply(command)

    def _now_and_then(self):
        self._set_some_state(self.random.choice(self.volumes))
        self.later(self.random.uniform(1, 20), self._now_and_then)

    def _set_some_state(self, volume):
        if SETTLING <= self.now < FAULTY:
            for row in self.state.standbys.of_volume("default", volume):
                self.operator(ReportInventory("default", volume, row.node_id, row.run_id, Inventory()))
            self.operator(SetServiceState("default", volume, self.random.choice((RUNNING, *ALL))))

    def _mend(self):
        super()._mend()
        for volume in self.volumes:
            self._insist(SetServiceState("default", volume, RUNNING))
