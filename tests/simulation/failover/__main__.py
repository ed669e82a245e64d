"""Runs seeds; the exit code is 1 if a rule was broken."""

import argparse
import sys
from contextlib import nullcontext

from tests.simulation.failover.breaches import BREACHES, made
from tests.simulation.failover.clones import ClonesWorld
from tests.simulation.failover.owners import OwnersWorld
from tests.simulation.failover.rules import Broken
from tests.simulation.failover.world import World


def _say(text):
    sys.stdout.write(text + "\n")


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.failover", description=__doc__)
    parser.add_argument("--seed", type=int, help="run this one and show what happens")
    parser.add_argument("--seeds", type=int, default=100, help="how many to run")
    parser.add_argument("--first", type=int, default=0, help="the first of them")
    parser.add_argument("--breach", choices=list(BREACHES), help="switch this rule of the product off")
    parser.add_argument("--owners", action="store_true", help="let owners stop, maintain and start their services")
    parser.add_argument("--clones", action="store_true", help="let clones of hosts boot")
    asked = parser.parse_args()
    world = OwnersWorld if asked.owners else ClonesWorld if asked.clones else World
    seeds = range(asked.first, asked.first + asked.seeds) if asked.seed is None else [asked.seed]
    failed = fences = 0
    with made(asked.breach) if asked.breach else nullcontext():
        for seed in seeds:
            try:
                fences += len(world(seed, show=None if asked.seed is None else _say).run().state.failover.fences)
            except Broken as broken:
                failed += 1
                _say(f"seed {seed}: {broken}")
    _say(f"{len(seeds)} runs with {fences} fences, {failed} failed")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
