"""Keeps the owner's LVM commands from reading the devices of replicated volumes, because a frozen one would hang them.

LVM has no folder for drop-ins. But it puts a `filter` of lvmlocal.conf in front of that of lvm.conf, whereas a
`global_filter` there would replace the owner's.
"""

from __future__ import annotations

import re
from pathlib import Path

from volstore.cli_common.output import complain, echo
from volstore.common.private_files import replace_private
from volstore.setup.machine import Step

FOLDER = Path("/etc/lvm")
_PATTERN = '"r|^/dev/drbd(7[89]|8[0-7])[0-9][0-9]$|"'
_BLOCK = f"""
# `volstore setup` has added this section, so that a frozen replicated volume can't hang LVM's commands.
devices {{
\tfilter = [{_PATTERN}]
}}
""".encode()


def _content(name: str) -> bytes:
    return (FOLDER / name).read_bytes() if (FOLDER / name).exists() else b""


def _replace(file: Path, content: bytes) -> None:
    before = file.stat()
    replace_private(file.resolve(), content, like=before)
    file.chmod(before.st_mode)


def add() -> None:
    """Raises OSError."""
    file, own = FOLDER / "lvmlocal.conf", _content("lvmlocal.conf")
    is_filtered = re.search(rb"(?m)^[^#\n]*filter\s*=[^#\n]*drbd", own + b"\n" + _content("lvm.conf"))
    # With a devices file, LVM reads only the devices in it, and complains of any filter.
    if is_filtered or not file.exists() or (FOLDER / "devices/system.devices").exists():
        return
    if re.search(rb"(?m)^[^#\n]*\bfilter\s*=", own):
        complain(f"Warning: LVM's commands can hang during a failover: put {_PATTERN} first in the filter of {file}")
        return
    _replace(file, own + _BLOCK)
    echo(f"Added a filter for the devices of replicated volumes to {file}")


def removing_steps() -> list[Step]:
    file = FOLDER / "lvmlocal.conf"

    def remove() -> None:
        _replace(file, file.read_bytes().replace(_BLOCK, b""))

    return [Step(f"remove volstore's filter from {file}", remove)] if _BLOCK in _content(file.name) else []
