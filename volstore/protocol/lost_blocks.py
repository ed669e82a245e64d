"""How the replicated plugin tells the node agent that a copy may have lost blocks in the repair of its pool."""

LOSS_MARK = b"volstore's mark: this copy has lost blocks\n".ljust(4096, b"\0")
"""The plugin writes this over the copy's mark, which is the last block of the logical volume for DRBD's metadata
(volstore/hosts/node/replicas/marks.py)."""
