"""Decides the leader's next command about fences (core/failover/). Nothing here does I/O.

"Down" in the state is not enough for a fence: an earlier leader or an operator may have said it. This leader must have
missed the host itself, for the whole time-out.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Iterator
from itertools import chain, islice

from volstore.core.commands import Command
from volstore.core.failover import fencing
from volstore.core.failover.commands import AssignCheckers, BeginFence, ReviewFence
from volstore.core.failover.rows import FAILED, FenceDevice
from volstore.core.failover.rules import can_execute, counted_hosts, too_many_silent
from volstore.core.nodes.rows import Node
from volstore.core.state import State
from volstore.server.leader.heartbeats import FINDING_A_LEADER, Heartbeats

CHECKERS = 2
"""The nodes that check each device."""
EXECUTORS = 3
"""The nodes that take turns at a fence that fails. Each gets the device's secrets."""


class FencePlanner:
    """One for each term."""

    def __init__(self, heartbeats: Heartbeats) -> None:
        self._heartbeats = heartbeats
        self._calm_at = 0.0
        """When an outage of many hosts counts as over, by the heartbeats' clock."""
        self._checkers_fit = 0
        """The index at which every device had the checkers that it can have."""

    def next_command(self, state: State, log_now: int) -> Command | None:
        """`log_now`: log time as this server measures it."""
        if not state.failover.devices and not state.failover.fences:
            return None
        reviews = (ReviewFence(one.id) for one in state.failover.present() if fencing.needs_review(state, one))
        return next(chain(reviews, self._attempts(state, log_now), self._assignments(state)), None)

    def _attempts(self, state: State, log_now: int) -> Iterator[Command]:
        """The host that was tried longest ago comes first, so that a broken device holds up no other."""

        def tried(node: Node) -> int:
            fence = state.failover.fence_of(node.id)
            return 0 if fence is None else fence.attempt_index

        nodes, hosts = map(state.node, state.failover.devices.rows), state.attachments.hosts.rows
        down = [node for node in nodes if node and node.status == "down" and not hosts[node.id].fenced]
        if not down or self._is_after_outage(state):
            return
        for node in sorted(down, key=tried):
            fence = state.failover.fence_of(node.id)
            if not self._heartbeats.is_lost(node.id) or fencing.own_obstacle(state, node.id):
                continue
            if fence is not None and log_now < fence.not_before:
                continue
            if not self._is_braked(state, node.id) and (executors := self._executors(state, node.id)):
                if fencing.others_turn(state, node.id):
                    return  # each repeat of a program that hangs would prolong that turn
                turn = 0 if fence is None else fence.attempt % len(executors)
                yield BeginFence(node.id, node.modify_index, executors[turn])

    def _is_after_outage(self, state: State) -> bool:
        """When a network is back, its hosts are heard one by one. The last one must not be fenced for being last."""
        hosts, now = counted_hosts(state), self._heartbeats.now()
        if too_many_silent(sum(map(self._heartbeats.is_overdue, hosts)), len(hosts)):
            self._calm_at = now + FINDING_A_LEADER
        return now < self._calm_at

    def _is_braked(self, state: State, lost: str) -> bool:
        """Hosts that died with this one may not be down yet. Such a host must not get the detach, which it would keep
        for its whole lease: the fence waits until each controller is heard or down."""
        hosts = counted_hosts(state)
        silent = 0
        for node in filter(None, map(state.node, hosts)):
            if node.status == "down":
                silent += 1
            elif not self._heartbeats.has_outlived(node.id, lost):
                if node.controller_plugins:
                    return True
                silent += 1
        return bool(too_many_silent(silent, len(hosts)))

    def _executors(self, state: State, lost: str) -> list[str]:
        """Those whose check has passed come first, and those whose check has failed last."""
        checks = state.failover.devices.rows[lost].checks
        failed = [check.node_id for check in checks if check.result == FAILED]
        passed = [check.node_id for check in checks if check.result not in ("", FAILED)]
        others = (id for id in _after(sorted(state.attachments.hosts.rows), lost) if id not in failed + passed)
        able = (
            id
            for id in chain(passed, others, failed)
            if can_execute(state, id) and self._heartbeats.has_outlived(id, lost)
        )
        return list(islice(able, EXECUTORS))

    def _assignments(self, state: State) -> Iterator[Command]:
        moved = (state.node_rows, state.failover.devices, state.failover.fences)
        if not any(table.any_moved_since(self._checkers_fit) for table in moved):
            return
        able = sorted(id for id in state.attachments.hosts.rows if can_execute(state, id))
        for device in state.failover.devices:
            if (checkers := _checkers(state, device, able)) is not None:
                yield AssignCheckers(device.node_id, checkers)
        self._checkers_fit = state.index


def _checkers(state: State, device: FenceDevice, able: list[str]) -> tuple[str, ...] | None:
    """The device's new checkers; None if no node can be added."""
    kept = [check.node_id for check in device.checks if can_execute(state, check.node_id)]
    more = list(islice((id for id in _after(able, device.node_id) if id not in kept), CHECKERS - len(kept)))
    return (*kept, *more) if more else None


def _after(ids: list[str], node_id: str) -> Iterator[str]:
    """The other nodes, beginning with the next one in `ids`, which is sorted. So each node serves few devices."""
    start = bisect(ids, node_id)
    return (id for step in range(len(ids)) if (id := ids[(start + step) % len(ids)]) != node_id)
