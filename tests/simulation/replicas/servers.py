"""The real state machine, as a function from a small description of the registry to the next such description.

A whole state is too large to copy for each step of the search. So there is one real state for each arrangement of
claims, standbys and heartbeats. A call puts the row into the state that fits, and applies a real command to it.
"""

from functools import cache
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from tests.registry.core.replicas.cluster import DISK, KEY, replicated
from volstore.protocol.replicas import UNPROVEN, Pair
from volstore.registry.core import fsm
from volstore.registry.core.attachments import fences
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.codec import Stamped
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas import demand, doubt
from volstore.registry.core.replicas.commands import AskAboutCopy, RecallPair, ReplaceCopy
from volstore.registry.core.replicas.rows import Lag
from volstore.registry.core.replicas.tunnel_moves import MoveIntoTunnel
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue

NODES = "ab"
EPOCH = 10
"""The present epoch always gets this number, so that the search is finite. All earlier epochs get the number below."""


class Log(Struct, frozen=True, cache_hash=True):
    pair: Pair
    holder: str
    """The node that has a claim, or ""."""
    stored: tuple = ()
    """While the row is in doubt, the pairs that the two hosts have stored."""
    recalled_by: tuple = ()
    leaving: tuple = ()
    fenced: str = ""
    last_current: str = ""
    """While both copies are unproven, the node whose copy was current last."""


class Pressure(NamedTuple):
    """What urges the sender to take the volume. It can change at any moment."""

    standby: bool = False
    other_is_down: bool = False


CALM = Pressure()
PRESSURES = {False: (CALM, Pressure(standby=True))}
PRESSURES[True] = (*PRESSURES[False], Pressure(other_is_down=True), Pressure(standby=True, other_is_down=True))
"""The possible pressures, by whether the servers may call a host down."""


class Servers:
    def __init__(self):
        self._states = {}
        self._fresh = replicated()
        self._row = self._fresh.state.replicas.get(DISK)
        self.orders, self.ask, self.recall = cache(self._orders), cache(self._ask), cache(self._recall)
        self.replace = cache(self._replace)

    def first_log(self):
        """Both copies are current, and a has the volume."""
        return Log(replace(self._row.pair, epoch=EPOCH, owner=self._row.pair.copies[0].id), "a")

    def _state(self, log, node, pressure):
        key = log.holder, bool(log.stored), node, pressure, log.fenced
        state = self._states.get(key)
        if state is None or _holder(state) != log.holder:  # A command has revoked the claim.
            state = self._states[key] = self._arranged(*key)
        row = replace(self._row, pair=log.pair, recalled_at=state.unbroken_since, recalled_by=log.recalled_by)
        state.replicas.put(row)
        for table in (state.replicas.leaving, state.replicas.retired, state.replicas.lags):
            for copy_id in list(table.rows):
                table.remove(copy_id)
        for leaving in log.leaving:
            state.replicas.leaving.put(leaving)
        if log.last_current:
            state.replicas.lags.put(Lag(log.pair.sides(log.last_current)[0].id, 0))
        state.take_events()
        return state

    def _arranged(self, holder, recovered, node, pressure, fenced):
        machine = self._fresh.restored()
        if holder:
            machine.done(ClaimVolume(*KEY, holder, WRITE))
        if pressure.standby and node != holder:
            machine.done(JoinQueue(*KEY, node, "boot", "run"))
        if pressure.other_is_down:
            machine.done(SetNodeStatus(NODES.replace(node, ""), "down"))
        if fenced:
            assert not fences.fence(machine.state, fenced, on=True, reason="", force=True)
        if recovered:
            machine.done(NoteRecovery())
            # Safety must not rest on the pause of failover, which an operator may end before the hosts have reported.
            machine.state.failover.pauses.remove("")
        return machine.state

    def _orders(self, log, node, pressure):
        state = self._state(log, node, pressure)
        orders = demand.orders_for(state, state.replicas.get(DISK), node)
        return replace(orders, doubted_since=min(1, orders.doubted_since))

    def _ask(self, log, node, pressure, request, epoch):
        """Return the status, and the log afterwards, in which the epoch has its real number."""
        command = AskAboutCopy(*DISK, node, log.pair.sides(node)[0].id, epoch, request)
        status, after = _apply(self._state(log, node, pressure), log, command)
        # The standby gets the claim that its request has revoked.
        return status, replace(after, holder=node) if after.holder != log.holder else after

    def _replace(self, log, node):
        return _apply(self._state(log, node, CALM), log, ReplaceCopy(*DISK, node, node))

    def move_into_tunnel(self, log):
        """Return the log afterwards. The command is refused for a pair that is in doubt, or inside already."""
        return _apply(self._state(log, "a", CALM), log, MoveIntoTunnel(*DISK, log.pair.epoch))[1]

    def _recall(self, log, node):
        state = self._state(log, node, CALM)
        return _apply(state, log, RecallPair(*DISK, node, state.unbroken_since, log.stored[NODES.index(node)]))


def in_plain_text(pair):
    return replace(pair, copies=tuple(replace(copy, address=f"address-of-{copy.node_id}") for copy in pair.copies))


def _holder(state):
    return "".join(row.node_id for row in state.attachments.of_volume(*DISK))


def _apply(state, log, command):
    status = fsm.apply(state, Stamped(state.stamp, command)).status
    row = state.replicas.get(DISK)
    if doubt.doubted_since(state, row):
        return status, Log(row.pair, _holder(state), log.stored, row.recalled_by, fenced=log.fenced)
    sides = [row.pair.sides(node) for node in NODES]
    last = "".join(own.node_id for own, other in sides if own.state == UNPROVEN and demand.leads(state, own, other))
    leaving = tuple(state.replicas.leaving)
    return status, Log(row.pair, _holder(state), leaving=leaving, fenced=log.fenced, last_current=last)
