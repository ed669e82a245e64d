"""What users get of a volume that was made from a class: its directory, with the class's owner and mode."""

import os
import stat
from pathlib import Path

import pytest

from tests.hosts.csi.world import World, attachment, claim, needs_root, until
from volstore.hosts.node.host import volume_root
from volstore.linux import syscalls
from volstore.protocol.work import Root

pytestmark = needs_root


def rights(path: Path) -> tuple[int, int, int]:
    found = path.stat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


def test_a_path_shows_the_subdirectory_also_to_an_agent_without_records(world: World) -> None:
    source, path = world.volume(), world.user / "db"
    (source / "lost+found").mkdir()
    world.start_driver()
    world.start_agent()
    root = Root(subdirectory="files", owner="1234", group="daemon", mode="0750")
    world.want(attachment(claim(path=str(path)), root=root))
    world.published()
    assert list(path.iterdir()) == []
    assert rights(path) == (1234, 1, 0o750)
    (path / "more").write_text("kept")

    world.kill_agent()
    for record in (world.root / "agent" / "state").rglob("*.json"):
        record.unlink()
    world.start_agent()
    world.want(attachment(claim(path=str(path), reported=True), root=root, staged=True))
    until(lambda: len(world.calls("NodePublishVolume")) == 2, "it is published again")
    world.published()
    assert world.mounts(path) == 1
    world.want(attachment(claim(path=str(path), released=True), state="leaving", root=root))
    until(lambda: world.state("a1") == "gone", "it is unmounted")
    assert world.mounts(path) == 0
    assert (source / "files" / "more").read_text() == "kept"


def test_a_writer_in_a_lazily_unmounted_subdirectory_keeps_the_volume(world: World) -> None:
    world.volume()
    world.start_driver()
    world.start_agent()
    path, root = world.user / "db", Root(subdirectory="files")
    world.want(attachment(claim(path=str(path)), root=root))
    world.published()
    with (path / "log").open("w"):
        world.kill_agent()
        syscalls.unmount(str(path), detach=True)
        world.want(attachment(claim(path=str(path), released=True), state="leaving", root=root))
        world.start_agent()
        until(lambda: "lazily unmounted" in world.error(), "it waits")
        assert world.mounts(world.target()) == 1


def test_a_link_in_place_of_the_subdirectory_is_not_followed(world: World) -> None:
    source, path, elsewhere = world.volume(), world.user / "db", world.user / "elsewhere"
    elsewhere.mkdir()
    (source / "files").symlink_to(elsewhere)
    world.start_driver()
    world.start_agent()
    world.want(attachment(claim(path=str(path)), root=Root(subdirectory="files", owner="1234")))
    until(lambda: "a link or a file where its directory files should be" in world.error(), "it is refused")
    assert elsewhere.stat().st_uid == 0
    assert not path.exists()


@pytest.mark.parametrize("subdirectory", ["", "files"])
async def test_owner_and_mode_are_given_once(tmp_path: Path, subdirectory: str) -> None:
    root, directory = Root(subdirectory=subdirectory, owner="daemon", mode="2770"), tmp_path / subdirectory
    (tmp_path / "lost+found").mkdir()
    assert await volume_root.prepare(str(tmp_path), root, read_only=False) == ""
    assert rights(directory) == (1, 0, 0o2770)
    os.chown(directory, 7, 7)
    directory.chmod(0o700)
    assert await volume_root.prepare(str(tmp_path), root, read_only=False) == ""
    assert rights(directory)[:2] == (7, 7)


async def test_content_keeps_its_owner_and_a_reader_changes_nothing(tmp_path: Path) -> None:
    before = rights(tmp_path)
    assert await volume_root.prepare(str(tmp_path), Root(owner="1234"), read_only=True) == ""
    assert "mount it writable once" in await volume_root.prepare(str(tmp_path), Root(subdirectory="d"), read_only=True)
    assert "no user nobody-at-all" in await volume_root.prepare(
        str(tmp_path), Root(owner="nobody-at-all"), read_only=False
    )
    assert "no name of a directory" in await volume_root.prepare(
        str(tmp_path), Root(subdirectory="../d"), read_only=False
    )
    (tmp_path / "restored").touch()
    assert await volume_root.prepare(str(tmp_path), Root(owner="1234", mode="0777"), read_only=False) == ""
    assert rights(tmp_path) == before
    assert not (tmp_path / "d").exists()
