"""`mount.volstore` and `umount.volstore`: the helpers that mount(8) and umount(8) call for the type `volstore`.

The node agent mounts the volume at its own target, and the helper has mount(8) bind that. Only a bind that mount(8) has
recorded makes umount(8) call its helper, and keeps systemd's ordering after the network.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn

import click

from volstore.cli.attachments.mount import NoAgent, ask, first_use, socket_option
from volstore.cli.common.arguments import Duration, SingleDash
from volstore.cli.common.output import Failed, complain
from volstore.common.volume_options import OF_ONE_VOLUME, first_use_fields
from volstore.linux import mount_points, mountinfo, syscalls

FAILURE = 32
"""The exit code of a failed mount or unmount, as in mount(8)."""
WAIT_SECONDS = 80.0
"""Less than systemd's 90, so that the reason shows instead of a time-out."""
AGENT_SECONDS = 10.0
"""The time for a node agent that is restarting."""
_ASK_SECONDS = 0.25
_QUIET_SECONDS = 1.0
_PREFIX = "volstore:"
_OWN = ("class", "size", "namespace", "access-mode", "wait", "socket", *OF_ONE_VOLUME)
_FLAGS = frozenset({"ro", "nosuid", "nodev", "noexec", "nosymfollow", "noatime", "nodiratime", "strictatime"})
_FOR_OTHERS = frozenset(
    {"defaults", "rw", "auto", "noauto", "nofail", "_netdev", "nouser", "comment"}
    | {"suid", "dev", "exec", "async", "atime", "diratime", "relatime"}
)
"""Options for mount(8) and systemd, and those that only name a default."""


@dataclass(frozen=True, slots=True)
class Options:
    own: dict[str, str]
    flags: frozenset[str]


def read_options(text: str, *, sloppy: bool) -> Options:
    """Raises Failed for an unknown one, unless `sloppy`."""
    own, flags = {}, set()
    for option in filter(None, text.split(",")):
        name, _, value = option.partition("=")
        if name in _OWN:
            if not value:
                raise Failed(f"the option {name} needs a value: {name}=...")
            own[name] = value
        elif option in _FLAGS:
            flags.add(option)
        elif option == "rw":
            flags.discard("ro")
        elif option == "remount":
            raise Failed("a volume can't be remounted: unmount it, and mount it again")
        elif option in ("user", "users") and not sloppy:
            raise Failed(f"the option {option} can't work, as only root can mount a volume: try x-systemd.automount")
        elif name not in _FOR_OTHERS and not name.lower().startswith("x-") and not sloppy:
            raise Failed(
                f"unknown option {name}: volstore takes {', '.join([*(f'{one}=' for one in _OWN), *sorted(_FLAGS)])}. "
                "Options of the file system belong in the volume's mount flags"
            )
    return Options(own, frozenset(flags))


def _request(source: str, path: str, options: Options) -> dict[str, Any]:
    """Raises ClickException."""
    volume, own = source.removeprefix(_PREFIX), options.own
    if volume.startswith("/"):
        raise Failed(f"{source} is a file: for a volume of that name, write {_PREFIX}{Path(source).name}")
    if not volume:
        raise Failed("the volume's name is missing")
    if not Path(path).is_dir():
        raise Failed(f"the mount point {path} is no directory, or doesn't exist")
    try:
        fields = first_use_fields(own)
    except ValueError as error:
        raise Failed(str(error)) from None
    if fields and not (own.get("class") or fields.keys() & {"Snapshot", "Clone"}):
        raise Failed("owner, group and mode are for a volume that is created from a class: add class=NAME")
    return {
        "Options": fields,
        "Do": "hold",
        "Kind": "fstab",
        "ID": path,
        "Volume": volume,
        "Namespace": own.get("namespace", ""),
        "Path": path,
        "ReadOnly": "ro" in options.flags,
        "AccessMode": own.get("access-mode", ""),
        "Wait": Duration().convert(own["wait"], None, None) if "wait" in own else WAIT_SECONDS,
        **first_use(own.get("class", ""), own.get("size", "")),
    }


def _hold(socket_path: Path, request: dict[str, Any]) -> str:
    """Returns the volume's directory. Raises Failed."""
    began, patience = time.monotonic(), min(AGENT_SECONDS, request["Wait"])
    heard, said = began, False
    while True:
        try:
            left = max(0, began + request["Wait"] - time.monotonic())
            for line in ask(socket_path, request | {"Wait": left}, tells=True):
                if "Done" in line:
                    return str(line["Done"])
                if line["Kind"] == "waits":
                    complain(f"waits: {line['Text']}")
        except NoAgent as error:
            heard = time.monotonic() if error.broke_off else heard
            if time.monotonic() >= min(heard + patience, began + request["Wait"]):
                raise
            if not said and time.monotonic() >= heard + _QUIET_SECONDS:
                said = True
                complain(f"waits: no node agent answers at {socket_path}")
        time.sleep(_ASK_SECONDS)


def _bind(directory: str, path: str, flags: frozenset[str], *, unrecorded: bool) -> None:
    """Raises Failed and OSError."""
    options = ["--no-mtab"] * unrecorded + ["--internal-only", "--bind", "--options", "helper=volstore,_netdev"]
    if subprocess.run(["mount", *options, "--", directory, path], check=False).returncode:
        raise Failed(f"the volume can't be bound at {path}")
    syscalls.make_private(path)  # mounts inside must not appear at the driver's target and keep it busy
    # mount(8) would set these alone, and drop those that the volume's own mount has.
    if flags and (mounts := mountinfo.read().at(path)):
        overridden = (
            {"relatime"} if "noatime" in flags else {"relatime", "noatime"} if "strictatime" in flags else set()
        )
        syscalls.set_options(path, (mounts[-1].options | flags) - overridden)


