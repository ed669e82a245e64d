"""Snapshots that the disk doesn't take, or damages."""

import errno
from unittest.mock import patch

import pytest

from cluster.api import LogError
from cluster.sealing import Keyring
from cluster.storage.snapshots import Incoming, SnapshotStore, snapshot_file
from tests.cluster.member.group import STEADY, Members, running
from tests.process.agents import until


@pytest.mark.parametrize("has_one", [False, True])
async def test_an_idle_member_tries_a_failed_snapshot_again(has_one: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(members: Members) -> None:
        await members.fill("s1", 1)
        snapshotting = members["s1"]._local.snapshotting
        if has_one:
            await snapshotting.write()
        with patch.object(SnapshotStore, "write", side_effect=OSError(errno.ENOSPC, "full")), pytest.raises(LogError):
            await snapshotting.compact()
        assert "full" in members["s1"].status().snapshot_fault
        monkeypatch.setattr("cluster.member.snapshots._WRITE_AGAIN", 0.01)
        await until(lambda: not members["s1"].status().snapshot_fault)
        assert snapshotting.snapshot_index == members["s1"].status().applied_index

    await running(Members(["s1"]), test)


async def test_without_trailing_entries_only_those_stay_that_a_member_lacks():
    async def test(members):
        await members.fill("s1", 5)
        await members.fill("s1", 5)
        log = members["s1"]
        lacked = log.status().applied_index
        with patch.object(log._local.snapshotting, "_needed_from", return_value=lacked - 1):
            assert await log.compact(trailing=False) >= log.status().first_index == lacked
        assert await log.compact(trailing=False) + 1 == log.status().first_index
        assert log.older_snapshots == 0

    await running(Members(["s1"]), test)


async def left_behind(members):
    """Stop a follower, and write until it needs a snapshot. Returns its name and the leader."""
    leader = await members.led()
    name = next(name for name, log in members.logs.items() if log is not leader)
    await members.stop(name)
    await members.fill(leader.options.name, 50)
    for log in members.logs.values():
        await log.compact(trailing=False)
    return name, leader


def flip(place):
    def damage(content):
        content[place] ^= 0xFF

    return damage


@pytest.mark.parametrize("keys", [[], [bytes(32)]], ids=["clear", "encrypted"])
@pytest.mark.parametrize(
    ("damage", "writes"),
    [(flip(-100), 0), (flip(-100), 1), (flip(13), 1), (bytearray.pop, 0), (lambda content: content.extend(b"x"), 0)],
    ids=["flipped", "flipped before later writes", "header", "shorter", "longer"],
)
async def test_a_leader_replaces_its_damaged_snapshot(keys, damage, writes):
    async def test(members):
        name, leader = await left_behind(members)
        own, local = leader.options.name, leader._local
        damage(members.disks[own].files[snapshot_file(local.snapshotting._store.latest())].cached)
        await members.fill(own, writes)
        await members.start(name)
        await members.agree()
        assert [log.status().snapshot_fault for log in members.logs.values()] == ["", "", ""]
        await members.stop(own)
        await members.start(own)
        assert members[own]._local.snapshotting._store.load().damaged == ()
        await members.agree()

    await running(Members(["s1", "s2", "s3"], timing=STEADY, keys=Keyring(keys)), test)


def obstacle(leader, name):
    return next(seen.obstacle for seen in leader.status().members if seen.member.name == name)


async def test_a_leader_that_cannot_replace_its_damaged_snapshot_takes_the_blame():
    async def test(members):
        name, leader = await left_behind(members)
        own = leader.options.name
        flip(-100)(members.disks[own].files[snapshot_file(leader._local.snapshotting._store.latest())].cached)
        with patch.object(SnapshotStore, "write", side_effect=OSError(errno.ENOSPC, "full")) as write:
            await members.start(name)
            await until(lambda: "full" in leader.status().snapshot_fault)
            assert f"damaged on the disk of {own}" in obstacle(leader, name)
            assert (members[name].status().snapshot_fault, write.call_count) == ("", 1)

    await running(Members(["s1", "s2", "s3"], timing=STEADY), test)


async def test_a_receiver_that_damages_a_sound_snapshot_is_named():
    write = Incoming._write

    async def test(members):
        name, leader = await left_behind(members)
        with patch.object(Incoming, "_write", lambda self, held, data: write(self, held, data[::-1])):
            await members.start(name)
            await until(lambda: f"sound on the leader's disk, but {name}" in obstacle(leader, name))
            assert leader.status().snapshot_fault == ""
        await members.agree()

    await running(Members(["s1", "s2", "s3"], timing=STEADY), test)
