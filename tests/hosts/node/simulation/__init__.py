"""Real agents and the real state machine on simulated hosts, drivers, storage and network, under one seed.

`python -m tests.hosts.node.simulation --seeds 200` tries many seeds, `--seed 7` shows one run's events.
"""
