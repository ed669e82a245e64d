"""The node agent: dials the CSI plugins of its node and mounts the volumes that the registry assigns to it.

It imports nothing of the servers' side. `daemon` connects the parts. `registry` fetches the desired state (`work`).
`reconcile/` compares that with the records and the mounts, and takes the next step through `plugins/` and `host/`.
`frontends/` serves the node's users.
"""
