"""A search of all interleavings of one replicated volume: two hosts, their DRBD, and the log.

The log's appliers (`servers.py`) and the hosts' decisions are the real ones. `drbd.py` is a model of DRBD 8.4,
`world.py` lists what can happen next, and `search.py` tries all of it. volstore/registry/core/replicas/README.md has
the bound.
"""
