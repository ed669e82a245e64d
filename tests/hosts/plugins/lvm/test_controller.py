"""The LVM plugin's controller, on a model of LVM and with a stand-in for the node agent's socket."""

import asyncio
import itertools

import pytest

from tests.hosts.plugins.lvm.host import MIB, Host, mounted
from tests.hosts.plugins.lvm.model import EXTENT, Volume
from volstore.hosts.csi import storage_report
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import group, storage
from volstore.protocol.tickets import ticket_directory


@pytest.fixture
async def host(model, tmp_path_factory):
    host = Host(model, tmp_path_factory.mktemp("run"))
    yield host
    host.server.close()
    await asyncio.sleep(0.01)


async def refusal(call):
    with pytest.raises(Refusal) as refused:
        await call
    return str(refused.value)


async def died(model, steps, call):
    """Whether the call had more than so many commands, and so was cut short."""
    model.dies_after = steps
    try:
        await call
    except Refusal as refused:
        assert refused.text == "the host has died"  # noqa: PT017  # the last round has no error
        return True
    finally:
        model.dies_after = None
    return False


@pytest.mark.parametrize("shared", [True, False])
async def test_after_a_crash_at_any_step_a_volume_is_whole_or_absent_and_a_repetition_makes_one(host, model, shared):
    await host.start(shared=shared)
    for steps in itertools.count(1):
        was_cut = await died(model, steps, host.create(f"db{steps}"))
        for name in await host.listed():
            assert model.volumes[name].file_system == "ext4"
            assert model.content_of(name) == ({"zeros"} if shared else set())
        assert await host.create(f"db{steps}") == await host.create(f"db{steps}")
        assert len(await host.listed()) == len(model.volumes.keys() - {group.POOL}) == steps
        assert not list(model.mapper.iterdir())
        if not was_cut:
            break
    assert steps > 4


async def test_a_volume_never_grows_into_old_data_and_never_shrinks(host, model):
    await host.start(shared=True)
    name = await host.create()
    for steps in itertools.count(1):
        size = 16 * MIB + steps * 2 * EXTENT
        was_cut = await died(model, steps, host.expand(name, size - 1))
        assert model.content_of(name) == {"zeros"}
        assert await host.expand(name, size) == await host.expand(name, 1) == size
        assert (model.content_of(name), list(model.volumes)) == ({"zeros"}, [name])
        if not was_cut:
            break
    assert "RESOURCE_EXHAUSTED" in await refusal(host.expand(name, 2**40))


async def test_a_copy_is_whole_or_absent_and_as_large_as_its_source(host, model):
    await host.start(shared=False)
    name = await host.create(size=64 * MIB)
    snapshot = (await host.calls["CreateSnapshot"]({"name": "db", "source_volume_id": name}))["snapshot"]
    await host.calls["DeleteVolume"]({"volume_id": name})
    source = {"volume_content_source": {"snapshot": {"snapshot_id": snapshot["snapshot_id"]}}}
    for steps in (1, 2, 3):
        assert await died(model, steps, host.create(f"copy{steps}", 128 * MIB, **source))
        assert {model.volumes[name].size for name in await host.listed()} <= {128 * MIB}
    assert model.volumes[await host.create("small", MIB, **source)].size == 64 * MIB
    assert "OUT_OF_RANGE" in await refusal(host.create("tight", capacity_range={"limit_bytes": 32 * MIB}, **source))
    assert "ALREADY_EXISTS" in await refusal(host.create("small", MIB))


async def test_a_repeated_create_gets_the_volume_only_if_its_size_is_in_the_requested_range(host):
    await host.start(shared=True)
    size = 16 * MIB
    name = await host.create(size=size)
    for fitting in ({"required_bytes": size}, {"limit_bytes": size}):
        assert await host.create(capacity_range=fitting) == name
    for other in ({"required_bytes": size + 1}, {"limit_bytes": size - 1}):
        said = await refusal(host.create(capacity_range=other))
        assert "ALREADY_EXISTS" in said
        assert f"a size of {size} bytes" in said


async def test_a_late_delete_spares_a_new_volume_of_the_same_name(host):
    await host.start(shared=True)
    first = await host.create()
    await host.calls["DeleteVolume"]({"volume_id": first})
    second = await host.create()
    await host.calls["DeleteVolume"]({"volume_id": first})
    assert await host.listed() == [second]


@pytest.mark.parametrize("name", ["root", "volstore_volume_db_0123", "volstore_unfinished_0123"])
async def test_a_logical_volume_without_our_tag_is_never_touched(host, model, name):
    model.volumes[name] = Volume(EXTENT, extents=[0])
    await host.start(shared=True)
    stage = {"volume_id": name, "staging_target_path": "/staging", "volume_capability": mounted()}
    assert "FAILED_PRECONDITION" in await refusal(host.calls["DeleteVolume"]({"volume_id": name}))
    assert "NOT_FOUND" in await refusal(host.expand(name, 64 * MIB))
    assert "NOT_FOUND" in await refusal(host.calls["NodeStageVolume"](stage))
    assert (await host.listed(), model.writes) == ([], ["vgchange"])


