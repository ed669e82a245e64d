"""Keeps the owner's LVM commands from reading the devices of replicated volumes, because a frozen one would hang them.

LVM has no folder for drop-ins. But it puts a `filter` of lvmlocal.conf in front of that of lvm.conf, whereas a
`global_filter` there would replace the owner's.
"""

import re
from pathlib import Path

from volstore.common import paths
from volstore.common.private_files import replace_private
from volstore.setup.machine import Step
from volstore.terminal.output import complain, echo

FOLDER = Path("/etc/lvm")
_PATTERN = '"r|^/dev/drbd(7[89]|8[0-7])[0-9][0-9]$|"'
_BLOCK = f"""
# `volstore setup` has added this section, so that a frozen replicated volume can't hang LVM's commands.
devices {{
\tfilter = [{_PATTERN}]
}}
""".encode()
_ACCEPTS_ALL = re.compile(rb'(?m)^(?![^#\n]*global_filter)[^#\n]*("a(.)\.\*/?\2")')
"""LVM reads a device if the filter accepts any of its paths, so this pattern lets a DRBD device in by a link."""


def _content(name: str) -> bytes:
    return (FOLDER / name).read_bytes() if paths.exists(FOLDER / name) else b""


def _replace(file: Path, content: bytes) -> None:
    before = file.stat()
    replace_private(file.resolve(), content, like=before)
    file.chmod(before.st_mode)


def add() -> None:
    """Raises OSError."""
    file, own = FOLDER / "lvmlocal.conf", _content("lvmlocal.conf")
    settings = own + b"\n" + _content("lvm.conf")
    # With a devices file, LVM reads only the devices in it, and complains of any filter.
    if not paths.exists(file) or paths.exists(FOLDER / "devices/system.devices"):
        return
    if found := _ACCEPTS_ALL.search(settings):
        complain(
            f"Warning: LVM's commands can hang during a failover: remove {found[1].decode(errors='replace')} from the "
            f"filter in {FOLDER}. LVM accepts the devices that no pattern matches anyway"
        )
    if re.search(rb"(?m)^[^#\n]*filter\s*=[^#\n]*drbd", settings):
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
