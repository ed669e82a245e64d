"""Replicated volumes: two copies on the hosts' own disks, kept equal by DRBD, with the log as their arbiter.

README.md explains the protocol. `requests.py` decides what a host asks for, `demand.py` which host should have the
volume, and `doubt.py` what a restore or a recovery does. `disks.py` makes and deletes a disk, on the hosts
that `placement.py` chooses. `access.py` has the rules for claims, drains and removals, and `following.py` wakes the
hosts. The hosts' side is in volstore/hosts/node/replicas/.
"""
