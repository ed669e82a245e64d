"""A host's stored pairs outlast power cuts, and need no free space."""

import os
import zlib
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.replicas import pair_store
from volstore.hosts.node.replicas.pair_store import PairStore
from volstore.protocol.replicas import Copy, Pair

KEY = VolumeKey("replicated", "db1")


def store(folder, *epochs):
    for epoch in epochs:
        PairStore(folder).store(KEY, Pair((Copy("1", "a", "p", "10.0.0.1"), Copy("2", "b", "q", "10.0.0.2")), epoch))
    (file,) = folder.iterdir()
    return file


def test_a_new_pair_takes_no_new_space(tmp_path):
    before, after = store(tmp_path, 1).stat(), store(tmp_path, 2, 3, 4).stat()
    assert (after.st_ino, after.st_size) == (before.st_ino, before.st_size)
    assert PairStore(tmp_path).pairs[KEY].epoch == 4


@pytest.mark.parametrize("last", [102, 103, 104])
def test_a_torn_write_leaves_the_pair_before_it(tmp_path, last):
    file = store(tmp_path, *range(101, last + 1))
    file.write_bytes(file.read_bytes().replace(b",%d," % last, b",999,"))
    assert PairStore(tmp_path).pairs[KEY].epoch == last - 1


def test_a_pair_is_synced_before_it_counts(tmp_path, monkeypatch):
    synced = []

    def sync(descriptor):
        if (path := Path(f"/proc/self/fd/{descriptor}")).is_file():
            synced.append(path.read_bytes())

    monkeypatch.setattr(os, "fsync", sync)
    monkeypatch.setattr(os, "fdatasync", sync)
    for epoch in (1, 2, 3):
        assert [store(tmp_path, epoch).read_bytes()] == synced[-1:]


def test_a_pair_whose_sync_has_failed_does_not_count(tmp_path, monkeypatch):
    def fail(descriptor):
        raise OSError("the disk has failed")

    store(tmp_path, 1)
    pairs = PairStore(tmp_path)
    monkeypatch.setattr(os, "fdatasync", fail)
    with pytest.raises(OSError, match="has failed"):
        pairs.store(KEY, replace(pairs.pairs[KEY], epoch=2))
    assert pairs.pairs[KEY].epoch == 1


def test_a_copy_may_have_holes_until_it_is_noted_otherwise(tmp_path):
    assert PairStore(tmp_path).may_have_holes(KEY)
    store(tmp_path, 1)
    assert PairStore(tmp_path).may_have_holes(KEY)
    for epoch, possible in ((2, False), (3, True)):
        PairStore(tmp_path).note_holes(KEY, possible=possible)
        store(tmp_path, epoch)
        assert PairStore(tmp_path).may_have_holes(KEY) == possible
        assert PairStore(tmp_path).left_in_order(KEY) != possible


def test_the_note_of_an_older_release_proves_no_orderly_detach(tmp_path):
    file = store(tmp_path, 1)
    old = {"version": 1, "serial": 5, **KEY._asdict(), "pair": PairStore(tmp_path).pairs[KEY], "may_have_holes": False}
    text = msgspec.json.encode(old)
    file.write_bytes(b"%08x %s" % (zlib.crc32(text), text))
    assert (PairStore(tmp_path).may_have_holes(KEY), PairStore(tmp_path).left_in_order(KEY)) == (False, False)


def test_each_disk_has_its_own_pair_and_a_lost_file_is_written_again(tmp_path):
    file, other = store(tmp_path, 1), VolumeKey("replicated", "db2")
    pairs = PairStore(tmp_path)
    first, second = pairs.pairs[KEY], replace(pairs.pairs[KEY], epoch=2)
    file.unlink()
    pairs.store(KEY, second)
    pairs.store(other, first)
    assert PairStore(tmp_path).pairs == {KEY: second, other: first}
    pairs.remove(KEY)
    assert PairStore(tmp_path).pairs == pairs.pairs == {other: first}


def test_a_damaged_file_counts_as_lost(tmp_path):
    store(tmp_path, 1).write_bytes(b"")
    assert PairStore(tmp_path).pairs == {}


def test_a_file_of_a_newer_release_is_refused_and_left_alone(tmp_path, monkeypatch):
    with monkeypatch.context() as newer:
        newer.setattr(pair_store, "VERSION", 2)
        file = store(tmp_path, 1)
    before = file.read_bytes()
    with pytest.raises(OSError, match="a newer release"):
        PairStore(tmp_path)
    assert file.read_bytes() == before
