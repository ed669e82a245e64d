"""Brings the host's mounts in line with the node's work, one step at a time.

CSI mounts a volume in two steps. The plugin *stages* it once for the host, and then *publishes* it at a *target* for
each allocation. The node agent finally binds the target at the user's path. An *item* is one of the parts that have
their own progress: a target, named by its allocation's ID, or the staging, named by `steps.STAGING`.

`observe.py` reads the mounts, `steps.py` decides the next step, `worker.py` executes it, and `transitions.py` says how
it changes the volume's record. `reconciler.py` is the loop around them.
"""
