"""Asks for confirmation.

A missing terminal is no consent. So a command that drops a safeguard, or destroys more than it names, calls `confirm`,
and a script must give it --yes. A command that destroys only what it names asks merely to catch a person's slip, and so
calls `confirm_if_typed`.
"""

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import click

from volstore.common.text import printable
from volstore.terminal.output import Failed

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


yes_option = click.option("-y", "--yes", is_flag=True, help="Agree without a question, as a script must.")
if_typed_option = click.option("-y", "--yes", is_flag=True, help="Don't ask. A script is never asked.")


def confirm(question: str, *, yes: bool) -> None:
    """Raise Failed unless the user has given --yes, or answers yes on a terminal."""
    if yes:
        return
    question = "\n".join(map(printable, question.splitlines()))
    if not has_terminal():
        raise Failed(f"{question}\nError: there is no terminal on which to ask, so nothing was changed: give --yes")
    with suppress(click.Abort):  # The end of the input counts as "no".
        if click.confirm(question, err=True):  # noqa: TID251
            return
    raise Failed("Nothing was changed")


def confirm_if_typed(question: Callable[[], str], *, yes: bool) -> None:
    """As `confirm`, but a script isn't asked. `question` is called only for a person, and "" asks nothing."""
    if not yes and is_typed_by_hand() and (text := question()):
        confirm(text, yes=False)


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
