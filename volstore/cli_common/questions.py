"""Decides whether a command may ask for confirmation.

A script that somebody starts from a terminal hands that terminal on to its commands. A command that empties the bin,
restores the registry or fences a host asks there too (`has_terminal`), so that the user of a runbook can say no. The
other commands ask only if they were typed (`is_typed_by_hand`), because existing scripts call them without --yes.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NamedTuple

_RUN_AS_ANOTHER_USER = ("sudo", "doas")


class _Process(NamedTuple):
    id: int
    name: str
    parent: int
    group: int


def _process(id: int) -> _Process:
    """Read a process's name, parent and process group from /proc. Raises OSError if it can't be seen."""
    head, _, tail = Path(f"/proc/{id}/stat").read_text(errors="replace").rpartition(")")
    _, parent, group, *_ = tail.split()
    return _Process(id, head.partition("(")[2], int(parent), int(group))


def has_terminal() -> bool:
    """Whether a question would be seen, and could be answered."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def is_typed_by_hand() -> bool:
    """Whether a person has typed this command at a terminal, and so can answer a question."""
    return has_terminal() and not _is_part_of_a_script()


def _is_part_of_a_script() -> bool:
    """Tell whether a script has started this command.

    An interactive shell gives each command line a process group of its own, while a script's commands stay in the
    script's group. `sudo` counts as a part of the command that it runs.
    """
    try:
        command = _process(os.getpid())
        while (parent := _process(command.parent)).name in _RUN_AS_ANOTHER_USER:
            command = parent
    except OSError:  # The parent is hidden, or lies outside this container.
        return os.getpgrp() != os.getpid()
    if command.group != parent.group:
        return False
    # A program that has opened a terminal just for this command is prepared to answer on it.
    try:
        return command.id != os.getpid() or Path(f"/proc/{parent.id}/fd/0").samefile("/proc/self/fd/0")
    except OSError:
        return True
