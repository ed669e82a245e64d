"""What is copied for a service, and what a crash at each step leaves. tests/real_hosts has the real engines."""

import itertools
import os
import shutil
from pathlib import Path, PurePosixPath
from types import SimpleNamespace

import pytest

from volstore.hosts.layout import copying, former
from volstore.hosts.layout.copying import Copy
from volstore.hosts.layout.declarations import BIND, VOLUME, Mount, Part
from volstore.hosts.layout.former import ON_VOLUME, Former, Transfer
from volstore.hosts.layout.rules import Layout
from volstore.hosts.run.service import UNFINISHED


@pytest.mark.parametrize(
    ("mounts", "places", "layer", "copied"),
    [
        ("/srv/db/pg:/data", {"/data": "/opt/pg"}, [], {"pg": "/opt/pg"}),
        ("db:/data", {"/data": "/opt/pg"}, [], {".": "/opt/pg"}),
        ("/srv/db/pg:/app/data", {"/app": "/opt/app"}, [], {"pg": "/opt/app/data"}),
        ("/srv/db:/app", {"/app/data": "/opt/pg"}, [], {"data": "/opt/pg"}),
        ("/srv/db:/app /opt/pg:/app/data", {"/app/data": "/opt/pg"}, [], {}),
        ("/srv/db:/app", {"/app/x.db": "/opt/x.db"}, ["/app/x.db-wal"], {".": "/app", "x.db": "/opt/x.db"}),
        ("/srv/db:/app /srv/db/pg:/pg", {"/app": "/opt", "/pg": "/opt/pg"}, [], {".": "/opt"}),
        ("/srv/db/a:/a /srv/db/a:/b", {"/a": "/opt/a", "/b": "/opt/a"}, [], {"a": "/opt/a"}),
        ("/srv/db/new:/data", {"/data": ON_VOLUME}, [], {}),
        ("/srv/db:/data", {}, ["/database/rows"], {}),
    ],
)
def test_a_file_keeps_its_path_in_the_container(mounts, places, layer, copied):
    pairs = (text.split(":") for text in mounts.split())
    part = Part(
        "", "app", [Mount(BIND if "/" in source else VOLUME, source, PurePosixPath(at)) for source, at in pairs]
    )
    had = Former({PurePosixPath(at): path for at, path in places.items()}, "id", layer)
    found = former.each_once(list(former.transfers_of(Layout("docker", {"db": "/srv/db"}, [part]), part, had)))
    assert [(str(each.folder), each.source) for each in found] == list(copied.items())


def files_in(top):
    return {str(file.relative_to(top)): file.read_text() for file in top.rglob("*") if file.is_file()}


@pytest.fixture
def world(tmp_path, monkeypatch):
    monkeypatch.setattr(copying, "sync_file_system", lambda path: None)
    for name in ("old/top/a", "old/top/sub/b", "old/inner/c", "old/wal/d"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(name)
    (tmp_path / "old/top").chmod(0o710)
    for name in ("new/db/lost+found", "new/wal/log"):
        (tmp_path / name).mkdir(parents=True)
    places = ("db", ".", "top"), ("db", "sub/inner", "inner"), ("wal", "log", "wal")
    return SimpleNamespace(
        copy=Copy({volume: str(tmp_path / "new" / volume) for volume in ("db", "wal")}),
        transfers=[Transfer(id, PurePosixPath(at), str(tmp_path / "old" / name)) for id, at, name in places],
        old=tmp_path / "old",
        new=tmp_path / "new",
    )


WHOLE = {"db/a": "old/top/a", "db/sub/b": "old/top/sub/b", "db/sub/inner/c": "old/inner/c", "wal/log/d": "old/wal/d"}


def install(world):
    world.copy.finish()
    if not any(map(world.copy.is_occupied, world.transfers)):
        world.copy.begin(world.transfers)
        world.copy.fill("docker", world.transfers)
        world.copy.commit(world.transfers)


@pytest.mark.parametrize("steps", range(4))
def test_a_crash_before_any_rename_blocks_the_service_and_the_next_install_ends_the_copy(world, monkeypatch, steps):
    originals, rename, counted = files_in(world.old), Path.rename, itertools.count()

    def crashing(path, target):
        if next(counted) == steps:
            raise KeyboardInterrupt
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", crashing)
    with pytest.raises(KeyboardInterrupt):
        install(world)
    assert (world.new / "db" / UNFINISHED).exists()
    install(world)
    assert (files_in(world.new), files_in(world.old)) == (WHOLE, originals)
    assert ((world.new / "db").stat().st_mode & 0o777, list(world.new.glob(f"*/{UNFINISHED}"))) == (0o710, [])


def test_a_copy_that_was_never_declared_whole_is_made_again(world):
    world.copy.begin(world.transfers)
    world.copy.fill("docker", world.transfers)
    (world.old / "top/a").unlink()
    install(world)
    assert files_in(world.new).keys() == WHOLE.keys() - {"db/a"}


def test_a_write_to_the_originals_during_the_copy_fails_it(world, monkeypatch):
    monkeypatch.setattr(copying, "_make_room", lambda *_: (world.old / "top/a").write_text("a further row"))
    with pytest.raises(OSError, match="changed the files"):
        install(world)
    assert not any(map(world.copy.is_occupied, world.transfers))


@pytest.mark.parametrize("is_link", [False, True])
def test_two_places_are_not_mixed_and_no_link_leads_a_copy_elsewhere(world, is_link):
    if is_link:
        shutil.rmtree(world.old / "top/sub")
        (world.old / "top/sub").symlink_to(world.old / "wal")
    else:
        shutil.copytree(world.old / "wal", world.old / "top/sub/inner")
    with pytest.raises(OSError, match="would be mixed"):
        install(world)
    assert os.listdir(world.old / "wal") == ["d"]  # noqa: PTH208


def test_a_link_on_the_volume_counts_as_data(world):
    (world.new / "db/sub").symlink_to(world.new / "wal")
    assert list(map(world.copy.is_occupied, world.transfers)) == [True, True, False]


def test_a_copy_without_room_does_not_begin(world, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda top: SimpleNamespace(free=100))
    with pytest.raises(OSError, match="volume db has 100 B free"):
        install(world)
    assert (files_in(world.new), (world.new / "db" / UNFINISHED).exists()) == ({}, True)
