"""The file in which a server notes the HTTP addresses of its cluster's other servers.

Commands on the server's host read the file, because they need those addresses just when that server can't be asked.
Each line has a server's name and its HOST:PORT.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from volstore.common.private_files import replace_private
from volstore.common.text import host_and_port, join_address

FILE = "other-servers"


def read(data_dir: Path) -> dict[str, str]:
    """Return the addresses by name. They are only hints, so a missing or damaged file counts as empty."""
    try:
        # Root reads this file in a folder of the server's user, and so follows no link.
        with os.fdopen(os.open(data_dir / FILE, os.O_RDONLY | os.O_NOFOLLOW), encoding="utf-8") as file:
            return {name: join_address(*host_and_port(address)) for name, address in map(str.split, file)}
    except (OSError, ValueError):
        return {}


def write(data_dir: Path, addresses: Mapping[str, str]) -> None:
    """Raises OSError."""
    replace_private(data_dir / FILE, "".join(f"{name} {addresses[name]}\n" for name in sorted(addresses)).encode())
