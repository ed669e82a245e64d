"""The bind mounts by which the plugin publishes a directory or a loop device at the path that its caller names."""

import logging
import os
import tempfile
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.csi.targets import remove_target
from volstore.hosts.plugins.dir import files
from volstore.hosts.plugins.dir.capabilities import Capability
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo

log = logging.getLogger(__name__)


def publish(source: Path, target: Path, capability: Capability) -> None:
    """Does nothing if the target has this very mount already. Raises Refusal and OSError."""
    table = mountinfo.read()
    holder = next(found[-1] for above in (source, *source.parents) if (found := table.at(str(above))))
    options = capability.options(holder.options)
    if found := table.at(str(target)):
        if not target.samefile(source):
            raise Refusal("ALREADY_EXISTS", f"something else is mounted at {target}")
        if found[-1].options - {"rw"} != options:
            raise Refusal("ALREADY_EXISTS", f"{target} is mounted with {','.join(sorted(found[-1].options))}")
        return
    _make_point(target, block=capability.block)
    if options == holder.options - {"rw"}:
        syscalls.bind(str(source), str(target))
        return
    # Other mount namespaces get a mount with the options that it has at birth, and miss later changes. So the options
    # are set on a draft in a temporary directory, and the target is bound from that draft.
    folder = Path(tempfile.mkdtemp(prefix="volstore-bind-")).resolve()
    draft = folder / "volume"
    try:
        _make_point(draft, block=capability.block)
        syscalls.bind(str(source), str(draft))
        syscalls.set_options(str(draft), options)
        syscalls.bind(str(draft), str(target))
    finally:
        remove_target(draft)
        folder.rmdir()


def _make_point(point: Path, *, block: bool) -> None:
    if block:
        os.close(os.open(point, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600))
    else:
        point.mkdir(mode=0o755, exist_ok=True)


async def write_back(target: Path) -> None:
    """Send the server of a network file system all that this host still has to write. Removing a bind mount doesn't,
    so the pages of a mapped file could arrive after the next host has begun to write."""
    shown = mountinfo.read().at(str(target))
    if shown and shown[-1].device.startswith("0:") and shown[-1].fs_type != "devtmpfs":
        try:
            await files.run("sync", "--file-system", target)
        except OSError as error:  # A dead mount can write nothing any more, and must be able to leave.
            log.warning("Warning: %s", error.strerror)


def must_be_mounted(point: str) -> None:
    if "\0" in point or not mountinfo.read().at(str(Path(point).parent.resolve() / Path(point).name)):
        raise Refusal("NOT_FOUND", f"nothing is published at {point}")
