"""After the repair of its pool, a copy that may have lost blocks tells the node agent so by its mark."""

import asyncio
import itertools

import pytest

from tests.hosts.plugins.replicated.model import VOLUME
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import devices, repair
from volstore.hosts.plugins.lvm.group import POOL
from volstore.hosts.plugins.replicated import changes
from volstore.hosts.plugins.replicated.naming import names_of
from volstore.hosts.plugins.replicated.paths import locks_in
from volstore.hosts.plugins.replicated.pool import GROUP_LOCK
from volstore.linux.filesystem.lock_files import locked

NAMES = names_of(VOLUME, "c1")


@pytest.fixture
def losses(monkeypatch):
    """The devices into which a loss was written."""
    written = []
    monkeypatch.setattr(changes, "write_loss", written.append)
    monkeypatch.setattr(devices, "mounts_of", lambda device: [])
    return written


async def damage(host, harm):
    await host.provide(may_create=True)
    host.volumes[POOL].damage = harm
    host.boot()


@pytest.mark.parametrize(("harm", "times"), [("counts", 0), ("a leaf", 1)])
async def test_the_printed_repair_passes_a_loss_on_once(host, losses, harm, times):
    await damage(host, harm)
    with pytest.raises(Refusal) as refused:
        await host.provide()
    assert "`volstore plugin repair-pool vg`" in refused.value.text[:100]
    await repair.repair("vg", host.machine.run)
    for _ in range(2):
        host.boot()
        await host.provide()
    assert losses == [host.mapper / f"vg-{NAMES.meta}"] * times


async def test_no_crash_in_the_repair_or_after_it_provides_a_copy_without_its_loss(host, losses):
    for commands in itertools.count(1):
        await damage(host, "a leaf")
        losses.clear()
        host.dies_after = commands
        try:
            await repair.repair("vg", host.machine.run)
            await host.provide()
            break
        except Refusal:
            host.dies_after = None
        host.boot()
        try:
            await host.provide()
        except Refusal as refusal:
            assert "repair-pool" in refusal.text  # noqa: PT017
            assert not devices.of_pool("vg", "-tpool")
            await repair.repair("vg", host.machine.run)
            await host.provide()
        assert losses
    assert commands > 10


async def test_a_copy_of_which_nothing_is_left_is_made_anew_only_if_it_is_behind(host, losses):
    await damage(host, "all volumes")
    await repair.repair("vg", host.machine.run)
    with pytest.raises(Refusal, match="NOT_FOUND"):
        await host.provide()
    assert host.volumes[NAMES.data].is_dropped
    await host.provide(may_create=True)
    assert not host.volumes[NAMES.data].is_dropped


async def test_the_loss_of_a_copy_is_not_accepted_on_its_host(host, losses):
    await damage(host, "a leaf")
    await repair.repair("vg", host.machine.run)
    with pytest.raises(Refusal, match="volume copy use"):
        await repair.accept_loss("vg", [NAMES.data], host.machine.run)


@pytest.mark.parametrize(("is_stopped", "cure"), [(False, "only if health asks"), (True, "reboot this host")])
async def test_a_pool_is_not_repaired_below_drbd(host, losses, monkeypatch, is_stopped, cure):
    monkeypatch.setattr(repair, "DETACH_SECONDS", -1)
    await host.provide(may_create=True)
    host.volumes[NAMES.data].is_open = True
    if is_stopped:
        host.boot()
    with pytest.raises(Refusal, match=cure):
        await repair.repair("vg", host.machine.run)


async def test_a_repair_waits_while_the_plugin_works_on_the_pool(host, losses):
    await damage(host, "a leaf")
    async with locked(locks_in(host.machine.run) / GROUP_LOCK):
        repairing = asyncio.create_task(repair.repair("vg", host.machine.run))
        for _ in range(100):
            await asyncio.sleep(0)
        assert host.volumes[POOL].damage
    assert "may be lost" in await repairing
