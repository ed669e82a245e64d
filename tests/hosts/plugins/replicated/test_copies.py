"""A copy's logical volumes through crashes, boots, full pools and failed disks."""

import asyncio
import itertools
import threading
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from tests.hosts.plugins.replicated.model import FAILED, FULL, MIB, VOLUME, WORKING
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices
from volstore.hosts.plugins.lvm.group import POOL
from volstore.hosts.plugins.replicated import POOL_KEY, copies, mappings, pool
from volstore.hosts.plugins.replicated.naming import names_of

NAMES, COPY = names_of(VOLUME, "c1"), {"volume_id": VOLUME, "copy_id": "c1"}


async def report(host):
    return await host.calls["GetStorageReport"]({"with_contents": True})


async def test_a_crash_after_any_command_still_gives_a_whole_copy(host):
    for commands in itertools.count(1):
        host.dies_after, host.data = commands, ["old data"] * len(host.data)
        try:
            await host.provide(may_create=True)
            break
        except Refusal:
            host.dies_after = None
        host.boot()
        await host.provide(may_create=True)
        assert (host.volumes[NAMES.meta].file_system, host.content_of(NAMES.meta)) == ("drbd", {"zeros"})
        await host.calls["RemoveCopy"](COPY)
        assert host.volumes.keys() == {POOL}
    assert commands > 4


async def test_a_copy_returns_after_a_boot_and_grows_with_its_metadata_while_it_is_attached(host):
    made = await host.provide(may_create=True)
    host.boot()
    host.open = await host.provide(0)
    assert await host.provide(2**40, may_create=True) == await host.provide() == host.open == made
    assert ([host.volumes[name].size for name in NAMES], host.ran.count("drbdmeta")) == ([2**40, 36 * MIB], 1)
    with pytest.raises(Refusal, match=r"outside the thin pool.*vgextend"):
        await host.provide(2**50)
    with pytest.raises(Refusal, match="busy"):
        await host.calls["RemoveCopy"](COPY)
    assert host.volumes.keys() == {POOL, *NAMES}


async def test_a_copy_is_not_made_unasked_or_in_another_pool_or_over_old_data(host):
    await host.provide(may_create=True)
    del host.volumes[NAMES.meta]
    for request in ({"copy_id": "c2"}, {"copy_id": "c2", "pool": "old", "may_create": True}, {"may_create": True}):
        with pytest.raises(Refusal, match="NOT_FOUND"):
            await host.provide(**request)
    assert host.volumes.keys() == {POOL, NAMES.data}


async def test_an_idle_pool_is_reported_without_lvm(host):
    for copy_id in ("c1", "c2"):
        await host.provide(copy_id=copy_id, may_create=True)
    first = await report(host)
    host.ran.clear()
    assert (await report(host), host.ran) == (first, ["dmsetup"])
    assert (first["faults"], [disk["id"] for disk in first["contents"]["disks"]]) == ([], [VOLUME])


async def test_a_full_pool_provides_nothing_and_can_be_emptied(host):
    await host.provide(may_create=True)
    host.status = FULL
    with pytest.raises(Refusal, match=r"FAILED_PRECONDITION.*is full: run `lvextend --size"):
        await host.provide()
    await host.calls["RemoveCopy"](COPY)
    assert host.volumes.keys() == {POOL}


@pytest.mark.parametrize(
    ("line", "verdict"),
    [
        (WORKING.replace("rw", "ro"), (True, False, False)),
        (WORKING.replace("- 102", "needs_check 102"), (True, False, False)),
        (WORKING.replace("rw", "ro").replace("10/", "1024/"), (False, False, True)),
        ("0 8 error", (True, False, False)),
    ],
)
def test_a_pool_is_started_anew_only_if_that_can_help(line, verdict):
    assert mappings.parse_status(line)[1:] == verdict


async def test_a_late_disk_is_no_fault_at_first(host, monkeypatch):
    monkeypatch.setattr(pool, "START_SECONDS", 3600)
    host.is_away = True
    host.boot()
    with pytest.raises(Refusal, match="UNAVAILABLE"):
        await host.provide()
    assert (await report(host))["faults"] == []


