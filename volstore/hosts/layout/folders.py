"""Makes the folders that a service's containers bind from its volumes, before each start.

Docker would make a missing folder for root, so that an image with a USER couldn't write, and podman would refuse to
start. A volume's content is under its containers' control, so nothing here follows a link in it. Child processes do
the work, because the storage may hang.
"""

import contextlib
import os
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath

from volstore.hosts.layout import rules
from volstore.hosts.layout.gathering import Review, engine_of
from volstore.hosts.run.containers.engines import Engines
from volstore.hosts.run.service import Service
from volstore.linux.process.workload import Children
from volstore.terminal.output import complain

_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


async def prepare(service: Service, engines: Engines, children: Children, directories: Mapping[str, str]) -> None:
    """Make each missing folder, and give it to the container's user. An empty folder of root's counts as missing."""
    if not engine_of(service):
        return
    review = Review(service, engines.run)
    try:
        layout = await review.read()
        seats = [(part, one, rules.seat_of(layout, one)) for part in layout.parts for one in part.mounts]
        binds = [
            (part, one, directories[seat[0]], seat[1]) for part, one, seat in seats if seat and seat[0] in directories
        ]
        for part, mount, top, folder in sorted(binds, key=lambda bind: bind[3]):
            is_file = bool(folder.name) and rules.is_file_name(folder) and rules.is_file_name(mount.target)
            others = {other.parts[len(folder.parts)] for *_, other in binds if folder in other.parents}
            if (is_file and mount.is_read_only) or await children.call(_is_in_use, top, folder, others):
                continue
            owner = (-1, -1) if mount.is_read_only else await review.owner_of(part)
            if code := await children.call(_make, top, folder, owner, is_file):
                complain(f"Warning: {top / folder} can't be made for the container's user: {os.strerror(code)}")
    except OSError as error:  # The command will say what is wrong with the engine.
        complain(f"Warning: the folders of the service's containers can't be prepared: {error}")


def _is_in_use(top: str, folder: PurePosixPath, others: Collection[str]) -> bool:
    """Return whether a folder has an owner other than root, or has entries apart from the `others`."""
    try:
        directory = os.open(top, _FLAGS)
        for name in folder.parts:
            directory = os.open(name, _FLAGS, dir_fd=directory)
        return bool(os.fstat(directory).st_uid or set(os.listdir(directory)) - {"lost+found", *others})  # noqa: PTH208
    except OSError as error:
        return not isinstance(error, FileNotFoundError)


def _make(top: str, folder: PurePosixPath, owner: tuple[int, int], is_file: bool) -> int:
    """Returns the errno of a failure, or 0."""
    try:
        made = os.open(top, _FLAGS)
        for number, name in enumerate(folder.parts, 1):
            if is_file and number == len(folder.parts):
                made = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=made)
            else:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(name, 0o755, dir_fd=made)
                made = os.open(name, _FLAGS, dir_fd=made)
        os.fchown(made, *owner)
    except OSError as error:
        return error.errno or 1
    return 0
