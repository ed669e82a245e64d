"""`volstore plugin dir`: runs volstore's own CSI plugin, which keeps each volume in a folder."""

import os
import socket
from pathlib import Path
lazy import asyncio

import click

from volstore.hosts.plugins.dir import NAME
from volstore.terminal.arguments import SingleDash
from volstore.terminal.output import Failed, complain, echo
from volstore.terminal.setup_options import FormerPlugin, SetupOptions
lazy from volstore.common.text_files import Unreadable, parse_toml, read_text
lazy from volstore.hosts.csi.serving import Refusal, serve
lazy from volstore.hosts.plugins.dir import identity, local_folder
lazy from volstore.hosts.plugins.dir.nfs import parse_export
lazy from volstore.hosts.plugins.dir.plugin import DirPlugin
lazy from volstore.hosts.plugins.dir.shared_folder import SharedFolder

_KEYS = {"directory": str, "socket": str, "node_id": str, "shared": bool, "folder_id": str, "nfs": str}


def _again(former: FormerPlugin) -> list[str]:
    if former.provider != NAME:
        return []
    if f"{NAME}/folder" not in former.segments:
        return ["--plugin", "dir"] if former.id == "dir" else []
    is_export = ":/" in former.storage and not former.storage.startswith("/")
    is_export = is_export or (former.id == "nfs" and not former.storage.startswith("/"))
    option, usual_id = ("--nfs", "nfs") if is_export else ("--shared-dir", "shared")
    return [option, former.storage if former.id == usual_id else f"{former.id}={former.storage}"]


SETUP = SetupOptions(
    again=_again,
    options=[
        click.Option(
            ["--nfs", "exports"],
            metavar="[ID=]HOST:/PATH",
            multiple=True,
            help="Store volumes in this NFS export. The plugin and its class are called ID. [ID: nfs]",
        ),
        click.Option(
            ["--shared-dir", "directories"],
            metavar="[ID=]PATH",
            multiple=True,
            help="Store volumes in this folder, which you mount on every node (CephFS, GlusterFS). [ID: shared]",
        ),
    ],
    help="With --nfs or --shared-dir, the sizes of volumes aren't enforced, and a snapshot is a copy of all files, "
    "which is not for a running database. The join token lets the first such node give the cluster a class for that "
    "storage.",
    examples=[
        "volstore setup node --join - --nfs nas:/export/volumes",
        "volstore setup node --join - --shared-dir ceph=/mnt/cephfs/volumes",
        "volstore setup node --plugin dir",
    ],
    by_name=True,
)


def read_settings(path: Path) -> dict[str, object]:
    """Read and check the settings file of --config. Raises Failed."""
    try:
        settings = parse_toml(read_text(path), path)
    except Unreadable as error:
        raise Failed(f"Error: {error}") from None
    for key, value in settings.items():
        if key not in _KEYS:
            raise Failed(f"Error: {path}: there is no setting {key!r}; there are {', '.join(_KEYS)}")
        if not isinstance(value, _KEYS[key]):
            raise Failed(
                f"Error: {path}: {key} must be {'true or false' if _KEYS[key] is bool else 'a text in quotes'}"
            )
    return dict(settings)


def _use_settings(context: click.Context, parameter: click.Parameter, path: Path | None) -> None:
    if path is not None:
        context.default_map = {
            "socket_path" if key == "socket" else key: value for key, value in read_settings(path).items()
        }


@click.command(
    "dir",
    cls=SingleDash,
    examples=[
        "volstore plugin dir /srv/volumes --socket=/run/dir/csi.sock --node-id=host-1",
        "volstore plugin dir /mnt/cephfs/volumes --shared",
    ],
)
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--socket",
    "socket_path",
    type=click.Path(path_type=Path),
    default=Path("/run/volstore/plugins/dir/csi.sock"),
    show_default=True,
    help="The socket that it listens on.",
)
@click.option("--node-id", help="Its name for this host. [the name in DIRECTORY/.node-id; at first, the host's name]")
@click.option("--shared", is_flag=True, help="All hosts see the same DIRECTORY (a network file system).")
@click.option(
    "--folder-id", metavar="ID", default="", help="With --shared: work only while .volstore/id has this text."
)
@click.option("--nfs", metavar="HOST:/PATH", default="", help="With --shared: mount this export at DIRECTORY.")
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    is_eager=True,
    expose_value=False,
    callback=_use_settings,
    help=f"A TOML file with defaults for {', '.join(_KEYS)}.",
)
def verb(directory: Path, socket_path: Path, node_id: str | None, shared: bool, folder_id: str, nfs: str) -> None:
    """Run a CSI plugin whose volumes are in DIRECTORY.

    Each directory in it is a volume with a file system, which the plugin bind mounts. Each NAME.img is a block device,
    which it attaches as a loop device. The name is the volume's external ID. Mounting needs root. It also creates,
    grows, copies and deletes volumes, and takes snapshots. It closes DIRECTORY to other users.

    A snapshot or clone copies one file after the other, so it is not for a running database: stop the database first,
    put it on LVM, or use `volstore volume backup`. A copy during which files change is marked as inconsistent.
    A copy that would take the storage's last 5%, or its last 10 GiB if that is less, is refused.

    Mount flags are those of a bind mount, such as ro, noexec, nosuid, nodev and noatime; others are ignored with a
    warning. `volstore setup node` starts this plugin for --plugin dir, --nfs and --shared-dir.
    """
    if (folder_id or nfs) and not shared:
        raise click.UsageError("--folder-id and --nfs need --shared")
    try:
        export = nfs and parse_export(nfs)
    except ValueError as error:
        raise click.UsageError(f"--nfs: {error}") from None
    if os.geteuid() != 0:
        complain("Warning: without root it answers questions about itself, but mounts nothing")
    try:
        if shared:
            folder = SharedFolder(directory, id=folder_id, export=export)
            plugin = DirPlugin(directory, node_id or socket.gethostname(), shared=folder)
        else:
            state = os.environ.get("STATE_DIRECTORY", "").partition(":")[0]  # systemd sets this variable.
            local_folder.prepare(directory, Path(state) if state else None)
            plugin = DirPlugin(directory, node_id or identity.node_id(directory))
        socket_path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        asyncio.run(_serve(plugin, directory, socket_path))
    except OSError as error:
        raise Failed(f"Error: {error.filename or socket_path}: {error.strerror or error}") from None
    if plugin.shared is not None:
        plugin.shared.unmount()


async def _serve(plugin: DirPlugin, directory: Path, socket_path: Path) -> None:
    try:
        await plugin.probe({})
    except Refusal as refusal:
        complain(f"Warning: the plugin is unhealthy until its folder is there: {refusal.text}")
    await serve(plugin.answers(), socket_path, ready=lambda: echo(f"Serving {directory} at {socket_path}"))
