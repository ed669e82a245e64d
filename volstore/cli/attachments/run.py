"""`volstore run`: runs a command on a volume when it is this host's turn."""

from __future__ import annotations

import os
import shutil
import signal
from pathlib import Path

import click

from volstore.cli.attachments.mount import first_use, namespace_option, socket_option
from volstore.cli.common.arguments import Duration, SingleDash
from volstore.cli.common.output import Failed, complain
from volstore.linux import mountinfo

_CLEAN_SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)
"""systemd takes a death by one of these for success, but not the exit code that a shell would make of it."""


def _signal(ctx: click.Context, parameter: click.Parameter, name: str) -> signal.Signals:
    try:
        return signal.Signals[f"SIG{name.upper().removeprefix('SIG')}"]
    except KeyError:
        raise click.BadParameter(f"{name} is no signal's name, such as TERM or INT") from None


def _has_own_files(path: str) -> bool:
    """A mount there may be that of an earlier run, which the node agent is about to remove."""
    try:
        return not mountinfo.read().at(path) and any(Path(path).iterdir())
    except OSError:  # it is missing, or the node agent will say what else is wrong with it
        return False


@click.command(
    "run",
    cls=SingleDash,
    short_help="Run a command on a volume, or wait as its standby.",
    examples=[
        "volstore run db1 /srv/db -- /usr/bin/mydb /srv/db",
        "volstore run --class fast --user mydb db1 /srv/db -- /usr/bin/mydb /srv/db",
    ],
)
@click.argument("volume")
@click.argument("path")
@click.argument("command", nargs=-1, required=True, metavar="-- COMMAND...")
@click.option(
    "--class", "volume_class", default="", metavar="CLASS", help="Create the volume from this class if it is missing."
)
@click.option("--size", default="", metavar="SIZE", help="Its size then, as 10GiB.  [default: the class's]")
@click.option("--user", default="", metavar="USER[:GROUP]", help="Run the command as this user.")
@click.option(
    "--stop-signal", default="TERM", show_default=True, callback=_signal, metavar="NAME", help="It stops the command."
)
@click.option(
    "--stop-timeout",
    type=Duration(),
    default="1m",
    show_default=True,
    metavar="DURATION",
    help="Kill the command so long after that signal.",
)
@namespace_option
@socket_option
def run(
    volume: str,
    path: str,
    command: tuple[str, ...],
    volume_class: str,
    size: str,
    user: str,
    stop_signal: signal.Signals,
    stop_timeout: float,
    namespace: str,
    socket_path: Path,
) -> int:
    """Wait for VOLUME in a queue of hosts, mount it at PATH, and run COMMAND. Start the same on several hosts.

    When COMMAND ends, all processes that it started are killed, the volume is released to the next host, and this exits
    with COMMAND's code. After a move, a drain or a fence it waits again instead. With PATH -, the volume is mounted
    only where the node agent has it. COMMAND finds the directory in $VOLSTORE_PATH.

    SIGTERM stops COMMAND by --stop-signal. INT, QUIT, HUP, USR1, USR2 and WINCH are passed on. Exit codes of its own: 0
    stopped as a standby, 1 the volume can't be used here, 126 COMMAND can't be run, 127 it isn't found.
    """
    import asyncio

    from volstore.cli.attachments.runner import NOT_FOUND, Runner, Service
    from volstore.linux.workload import account

    if not volume or not path or not command[0]:
        raise click.UsageError("VOLUME, PATH and COMMAND must not be empty")
    if user and os.geteuid() != 0:
        raise click.UsageError("--user needs root")
    try:
        service = Service(
            namespace=namespace,
            volume=volume,
            path="" if path == "-" else os.path.abspath(path),  # noqa: PTH100  # resolves no links, as in mount
            first_use=first_use(volume_class, size),
            command=command,
            user=account(user) if user else None,
            stop_signal=stop_signal,
            stop_seconds=stop_timeout,
        )
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    # A standby that could never start must say so now, not when its turn has come.
    on_volume = service.path and Path(command[0]).absolute().is_relative_to(service.path)
    if not on_volume and shutil.which(command[0]) is None:
        complain(f"Error: there is no program {command[0]}")
        return NOT_FOUND
    if service.path and _has_own_files(service.path):
        raise Failed(f"Error: {service.path} is not empty: a mount would hide what is in it")
    status = asyncio.run(Runner(socket_path, service).run())
    if -status in _CLEAN_SIGNALS:
        signal.signal(-status, signal.SIG_DFL)
        signal.raise_signal(-status)
    return status if status >= 0 else 128 - status
