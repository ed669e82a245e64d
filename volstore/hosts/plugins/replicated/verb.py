"""`volstore plugin replicated`: runs volstore's own CSI plugin for volumes with two copies."""

import os
import socket
import sys
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path
lazy import asyncio

import click

from volstore.common.host_paths import DEFAULT_SOCKET
from volstore.hosts.plugins.replicated import NAME
from volstore.hosts.plugins.replicated.paths import socket_in
from volstore.protocol.plugin_properties import attribute_prefix
from volstore.terminal.arguments import SingleDash
from volstore.terminal.output import Failed, echo
from volstore.terminal.setup_options import FormerPlugin, SetupOptions
lazy from volstore.hosts.csi.serving import serve
lazy from volstore.hosts.plugins.replicated.plugin import answers
lazy from volstore.hosts.plugins.replicated.settings import load
lazy from volstore.protocol.replicas import RESETS


def _again(former: FormerPlugin) -> list[str]:
    if former.provider != NAME:
        return []
    options = ["--replicated", former.storage]
    with suppress(ValueError):  # The node has reported no address.
        address = str(ip_address(former.attributes.get(f"{attribute_prefix(former.id)}replicates_on", "")))
        # A fresh host may have another address, so only an address that was chosen is repeated.
        if not any(_are_neighbours(address, server) for server in former.servers):
            options += ["--replicate-on", address]
    return options + (["--reset-on-failure"] if former.attributes.get(RESETS) == "true" else [])


def _are_neighbours(address: str, server: str) -> bool:
    """By default a host replicates on the address from which it reaches the servers, which lies in their network."""
    try:
        return ip_address(server) in ip_network((address, 64 if ":" in address else 24), strict=False)
    except ValueError:  # The server is known by a DNS name.
        return False


SETUP = SetupOptions(
    again=_again,
    options=[
        click.Option(
            ["--replicated"],
            metavar="STORAGE",
            help="Store copies of replicated volumes in this LVM volume group, or in a new file of this size, such as "
            "50GiB. The plugin and its class are called replicated.",
        ),
        click.Option(
            ["--replicate-on"],
            metavar="ADDRESS",
            help="The IP address to which the other hosts send the copies' encrypted traffic. Give it alone to change "
            "the address. [the address from which this host reaches the servers]",
        ),
        click.Option(
            ["--reset-on-failure"],
            is_flag=True,
            help="Reset this whole host when its root disk fails, or when the disk of its copies hangs, so that its "
            "replicated volumes fail over. On a host that has replicated storage, you can give it alone.",
        ),
    ],
    help="With --replicated on two or more hosts, each volume has copies on two of them, and fails over without a "
    "fence device. Repeat the command with a larger size to enlarge the file.",
    examples=[
        "volstore setup node --join - --replicated vg0",
        "volstore setup node --join - --replicated 50GiB --reset-on-failure",
    ],
    also_reads=("group_names", "token"),
)


@click.command("replicated", cls=SingleDash, examples=["volstore plugin replicated /etc/volstore/replicated.toml"])
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option(
    "--node-socket",
    type=click.Path(path_type=Path),
    default=DEFAULT_SOCKET,
    show_default=True,
    help=f"The socket of this host's node agent. The plugin listens on {socket_in(Path())} in the same directory.",
)
def verb(file: Path, node_socket: Path) -> None:
    """Run a CSI plugin whose volumes have two copies, on the own disks of two hosts.

    `volstore setup node --replicated STORAGE` prepares the storage, describes it in FILE, and runs this as a service.
    Volumes have ext4 or xfs, or are block devices. They grow while they are in use, and have no snapshots or clones.
    """
    if os.geteuid() != 0:
        raise Failed("Error: LVM and mounting need root: run this as root")
    settings, path = load(file), socket_in(node_socket.parent)
    calls = answers(settings, socket.gethostname(), node_socket)
    try:
        path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        asyncio.run(serve(calls, path, ready=lambda: echo(f"Serving {settings.name} at {path}")))
    except OSError as error:
        raise Failed(f"Error: {error.filename or path}: {error.strerror or error}") from None


@click.command("reset-on-failure", cls=SingleDash, examples=["volstore plugin reset-on-failure"])
def reset_on_failure() -> None:
    """Watch this host's disks, and reset the host when one fails. Only volstore-reset.service may run this."""
    # Replace this process, because the watcher locks all that it has loaded into memory, and needs no command line.
    os.execv(sys.executable, [sys.executable, "-I", "-m", "volstore.hosts.plugins.replicated.reset"])
