"""`volstore plugin lvm`: runs volstore's own CSI plugin, which keeps volumes in an LVM volume group."""

import os
import socket
from pathlib import Path
lazy import asyncio

import click

from volstore.hosts.plugins.lvm import NAME
from volstore.hosts.plugins.lvm.paths import plugin_id_of, socket_of
from volstore.terminal.arguments import SingleDash
from volstore.terminal.output import Failed, echo
from volstore.terminal.setup_options import FormerPlugin, SetupOptions
lazy from volstore.hosts.csi.serving import Refusal
lazy from volstore.hosts.plugins.lvm.controller import SHARED_KEY
lazy from volstore.hosts.plugins.lvm.group import checked_name
lazy from volstore.hosts.plugins.lvm.plugin import run
lazy from volstore.hosts.plugins.lvm.repair import accept_loss, repair
lazy from volstore.hosts.plugins.lvm.storage import Storage, in_words

_RUN = Path("/run/volstore")


def _again(former: FormerPlugin) -> list[str]:

    if former.provider != NAME or plugin_id_of(group := former.id.removeprefix("lvm-")) != former.id:
        return []
    return ["--lvm", group, *(["--shared"] if SHARED_KEY in former.segments else [])]


SETUP = SetupOptions(
    again=_again,
    options=[
        click.Option(
            ["--lvm", "group_names"],
            metavar="VG",
            multiple=True,
            help="Store volumes in this LVM volume group. The plugin and its class are called lvm-VG.",
        ),
        click.Option(["--shared"], is_flag=True, help="Several hosts see the group of --lvm, so its volumes can move."),
    ],
    help="With --lvm, sizes are enforced, and the node gives the cluster a class in the same way. A group of one host "
    "gets a thin pool of 90% of its free space, with snapshots and clones. A group with --shared has neither.",
    examples=["volstore setup node --join - --lvm san --shared"],
)


@click.command("lvm", cls=SingleDash, examples=["volstore plugin lvm vg0", "volstore plugin lvm san --shared"])
@click.argument("group_name", metavar="VG")
@click.option("--shared", is_flag=True, help="Several hosts see the group, so its volumes can move between them.")
@click.option(
    "--socket",
    "socket_path",
    type=click.Path(path_type=Path),
    show_default=str(socket_of("VG", _RUN)),
    help="The socket that it listens on.",
)
@click.option(
    "--node-socket",
    type=click.Path(path_type=Path),
    default=_RUN / "node.sock",
    show_default=True,
    help="The socket of this host's node agent, which gives the turn to change a shared group.",
)
def verb(group_name: str, shared: bool, socket_path: Path | None, node_socket: Path) -> None:
    """Run a CSI plugin whose volumes are logical volumes of the LVM volume group VG.

    `volstore setup node --lvm VG` runs this as a service. Volumes have ext4 or xfs, or are block devices. They have
    enforced sizes, and grow while they are in use. The plugin touches only logical volumes that it has made.

    In a group of one host, the plugin makes a thin pool of 90% of the free space, with snapshots and clones. In a
    shared group it makes plain volumes, and changes the group only while the servers give this host the turn.
    """
    path = socket_path or socket_of(checked_name(group_name), _RUN)
    if os.geteuid() != 0:
        raise Failed("Error: LVM and mounting need root: run this as root")
    locks = node_socket.parent / "locks" / plugin_id_of(checked_name(group_name))
    storage = Storage(group_name, shared=shared, locks=locks, node_socket=node_socket)
    serving = f"Serving volume group {group_name} at {path}"
    try:
        for directory in (node_socket.parent, path.parent):
            directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        asyncio.run(run(storage, socket.gethostname(), path, ready=lambda: echo(serving)))
    except OSError as error:
        raise Failed(f"Error: {error.filename or path}: {error.strerror or error}") from None


@click.command(
    "repair-pool",
    cls=SingleDash,
    examples=[
        "volstore plugin repair-pool vg0",
        "volstore plugin repair-pool vg0 --accept-loss volstore_volume_db1_5f0c2a9e41d7",
    ],
)
@click.argument("group_name", metavar="VG")
@click.option(
    "--accept-loss",
    "accepted",
    metavar="NAME",
    multiple=True,
    help="Repair nothing, but let this logical volume be used although a repair may have lost some of its blocks. "
    "Health prints the names. May be repeated.",
)
def repair_pool(group_name: str, accepted: tuple[str, ...]) -> None:
    """Repair the damaged thin pool in this host's volume group VG, and check whether blocks are lost.

    Run this as root on the pool's host when health asks for it. It serves the pools of --lvm and of --replicated. If it
    is interrupted, the pool stays stopped until you repeat it.

    A replicated copy that may have lost blocks is refilled from its other copy. Any other such volume or snapshot can't
    be used until you accept its loss.
    """

    checked_name(group_name)
    if os.geteuid() != 0:
        raise Failed("Error: LVM needs root: run this as root")
    try:
        echo(asyncio.run(accept_loss(group_name, accepted, _RUN) if accepted else repair(group_name, _RUN)))
    except (Refusal, OSError) as error:
        raise Failed(f"Error: {in_words(error)}") from None
