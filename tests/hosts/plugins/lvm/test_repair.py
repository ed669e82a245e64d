"""After the repair of a thin pool, no volume is used with lost blocks unless its owner has accepted that."""

import asyncio
import itertools
import re
from unittest.mock import patch

import pytest

from tests.hosts.plugins.lvm.host import Host, mounted
from tests.hosts.plugins.lvm.model import Volume
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import damage, devices, repair, storage
from volstore.hosts.plugins.lvm.group import POOL
from volstore.linux.filesystem.lock_files import locked


@pytest.fixture
async def host(model, tmp_path_factory, monkeypatch):
    monkeypatch.setattr(devices, "mounts_of", lambda device: [])
    host = await Host(model, tmp_path_factory.mktemp("run")).start(shared=False)
    host.run, host.volume = host.socket.parent, await host.create()
    yield host
    host.server.close()
    await asyncio.sleep(0.01)


async def why_not_staged(host):
    """The model can't mount, so a stage that gets as far as the activation ends there."""

    async def activate(*arguments):
        raise Refusal("INTERNAL", "")

    request = {"volume_id": host.volume, "staging_target_path": "/staged", "volume_capability": mounted()}
    with patch.object(devices, "activate", activate), pytest.raises(Refusal) as refused:
        await host.calls["NodeStageVolume"](request)
    return refused.value.text


@pytest.mark.parametrize("has_earlier", [False, True])
@pytest.mark.parametrize(
    ("harm", "loses"), [("counts", False), ("a leaf", True), ("an older tree", True), ("the superblock", True)]
)
async def test_the_metadata_of_this_repair_decides(host, model, harm, loses, has_earlier):
    if has_earlier:
        model.volumes[f"{POOL}_meta0"] = Volume(1, damage="counts" if loses else "a leaf")
    model.volumes[POOL].damage = harm
    said = await repair.repair("vg", host.run)
    found = "may be lost" in said, bool(await why_not_staged(host)), bool((await host.report()).faults)
    assert found == (loses,) * 3
    assert sum("_meta" in name for name in model.volumes) == has_earlier + loses


async def test_no_interruption_lets_a_volume_be_used_or_hides_the_loss_from_the_next_try(host, model):
    for commands in itertools.count(1):
        model.volumes[POOL].damage, model.dies_after = "a leaf", commands
        try:
            await repair.repair("vg", host.run)
            break
        except Refusal:
            model.dies_after = None
        assert model.volumes[POOL].damage or await why_not_staged(host)
        await repair.repair("vg", host.run)
        assert "--accept-loss" in await why_not_staged(host)
        await repair.accept_loss("vg", [host.volume], host.run)
    assert commands > 8


async def test_after_a_boot_the_plugin_leaves_a_pool_stopped_whose_repair_was_not_checked(host, model, monkeypatch):
    model.volumes[POOL].damage, model.dies_after = "a leaf", 6
    with pytest.raises(Refusal, match="died"):
        await repair.repair("vg", host.run)
    model.dies_after, model.activated = None, set()
    assert not model.volumes[POOL].damage
    with pytest.raises(Refusal, match="hasn't ended"):
        await host.create("more")
    booted = storage.Storage("vg", shared=False, locks=host.run / "locks", node_socket=host.socket)
    with pytest.raises(Refusal, match=r"hasn't ended.*`volstore plugin repair-pool vg`"):
        await booted._activate_pool()
    assert (model.activated, "hasn't ended" in (await host.report()).faults[0]) == (set(), True)


async def test_only_the_printed_acceptance_frees_a_volume_or_a_snapshot(host, model):
    taking = {"name": "s", "source_volume_id": host.volume}
    snapshot = (await host.calls["CreateSnapshot"](taking))["snapshot"]["snapshot_id"]
    model.volumes[POOL].damage = "a leaf"
    for _ in range(2):  # The second repair finds whole metadata.
        await repair.repair("vg", host.run)
    for call in (
        lambda: host.create("clone", volume_content_source={"volume": {"volume_id": host.volume}}),
        lambda: host.create("back", volume_content_source={"snapshot": {"snapshot_id": snapshot}}),
        lambda: host.calls["CreateSnapshot"](taking | {"name": "later"}),
        lambda: host.calls["MountBackupSnapshot"]({"volume_id": host.volume, "target_path": "/point"}),
    ):
        with pytest.raises(Refusal, match="may have lost blocks"):
            await call()
    assert not damage.has_lost_blocks(model.volumes[await host.create("new")])
    with pytest.raises(Refusal, match="no volume or snapshot db"):
        await repair.accept_loss("vg", [host.volume, "db"], host.run)
    await repair.accept_loss("vg", [snapshot], host.run)
    (fault,) = (await host.report()).faults
    await repair.accept_loss("vg", re.findall(r"--accept-loss (\w+)", fault), host.run)
    assert (await why_not_staged(host), (await host.report()).faults) == ("", ())


async def test_a_volume_of_which_nothing_is_left_can_only_be_deleted(host, model):
    model.volumes[POOL].damage = "all volumes"
    await repair.repair("vg", host.run)
    with pytest.raises(Refusal, match="nothing left"):
        await repair.accept_loss("vg", [host.volume], host.run)
    assert (await host.report()).faults
    await host.calls["DeleteVolume"]({"volume_id": host.volume})
    assert not (await host.report()).faults


async def test_a_volume_whose_tree_is_whole_needs_no_acceptance(host, model):
    damaged = await host.create("damaged")
    model.volumes[POOL].damage, model.volumes[host.volume].is_spared = "a leaf", True
    said = await repair.repair("vg", host.run)
    assert (re.findall(r"--accept-loss (\w+)", said), await why_not_staged(host)) == ([damaged], "")


async def test_no_pool_is_offered_for_removal_before_its_metadata_was_read(host, model, monkeypatch):
    async def refuse(*arguments):
        raise Refusal("INTERNAL", "the disk is away")

    monkeypatch.setattr(repair._Pool, "_geometry", refuse)
    with pytest.raises(Refusal, match=r"unchanged \(the disk is away\). Mend that, and repeat this command$"):
        await repair.repair("vg", host.run)


@pytest.mark.parametrize(
    ("obstacle", "said"),
    [
        ("everything", "can read none of its volumes.*lvremove --yes -ff"),
        ("no blocks", "no block of any volume was found.*lvremove --yes -ff"),
        ("no spare", r"can still be read, wholly or in part: volstore_volume_\w+\. .*lvremove --yes -ff"),
        ("a user", "unmount them"),
    ],
)
async def test_a_repair_that_does_not_happen_changes_nothing(host, model, obstacle, said):
    model.volumes[POOL].damage, model.volumes[host.volume].is_open = obstacle, obstacle == "a user"
    before = repr(model.volumes)
    with pytest.raises(Refusal, match=said):
        await repair.repair("vg", host.run)
    assert repr(model.volumes) == before


async def test_a_repair_waits_for_a_mount_that_has_begun(host, model):
    model.volumes[POOL].damage = "a leaf"
    async with locked(host.run / "locks/lvm-vg" / host.volume):
        repairing = asyncio.create_task(repair.repair("vg", host.run))
        for _ in range(100):
            await asyncio.sleep(0)
        assert (model.volumes[POOL].damage, "hasn't ended" in await why_not_staged(host)) == ("a leaf", True)
    assert "may be lost" in await repairing