async def test_without_a_turn_nothing_is_written_and_the_caller_learns_why(host, model, monkeypatch):
    await host.start(shared=True)
    model.writes.clear()
    host.answer = {"Failed": "the servers refuse the turn"}
    assert "FAILED_PRECONDITION" in await refusal(host.create())
    monkeypatch.setattr("volstore.hosts.plugins.lvm.locks.WAIT_SECONDS", 0.2)
    host.answer = {"Kind": "waits", "Text": "node b has the turn"}
    assert "ABORTED" in await refusal(host.create())
    host.server.close()
    host.socket.unlink(missing_ok=True)
    assert "ABORTED" in await refusal(host.create())
    assert (model.writes, list(ticket_directory(host.socket).iterdir())) == ([], [])


async def test_a_change_that_has_begun_outlasts_its_caller(host, model, monkeypatch):
    await host.start(shared=True)
    begun, erased = asyncio.Event(), asyncio.Event()

    async def slowly(program, *arguments, **options):
        if program == "blkdiscard":
            begun.set()
            await erased.wait()
        return await model.run(program, *arguments, **options)

    monkeypatch.setattr("volstore.hosts.plugins.lvm.programs.run", slowly)
    first = asyncio.ensure_future(host.create())
    await begun.wait()
    first.cancel()
    await asyncio.wait([first])
    assert model.may_write()
    erased.set()
    await host.create()
    assert model.writes.count("lvcreate") == 1


async def test_a_group_that_is_away_or_replaced_is_not_taken_for_an_empty_one(host, model):
    await host.start(shared=True)
    delete = {"volume_id": await host.create()}
    model.is_away = True
    assert "UNAVAILABLE" in await refusal(host.calls["DeleteVolume"](delete))
    model.is_away, model.uuid, model.volumes = False, "uuid-2", {}
    assert "another volume group" in await refusal(host.calls["DeleteVolume"](delete))


@pytest.mark.parametrize(
    ("more", "said"),
    [
        ({"volume_capabilities": [mounted("MULTI_NODE_MULTI_WRITER")]}, "one host at a time"),
        ({"volume_capabilities": [mounted(fs_type="btrfs")]}, "ext4 or xfs"),
        ({"volume_capabilities": [mounted(fs_type="xfs"), mounted(fs_type="ext4")]}, "only one type"),
        ({"volume_capabilities": [mounted(mount_flags=["noatime,logdev=/dev/sdb"])]}, "beyond the volume"),
        ({"parameters": {"fsType": "xfs"}}, "no parameters"),
        ({"volume_content_source": {"volume": {"volume_id": "v"}}}, "no snapshots and no clones"),
        ({"capacity_range": {"required_bytes": 10**8, "limit_bytes": 10**8}}, "extents of 4 MiB"),
        ({"capacity_range": {"required_bytes": 2**40}}, "has 4.0 GiB free"),
        ({"accessibility_requirements": {"requisite": [{"segments": {"zone": "a"}}]}}, "isn't in the topology"),
    ],
)
async def test_a_bad_create_is_refused_and_changes_nothing(host, model, more, said):
    await host.start(shared=True)
    assert said in await refusal(host.create(**more))
    assert model.writes == ["vgchange"]


async def test_names_are_text(host):
    await host.start(shared=True)
    names = ["--force", "a/b c", "A/B C", "ü" * 128, "x_tmeta", "tdata", "my vorigin", "snapshot"]
    assert {group.kind_of(await host.create(name)) for name in names} == {group.VOLUME}
    assert len(await host.listed()) == len(names)
    assert not [name for name in await host.listed() for word in ("_tmeta", "_tdata", "_vorigin") if word in name]


