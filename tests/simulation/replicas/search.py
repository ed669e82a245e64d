"""Visits every state that a number of faults can lead to, and checks the promises in each.

States are visited in the order of their faults and then of their steps, so a counterexample has as few faults as
possible. The search is deterministic.
"""

from collections import deque
from dataclasses import dataclass, field

from tests.simulation.replicas.drbd import OnlyDiskFailed, Violation
from tests.simulation.replicas.servers import NODES
from tests.simulation.replicas.world import HEALING

STUCK = "the pair doesn't come back to two current copies"


class Counterexample(Exception):
    def __init__(self, broken, trace):
        super().__init__("\n".join([*trace, f"=> {broken}"]))
        self.broken, self.trace = broken, trace


@dataclass
class Result:
    states: int = 0
    events: set = field(default_factory=set)
    """The descriptions of all events that have happened."""
    only_disk_failed: list = field(default_factory=list)
    """The first trace that ends with `OnlyDiskFailed`."""


def search(model, faults, *, healing=True):
    """Return a `Result`, or raise the first `Counterexample`. Without `healing`, only safety is checked.

    `faults` is a number. To narrow the search, it can be a list of the beginnings of the faults' descriptions.
    """
    return _Search(model).run([""] * faults if isinstance(faults, int) else faults, healing)


class _Search:
    def __init__(self, model):
        self.model, self.result = model, Result()
        self.worlds = [model.first()]
        self.numbers = {self.worlds[0]: 0}
        self.came_by = [None]
        """For each state, the state before it, and the host and the description of the event between them."""
        self.healed_from = [[]]
        """For each state, the states from which one healing event leads to it."""
        self.ends = []
        """The states in which all is well and nothing is left to do, and those just before `OnlyDiskFailed`."""
        self.waiting = deque([0])

    def run(self, faults, healing):
        begun = 0
        for fault in (*faults, None):
            while self.waiting:
                self._expand(self.waiting.popleft())
            if healing:
                self._check_healing()
            layer, begun = range(begun, len(self.worlds)), len(self.worlds)
            for number in () if fault is None else layer:
                for event in self.model.faults(self.worlds[number]):
                    if f"{NODES[event[1]]} {event[2]}".startswith(fault):
                        self._follow(number, event)
        self.result.states = len(self.worlds)
        return self.result

    def _expand(self, number):
        world, rests = self.worlds[number], True
        for event in self.model.events(world):
            reached = self._follow(number, event)
            if event[0] == HEALING:
                rests = False
                (self.ends if reached is None else self.healed_from[reached]).append(number)
        if rests and self.model.is_well(world):
            self.ends.append(number)

    def _follow(self, number, event):
        """Return the number of the state after the event, or None if the search doesn't go on there."""
        _, me, text, happen, arguments = event
        self.result.events.add(text)
        try:
            world = happen(self.worlds[number], me, *arguments)
        except Violation as violation:
            raise Counterexample(str(violation), [*self._trace(number), f"{NODES[me]} {text}"]) from None
        except OnlyDiskFailed:
            if not self.result.only_disk_failed:
                self.result.only_disk_failed = [*self._trace(number), f"{NODES[me]} {text}"]
            return None
        reached = self.numbers.setdefault(world, len(self.worlds))
        if reached == len(self.worlds):
            self.worlds.append(world)
            self.came_by.append((number, me, text))
            self.healed_from.append([])
            self.waiting.append(reached)
        return reached

    def _check_healing(self):
        """Healing events must lead from every state to one of the ends. As that holds for the states on the way
        too, no order of those events leads into a dead end."""
        heals, stack = set(self.ends), list(self.ends)
        while stack:
            for number in self.healed_from[stack.pop()]:
                if number not in heals:
                    heals.add(number)
                    stack.append(number)
        if len(heals) < len(self.worlds):
            raise Counterexample(STUCK, self._trace(min(set(range(len(self.worlds))) - heals)))

    def _trace(self, number):
        lines = []
        while (step := self.came_by[number]) is not None:
            before, me, text = step
            lines.append(f"{f'{NODES[me]} {text}':<72} {_shown(self.worlds[number])}")
            number = before
        return lines[::-1]


def _shown(world):
    pair, parts = world.log.pair, []
    for node, host, copy in zip(NODES, world.hosts, pair.copies, strict=True):
        marks = {
            "primary": host.primary,
            "frozen": host.frozen,
            "LACKS-WRITES": not host.whole,
            "owner": pair.owner == copy.id,
            "ousted": pair.ousted == copy.id,
        }
        words = [host.connection, f"{host.disk}/{host.peer_disk}", copy.state, *(mark for mark in marks if marks[mark])]
        parts.append(f"{node}: {' '.join(words)}")
    return " | ".join(parts)
