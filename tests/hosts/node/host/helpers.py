"""Helpers that the tests of disks on a host share."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.csi.world import World, attachment, claim
from volstore.hosts.node.replicas.notes import Notes
from volstore.linux.mounts import mountinfo
from volstore.protocol.replica_notes import SERVING, Note


def disk(world: World, kind: str = "ext4") -> str:
    """A volume that the driver mounts as a file system of its own. Its name is no other test's."""
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"there is no mkfs.{kind}")
    image = world.volume(world.root.name).with_suffix(".disk")
    with image.open("wb") as file:
        file.truncate({"ext4": 4, "xfs": 300, "btrfs": 120}[kind] << 20)
    subprocess.run([f"mkfs.{kind}", "-q", image], check=True, capture_output=True)
    return world.root.name


def mount(world: World, name: str) -> Path:
    world.start_driver()
    world.start_agent()
    world.want(attachment(claim(path=str(world.user / "db")), external_id=name))
    world.published()
    (world.user / "db/data").write_text("precious")
    return world.user / "db"


def release(world: World, name: str, *, force: bool = False) -> None:
    released = claim(path=str(world.user / "db"), released=True, force=force)
    world.want(attachment(released, external_id=name, state="leaving"))


@contextlib.contextmanager
def frozen(point: Path) -> Iterator[None]:
    """Freeze the file system of a test's loop device. It is thawed even if `point` is unmounted meanwhile."""
    table = mountinfo.read()
    (shown,) = table.at(str(point))
    assert shown.source.startswith("/dev/loop")
    assert shown.is_of_a_disk
    staging = next(mount.point for mount in table if mount.device == shown.device)
    with subprocess.Popen(["sh", "-c", "read end; fsfreeze --unfreeze $0", staging], stdin=subprocess.PIPE):
        subprocess.run(["fsfreeze", "--freeze", staging], check=True)
        yield


def write_note(directory: Path, external_id: str, **fields) -> None:
    """Make a disk a replicated one, which serves unless `fields` say otherwise."""
    Notes(directory).write(external_id, Note(minor=7800, copy_id="c", content="ext4", **{"state": SERVING} | fields))
