"""Understands the command lines of Compose: the service's own, and those that its owner types beside it."""

import contextlib
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.linux.process import proc_stat, processes

_TAKE_A_VALUE = frozenset(
    (
        *("-f", "--file", "-p", "--project-name", "--project-directory", "--env-file", "--profile", "--ansi"),
        *("--parallel", "--progress", "-t", "--timeout", "--attach", "--no-attach", "--exit-code-from", "--pull"),
        *("--scale", "--wait-timeout", "--log-level"),
    )
)
_CHANGING = ("up", "start", "restart", "stop", "down", "create", "rm", "pull", "build")


class ComposeCommand(NamedTuple):
    """`prefix` is the program with the options that choose the project. `verb` is a word such as "up", and `parts` are
    the services of the Compose file that follow it."""

    prefix: tuple[str, ...]
    verb: str
    parts: tuple[str, ...]


def parse(words: Sequence[str]) -> ComposeCommand | None:
    """Take a command line apart, or return None if it doesn't run Compose."""
    program = Path(words[0]).name if words else ""
    if program in ("docker", "podman", "docker-compose") and "compose" in words[1:2]:
        first = 2
    elif program in ("docker-compose", "podman-compose"):
        first = 1
    else:
        return None
    plain = [at for at in range(first, len(words)) if words[at][:1] != "-" and words[at - 1] not in _TAKE_A_VALUE]
    if not plain:
        return None
    return ComposeCommand(tuple(words[: plain[0]]), words[plain[0]], tuple(words[at] for at in plain[1:]))


def parts_in(words: Sequence[str]) -> tuple[str, ...]:
    """Return the Compose services to which a command line limits itself, also in a script for `sh -c`."""
    lines = (line.strip().removeprefix("exec ").split() for word in words for line in re.split(r"\d?>|[;&|\n]", word))
    ups = [command.parts for command in map(parse, (words, *lines)) if command and command.verb in ("up", "start")]
    return tuple(part for parts in ups for part in parts) if all(ups) else ()


def time_option(words: Sequence[str]) -> list[str]:
    """Return the option of `up` that says how long containers may take to stop, if it is given."""
    return [f"--timeout={seconds}" for seconds in re.findall(r" (?:-t|--timeout)[ =]?(\d+)", " ".join(words))]


def with_new_containers(words: Sequence[str]) -> Sequence[str]:
    """Return a command that replaces the project's containers, if it is Compose's `up`."""
    if (command := parse(words)) is None or command.verb != "up":
        return words
    rest = (word for word in words[len(command.prefix) + 1 :] if word != "--no-recreate")
    return [*command.prefix, "up", "--force-recreate", *rest]


def is_at_work(name: str, directory: str, since: int) -> bool:
    """Return whether a Compose command is changing the project that has this name and directory. Only commands count
    that have begun after `since` (clock ticks since the boot), and that this process hasn't started."""
    for process in processes.every():
        with contextlib.suppress(OSError):  # The process has ended, or is another user's.
            # Reading the command line of a process that waits for dead storage could hang, so its name comes first.
            if not (process / "comm").read_bytes().endswith(b"-compose\n"):
                continue
            words = os.fsdecode((process / "cmdline").read_bytes()).split("\0")[:-1]
            command, life = parse(words) or parse(words[1:]), proc_stat.life_of(int(process.name))
            if command is None or command.verb not in _CHANGING or life is None or life.started < since:
                continue
            here = (process / "cwd").readlink()
            values = [word.rpartition("=")[2] for word in command.prefix[1:]]
            places = (here, *(Path(os.path.normpath(here / value)) for value in values))
            is_meant = name in values or any(place.is_relative_to(directory) for place in places)
            if is_meant and not _is_descendant(process):
                return True
    return False


def _is_descendant(process: Path) -> bool:
    while (parent := proc_stat.parent_of(process)) and parent != os.getpid():
        process = Path("/proc", str(parent))
    return bool(parent)
