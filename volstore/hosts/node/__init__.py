"""The node agent is the daemon on each host that mounts the volumes which the servers assign to that host.

`daemon.py` lists the parts, and `parts.py` runs them and gives them the node's *work*, which is all that the servers
want of this node (`work.py`). `reconcile/` compares the work with the host's mounts, and takes the next step through
`plugins/` and `host/`. `frontends/` serves the people and programs on the host. README.md explains the words that these
files use. The node agent imports nothing from the servers' side.
"""
