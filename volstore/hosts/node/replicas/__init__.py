"""A host's side of replicated volumes. volstore/registry/core/replicas/README.md explains the protocol.

`copies.py` is the node agent's part, and runs `rounds.py` for each copy. A round looks at DRBD (`drbd.py`), decides on
a step (`steps.py`), and takes that step with the help of the other modules. `tunnel.py` is a second part of the node
agent, which encrypts the copies' traffic (README.md).
"""
