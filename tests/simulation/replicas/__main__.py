"""Searches to a chosen bound: python -m tests.simulation.replicas --faults 4"""

import argparse
import sys
import time

from tests.simulation.replicas.images import ModelWithImages
from tests.simulation.replicas.moves import ModelWithMoves
from tests.simulation.replicas.root_disks import ModelWithRootDisks
from tests.simulation.replicas.search import Counterexample, search
from tests.simulation.replicas.world import Model


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--faults", type=int, default=3, help="how many faults may happen")
    parser.add_argument("--slow-rounds", action="store_true", help="also interrupt the rounds that have no grant")
    parser.add_argument("--moves", action="store_true", help="also replace copies, change addresses, and shut down")
    parser.add_argument("--images", action="store_true", help="instead, also restore hosts and pause resyncs")
    parser.add_argument("--root-disks", action="store_true", help="instead, also lose root disks and fence hosts")
    options = parser.parse_args()
    model = ModelWithImages if options.images else ModelWithMoves if options.moves else Model
    model = ModelWithRootDisks if options.root_disks else model
    try:
        result = search(model(slow_rounds=options.slow_rounds), options.faults)
    except Counterexample as found:
        sys.exit(str(found))
    seconds = time.process_time()
    sys.stdout.write(f"All promises hold in {result.states} states ({seconds:.0f} s of processor time).\n")


if __name__ == "__main__":
    main()
