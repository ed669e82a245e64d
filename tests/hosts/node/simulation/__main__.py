"""Runs seeds; the exit code is 1 if a rule was broken."""

import argparse
import sys
from contextlib import nullcontext
from functools import partial

from tests.hosts.node.simulation.holds import HoldsWorld
from tests.hosts.node.simulation.lifecycle import LifecycleWorld
from tests.hosts.node.simulation.mistakes import MISTAKES, made
from tests.hosts.node.simulation.world import World
from volstore.registry.core.store.levels import LEVEL


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.hosts.node.simulation", description=__doc__)
    parser.add_argument("--seed", type=int, help="run this one and show what happens")
    parser.add_argument("--seeds", type=int, default=100, help="how many to run")
    parser.add_argument("--first", type=int, default=0, help="the first of them")
    parser.add_argument("--seconds", type=float, default=1200, help="virtual seconds with faults")
    parser.add_argument("--restores", action="store_true", help="the registry goes back to old backups, too")
    parser.add_argument("--loses", action="store_true", help="the registry is recovered from an outdated disk")
    parser.add_argument("--forgets", action="store_true", help="agents that are killed lose their records")
    parser.add_argument("--holds", action="store_true", help="holds use the volumes, in place of a scheduler")
    parser.add_argument("--lifecycle", action="store_true", help="volumes are created, snapshotted and deleted, too")
    parser.add_argument("--mistake", choices=list(MISTAKES), help="switch this rule of the product off")
    parser.add_argument("--level", type=int, default=LEVEL, help="the cluster's feature level")
    parser.add_argument("--calls", type=int, default=1, help="the most that a controller gets at once")
    asked = parser.parse_args()
    with made(MISTAKES[asked.mistake]) if asked.mistake else nullcontext():
        return _run(asked)


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


def _run(asked: argparse.Namespace) -> int:
    world = partial(
        HoldsWorld if asked.holds else LifecycleWorld if asked.lifecycle else World,
        restores=asked.restores,
        loses=asked.loses,
        forgets=asked.forgets,
        level=asked.level,
        calls=asked.calls,
    )
    if asked.seed is not None:
        broken = world(asked.seed, show=_say).run(asked.seconds)
        _say(broken or "all rules hold")
        return bool(broken)
    failed = 0
    for seed in range(asked.first, asked.first + asked.seeds):
        if broken := world(seed).run(asked.seconds):
            failed += 1
            _say(f"seed {seed}: {broken}")
    _say(f"{asked.seeds} runs, {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
