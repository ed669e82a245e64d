"""Finds the program restic on this host, and checks that it is new enough."""

from __future__ import annotations

import re
import shutil
from typing import NamedTuple

from volstore.linux import children

OLDEST = (0, 18)
"""Older versions can't restore sparse files, or give the same exit code for a wrong password and for no repository."""
HOW_TO_GET = (
    "install restic 0.18 or later: apt install restic on Debian 13, "
    "or put the program from https://github.com/restic/restic/releases into /usr/local/bin"
)
_SECONDS = 30
_VERSION = re.compile(r"restic ((\d+)\.(\d+)\S*)")


class NoRestic(Exception):
    """This host has no restic that volstore can use, and the text says why."""


class NotInstalled(NoRestic):
    pass


class Program(NamedTuple):
    path: str
    version: str


async def find() -> Program:
    """Return the restic that is on the PATH. Raises NoRestic."""
    path = shutil.which("restic")
    if path is None:
        raise NotInstalled("restic isn't installed")
    try:
        ended = await children.run([path, "version"], {}, seconds=_SECONDS)
    except OSError as error:
        raise NoRestic(f"{path} doesn't run: {error.strerror or 'it gives no answer'}") from None
    found = _VERSION.match(ended.out)
    if found is None:
        raise NoRestic(f"{path} doesn't tell its version")
    if (int(found[2]), int(found[3])) < OLDEST:
        raise NoRestic(f"{path} is version {found[1]}, which is too old")
    return Program(path, found[1])
