"""Takes snapshots of volumes on a schedule, and deletes them when they are too old.

All periods are measured in log time. So a new leader carries on where the last one stopped, and a wrong wall clock
can't make a schedule delete snapshots early.
"""
