"""The name by which the plugin calls a host whose own disk has the volumes.

Each volume's topology has that name, and the servers send a volume's calls and mounts only to the host that reports it.
The host's name won't do, because two hosts may have the same name, and a host may be renamed. So the folder itself
keeps the name.
"""

import socket
from pathlib import Path

from volstore.hosts.plugins.dir import files

FILE = ".node-id"


def give(folder: Path, node_id: str) -> None:
    """Name the host of a new folder. A folder with content keeps the name that its volumes have. Raises OSError."""
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not {path.name for path in folder.iterdir()} - {"lost+found"}:
        files.write(folder / FILE, f"{node_id}\n".encode())


def node_id(folder: Path) -> str:
    """The name that the folder keeps. A folder without a name gets the host's present name. Raises OSError."""
    file = folder / FILE
    if not files.found_at(file):
        files.write(file, f"{socket.gethostname()}\n".encode())
    return file.read_text(errors="replace").strip()