async def test_a_pool_is_measured_without_a_mount_and_takes_no_more_when_it_is_nearly_full(host, model):
    await host.start(shared=False)
    pool, name = model.volumes[group.POOL], await host.create()
    pool.percent = 83
    report = await host.report()
    assert [(limit.kind, limit.used * 100 // (limit.used + limit.available)) for limit in report.limits] == [
        ("space", 83),
        ("pool-metadata", 0),
        ("group-metadata", 4),
    ]
    assert (report.faults, report.contents.disks) == ((), (storage_report.Item(id=name),))
    model.volumes[name].percent = 50
    for model.activated in ({name}, set()):  # The figure outlasts the mount.
        assert (await host.report()).contents.disks[0].used_bytes == 8 * MIB

    pool.percent = 96  # The pool isn't active now, as after `vgchange -an`.
    snapshot = {"name": "s", "source_volume_id": name}
    for call in (host.create("more"), host.calls["CreateSnapshot"](snapshot)):
        assert "nearly full: free space with `volstore volume bin empty`" in await refusal(call)
    pool.percent, pool.metadata_percent = 10, 96
    assert "--poolmetadatasize" in await refusal(host.create("more"))
    pool.health = "metadata_read_only"
    assert "`volstore plugin repair-pool vg`" in (await host.report()).faults[0]


async def test_a_full_metadata_area_refuses_new_volumes_for_good_and_allows_deletes(host, model):
    await host.start(shared=False)
    name, model.metadata_free = await host.create(), 4096
    said = await refusal(host.calls["CreateSnapshot"]({"name": "s", "source_volume_id": name}))
    assert ("RESOURCE_EXHAUSTED" in said, "metadata area" in said) == (True, True)
    await host.calls["DeleteVolume"]({"volume_id": name})
    assert await host.listed() == []


async def test_a_copy_that_fails_leaves_nothing(host, model, monkeypatch):
    await host.start(shared=False)
    name = await host.create()

    def fail(options, words):
        raise Refusal("INTERNAL", "lvextend failed")

    monkeypatch.setattr(model, "_lvextend", fail)
    source = {"volume": {"volume_id": name}}
    assert "lvextend failed" in await refusal(host.create("copy", 64 * MIB, volume_content_source=source))
    assert model.volumes.keys() == {group.POOL, name}


@pytest.mark.parametrize("shared", [True, False])
async def test_a_host_that_lacks_a_disk_is_unhealthy_takes_no_turn_and_writes_nothing(host, model, shared):
    await host.start(shared=shared)
    delete = {"volume_id": await host.create()}
    model.other_disks["/dev/sdb"], model.writes, host.granted = False, [], []
    for call in (host.calls["DeleteVolume"](delete), host.create("more"), host.calls["Probe"]({})):
        assert "UNAVAILABLE: this host doesn't see all disks of volume group vg" in await refusal(call)
    assert "uuid-of-sdb" in (await host.report()).faults[0]
    assert (model.writes, host.granted) == ([], [])
    model.other_disks["/dev/sdb"] = True
    await host.calls["Probe"]({})
    await host.calls["DeleteVolume"](delete)
    assert (await host.listed(), model.flagged) == ([], set())


async def test_a_probe_notices_a_disk_that_another_host_has_added(host, model, monkeypatch):
    await host.start(shared=True)
    monkeypatch.setattr(storage, "READ_AGAIN_SECONDS", 0)
    monkeypatch.setattr(storage, "PROBE_SECONDS", 600)
    model.other_disks["/dev/sdb"] = False
    assert "doesn't see all disks" in await refusal(host.calls["Probe"]({}))


async def test_a_disk_that_goes_just_before_a_delete_is_not_flagged(host, model, monkeypatch):
    model.other_disks["/dev/sdb"] = True
    await host.start(shared=True)
    name = await host.create()

    async def losing(program, *arguments, **options):
        model.other_disks["/dev/sdb"] = arguments[0] != "lvremove"
        return await model.run(program, *arguments, **options)

    monkeypatch.setattr("volstore.hosts.plugins.lvm.programs.run", losing)
    assert "UNAVAILABLE" in await refusal(host.calls["DeleteVolume"]({"volume_id": name}))
    assert (await host.listed(), model.flagged) == ([name], set())


async def test_a_flagged_disk_is_named_with_its_cure_and_leaves_the_host_healthy(host, model):
    model.other_disks["/dev/sdb"] = True
    await host.start(shared=True)
    name, cure = await host.create(), "`vgextend --restoremissing vg /dev/sdb`"
    model.flagged, model.volumes[name].health = {"/dev/sdb"}, "partial"
    assert cure in (await host.report()).faults[0]
    await host.calls["Probe"]({})
    stage = {"volume_id": name, "staging_target_path": "/staging", "volume_capability": mounted()}
    for call in (host.create("more"), host.calls["NodeStageVolume"](stage)):
        assert cure in await refusal(call)


async def test_only_the_first_reading_touches_the_disks_of_other_storage(host, model):
    await host.start(shared=True)
    name = await host.create()
    await host.expand(name, 64 * MIB)
    await host.calls["DeleteVolume"]({"volume_id": name})
    await host.report()
    host.server.close()
    await host.start(shared=True)
    assert model.scans == 1


@pytest.mark.parametrize("by_hand", [False, True])
async def test_only_the_plugin_activates_its_pool_so_another_host_that_sees_the_disk_does_not(host, model, by_hand):
    if by_hand:
        model.volumes[group.POOL] = Volume(100 * EXTENT, ["volstore"], "thin-pool")
    await host.start(shared=False)
    assert model.volumes[group.POOL].is_skipped
    host.server.close()
    model.activated.clear()  # a boot
    await host.start(shared=False)
    assert model.activated == {group.POOL}