async def test_a_disk_that_returns_revives_each_copy_once_drbd_has_detached_it(host):
    await host.provide(may_create=True)
    host.open = await host.provide(copy_id="idle", may_create=True)
    host.is_away, host.status = True, FAILED
    with pytest.raises(Refusal, match=r"FAILED_PRECONDITION.*vgcreate vg DISK"):
        await host.provide()
    told = await report(host)
    assert (len(told["faults"]), "contents" in told) == (1, False)
    assert (await host.calls["Probe"]({}))["ready"]["value"]
    assert (await host.calls["NodeGetInfo"]({}))["accessible_topology"] == {"segments": {POOL_KEY: host.settings.pool}}
    host.is_away = False
    await host.provide()
    with pytest.raises(Refusal, match="FAILED_PRECONDITION"):
        await host.provide(copy_id="idle")
    host.open = set()
    await host.provide(copy_id="idle")
    assert ((await report(host))["faults"], host.dead) == ([], set())


async def test_a_disk_that_hangs_counts_as_failed_and_takes_one_thread(host, monkeypatch):
    await host.provide(may_create=True)
    answers, before = threading.Event(), set(threading.enumerate())
    monkeypatch.setattr("volstore.linux.devices.block_devices.read_from_each", lambda paths: answers.wait(60))
    monkeypatch.setattr(mappings, "READ_SECONDS", 0)
    for _ in range(3):
        with pytest.raises(Refusal, match=r"FAILED_PRECONDITION.*hangs"):
            await host.provide()
    assert len(set(threading.enumerate()) - before) == 1
    answers.set()


async def test_a_blank_disk_becomes_a_new_pool_only_by_setup(host):
    await host.provide(may_create=True)
    old, host.uuid, host.tags, host.volumes = host.settings.pool, "uuid-2", [], {}
    with pytest.raises(Refusal, match=r"FAILED_PRECONDITION.*volstore setup node --replicated vg"):
        await host.provide(may_create=True)
    await asyncio.to_thread(host.set_up)
    assert list(host.mapper.iterdir()) == []
    with pytest.raises(Refusal, match="NOT_FOUND"):
        await host.provide(pool=old, may_create=True)


@pytest.mark.parametrize("states", [["Inconsistent"], ["UpToDate", "Diskless"], ["UpToDate", "UpToDate"]])
async def test_a_backup_reads_a_snapshot_only_of_a_disk_that_stayed_up_to_date(host, tmp_path, monkeypatch, states):
    monkeypatch.setattr(devices, "mounts_of", lambda device: [])
    await host.provide(may_create=True)
    host.note()
    host.disk_states = [f"{state}/UpToDate\n" for state in states]
    mounting = host.calls["MountBackupSnapshot"]({"volume_id": VOLUME, "target_path": str(tmp_path / "point")})
    if is_good := states[-1] == "UpToDate":
        await mounting
    else:
        with pytest.raises(Refusal, match="may lack writes"):
            await mounting
    await host.calls["RemoveBackupSnapshots"]({})
    assert ("mount" in host.ran, host.volumes.keys()) == (is_good, {POOL, *NAMES})


@pytest.mark.parametrize("fault", ["", "is full", "can't be read", "may lack writes"])
async def test_a_snapshot_follows_a_sync_and_is_of_a_copy_that_works_and_still_serves(
    host, tmp_path, monkeypatch, fault
):
    made, synced = await host.provide(may_create=True), []

    def sync(point):
        synced.append((str(point), set(host.volumes)))
        if fault == "may lack writes":
            host.note(copy_id="c2")

    monkeypatch.setattr(
        devices, "mounts_of", lambda device: [SimpleNamespace(point="/staged")] * ("drbd" in device.name)
    )
    monkeypatch.setattr(copies, "sync_file_system", sync)
    host.note()
    host.disk_states = ["UpToDate/UpToDate"] * 2
    host.status, host.dead = FULL if fault == "is full" else WORKING, made if fault == "can't be read" else set()
    with pytest.raises(Refusal, match=fault) if fault else nullcontext():
        await host.calls["MountBackupSnapshot"]({"volume_id": VOLUME, "target_path": str(tmp_path / "point")})
    assert (synced, "mount" in host.ran) == ([("/staged", {POOL, *NAMES})], not fault)


async def test_another_pool_of_the_same_name_is_not_taken_for_this_hosts(host):
    host.uuid = "uuid-2"
    host.boot()
    with pytest.raises(Refusal, match="has lost its thin pool"):
        await host.provide(may_create=True)
