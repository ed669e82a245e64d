"""A host's side of replicated volumes. `drbd.py` has what DRBD shows, and `steps.py` decides what the host does next.

volstore/core/replicas/README.md explains the protocol, and what the caller of these decisions must guarantee.
"""
