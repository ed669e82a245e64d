"""Where a plugin and its node agent meet to pass the turn to change a volume group (volstore/node/turns.py)."""

from __future__ import annotations

import re
from pathlib import Path

TICKET_ID = re.compile("[0-9a-f]{32}")


def ticket_directory(node_socket: Path) -> Path:
    """It has a lock file for each ticket that is in use on this host."""
    return node_socket.parent / "tickets"