def _unbind(path: str, *options: str) -> int:
    return subprocess.run(["umount", "--internal-only", *options, "--", path], check=False).returncode


def _is_mounted(path: str) -> bool:
    return any(mount.fs_type != mount_points.AUTOMOUNT for mount in mountinfo.read().at(path))


def _seal(path: str) -> None:
    """A file system without the flag still gets its volume."""
    from volstore.node.host.user_path import seal_here  # Imported here, as other commands need nothing of the agent.

    if why := seal_here(path):
        complain(f"{path} stays writable while its volume is absent: it can't be made immutable: {why}")


def _seal_if_configured(path: str) -> None:
    if path in mount_points.configured():
        _seal(path)


def _stopped(number: int, frame: object) -> NoReturn:
    raise Failed(f"stopped by {signal.Signals(number).name}: nothing is mounted")


def _mount(socket_path: Path, request: dict[str, Any], flags: frozenset[str], *, unrecorded: bool) -> None:
    """A hold without a bind ends with this process. Raises Failed and OSError."""
    path = request["Path"]
    _seal_if_configured(path)
    directory = _hold(socket_path, request)
    if _is_mounted(path):  # The node agent refuses a path that shows anything else.
        return
    try:
        _bind(directory, path, flags, unrecorded=unrecorded)
        _hold(socket_path, request)  # it checks that the path shows the volume, which may have left meanwhile
    except BaseException:
        if _is_mounted(path):
            _unbind(path, *["--no-mtab"] * unrecorded)
        raise


@click.command(
    "mount-helper",
    cls=SingleDash,
    short_help="What mount(8) runs for the type volstore.",
    examples=["volstore node mount-helper db1 /srv/db -o class=fast"],
)
@click.argument("source", metavar="VOLUME")
@click.argument("path")
@click.option("-o", "--options", multiple=True, metavar="OPTIONS", help="Those of a line in fstab.")
@click.option("-s", "--sloppy", is_flag=True, help="Ignore unknown options.")
@click.option("-f", "--fake", is_flag=True, help="Only check the arguments.")
@click.option("-n", "--no-mtab", "unrecorded", is_flag=True, help="As in mount(8).")
@click.option("-v", "--verbose", is_flag=True, expose_value=False, help="Has no effect.")
@socket_option
def mount_helper(
    source: str, path: str, options: tuple[str, ...], sloppy: bool, fake: bool, unrecorded: bool, socket_path: Path
) -> int:
    """Mount VOLUME at PATH until it is unmounted there, or the host boots. This is /sbin/mount.volstore: use
    `mount -t volstore`, fstab or a mount unit. Exit code 0 mounted, 32 refused.
    """
    before = signal.signal(signal.SIGTERM, _stopped)
    try:
        read = read_options(",".join(options), sloppy=sloppy)
        request = _request(source, os.path.realpath(path), read)
        if not fake:
            _mount(Path(read.own.get("socket", socket_path)), request, read.flags, unrecorded=unrecorded)
    except (click.ClickException, OSError) as error:
        complain(f"mount.volstore: {str(error).removeprefix('Error: ')}")
        return FAILURE
    finally:
        signal.signal(signal.SIGTERM, before)
    return 0


@click.command(
    "umount-helper",
    cls=SingleDash,
    short_help="What umount(8) runs for such a mount.",
    examples=["volstore node umount-helper /srv/db"],
)
@click.argument("path")
@click.option("-l", "--lazy", is_flag=True, help="As in umount(8). The volume stays until its files are closed.")
@click.option("-f", "--force", is_flag=True, help="As in umount(8).")
@click.option("-n", "--no-mtab", "unrecorded", is_flag=True, help="As in umount(8).")
@click.option("-r", "--read-only", is_flag=True, expose_value=False, help="Has no effect.")
@click.option("-v", "--verbose", is_flag=True, expose_value=False, help="Has no effect.")
@click.option("-t", "--types", metavar="TYPE", expose_value=False, help="Has no effect.")
@socket_option
def umount_helper(path: str, lazy: bool, force: bool, unrecorded: bool, socket_path: Path) -> int:
    """Unmount PATH, and end its hold. This is /sbin/umount.volstore: use `umount`. It needs neither the node agent nor
    a server. Exit code 0 unmounted, 32 refused.
    """
    path = os.path.abspath(path)  # noqa: PTH100  # umount(8) has resolved it, and the file system may be dead
    _seal_if_configured(path)
    if _unbind(path, *["--lazy"] * lazy, *["--force"] * force, *["--no-mtab"] * unrecorded):
        return FAILURE
    try:
        list(ask(socket_path, {"Do": "end-hold", "Kind": "fstab", "ID": path, "Path": path, "Wait": AGENT_SECONDS}))
    except Failed as error:
        complain(f"umount.volstore: {path} is unmounted, and its hold ends later: {str(error).removeprefix('Error: ')}")
    return 0


@click.command(
    "seal", cls=SingleDash, short_help="Make the mount points in fstab immutable.", examples=["volstore node seal"]
)
def seal() -> None:
    """Make the mount points of volstore's fstab lines and mount units immutable, so that nothing is written there while
    their volumes are absent. The unit volstore-seal.service runs this early in each boot.
    """
    for path in sorted(mount_points.configured()):
        if Path(path).is_dir() and not _is_mounted(path):
            _seal(path)
