"""The disk with the node agent's records is full: volumes can leave the host, but none can come."""

import subprocess

import pytest

from tests.hosts.csi.world import World, attachment, claim, needs_root, until
from volstore.linux import syscalls

pytestmark = needs_root


def test_a_volume_leaves_a_host_whose_disk_is_full(world: World) -> None:
    records, path = world.agent_settings.state, str(world.user / "db")
    records.mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", records], check=True)

    def fill() -> None:
        with pytest.raises(OSError, match="No space left"):
            (records / "log").write_bytes(bytes(2**17))

    try:
        source = world.volume()
        world.start_driver()
        fill()
        world.start_agent()
        world.want(attachment(claim(path=path)))
        until(lambda: "can't be written" in world.error(), "the full disk is reported")
        assert not world.calls("NodeStageVolume")
        (records / "log").unlink()
        world.published()
        fill()
        world.want(attachment(claim(path=path, released=True), state="leaving"))
        until(lambda: (report := world.report()) is not None and not report.attachments, "the volume has left")
        assert [world.mounts(point) for point in (path, world.target(), world.staging())] == [0, 0, 0]
        until(lambda: list(records.iterdir()) == [records / "log"], "the record is removed")
        assert (source / "data").read_text() == "precious"
    finally:
        world.kill_agent()
        syscalls.unmount(str(records), detach=True)
