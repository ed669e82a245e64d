"""The node agents' real rounds keep the protocol's promises."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from tests.parts import nightly
from tests.registry.core.replicas.cluster import DISK
from tests.simulation.replicas import drbd
from tests.simulation.replicas.agents import Simulation, random_faults
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.replicas.drbd import DOWN, TARGET
from volstore.hosts.node.replicas.rounds import Rounds
from volstore.protocol.replica_notes import CLOSED
from volstore.protocol.replicas import STUCK, UNLISTED, RetiredCopy
from volstore.protocol.work import Work


@pytest.mark.parametrize("seed", [*range(5), *nightly(range(5, 100))])
def test_random_faults_lose_no_write_and_end_with_two_current_copies(seed, tmp_path):
    simulation = Simulation(seed, tmp_path)
    simulation.play(random_faults)
    assert simulation.model.is_well(simulation.world)


async def cut_off_holder(simulation):
    old, new = sorted(simulation.computers, key=lambda computer: not computer.host.primary)
    simulation.cut_link()
    old.is_cut_off = True
    await asyncio.sleep(40)
    assert (old.note.state, old.note.cut_off, old.host.frozen, new.host.users) == (CLOSED, True, True, drbd.USERS)
    simulation.heal()
    await simulation.becomes_well()
    assert (old.note.cut_off, new.host.primary) == (False, True)


def test_a_holder_that_is_cut_off_tells_its_host_and_becomes_a_copy(tmp_path):
    Simulation(0, tmp_path).play(cut_off_holder)


@pytest.mark.nightly
def test_the_simulation_notices_a_thaw_without_a_search_for_users(tmp_path, monkeypatch):
    async def nobody(self, note, seen):
        return seen

    async def story(simulation):
        simulation.cut_link()
        # A holder that noticed the break only after the takeover could have lost its users by then.
        holder = next(computer for computer in simulation.computers if computer.host.primary)
        holder.change(lambda host, peer, linked: (drbd.lose_connection(host), peer, False))
        await cut_off_holder(simulation)

    monkeypatch.setattr(Rounds, "_with_users", nobody)
    with pytest.raises(drbd.Violation):
        Simulation(0, tmp_path).play(story)


def test_a_copy_is_stopped_and_erased_only_on_the_servers_word(tmp_path):
    async def story(simulation):
        holder = next(computer for computer in simulation.computers if computer.host.primary)
        retired = RetiredCopy(plugin_id=DISK[0], external_id=DISK[1], copy_id=holder.note.copy_id)
        holder.work = Work(index=2)
        await asyncio.sleep(100)
        assert (holder.host.users, holder.reported.copies[0].fault) == (drbd.USERS, UNLISTED)
        holder.work = Work(index=3, retired_copies=[retired])
        await asyncio.sleep(100)
        assert (holder.host.connection, holder.note, "RemoveCopy" in simulation.calls) == (DOWN, None, False)
        holder.work = Work(index=4, retired_copies=[replace(retired, erase=True)])
        await asyncio.sleep(20)
        assert (holder.reported.erased, holder.pairs.pairs) == ([retired.copy_id], {})
        assert "RemoveCopy" in simulation.calls

    Simulation(0, tmp_path).play(story)


def test_a_host_that_has_lost_its_stored_pair_leaves_the_servers_in_doubt(tmp_path):
    async def story(simulation):
        forgetful = simulation.computers[0]
        await forgetful.stop_agent()
        forgetful.pairs.remove(VolumeKey(*DISK))
        simulation.lose_log()
        forgetful.start_agent()
        await asyncio.sleep(120)
        assert (simulation.world.log.recalled_by, forgetful.reported.copies[0].fault) == (("b",), STUCK)

    Simulation(0, tmp_path).play(story)


@pytest.mark.parametrize(
    ("fault", "full_syncs"), [("agent", 0), ("reboot", 0), ("takeover", 0), ("power", 1), ("disk", 1), ("resync", 1)]
)
def test_only_a_copy_that_may_have_holes_is_copied_whole(tmp_path, fault, full_syncs):
    async def story(simulation):
        other = next(computer for computer in simulation.computers if not computer.host.primary)
        for computer in simulation.computers:
            computer.full_syncs = 0
        if fault == "takeover":
            await cut_off_holder(simulation)
        elif fault == "disk":
            other.change(drbd.fail_disk)
        else:
            await other.restart(boots=fault != "agent", in_order=fault != "power")
        if fault == "resync":
            while other.host.connection != TARGET:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            await other.restart(boots=True, in_order=False)
        await simulation.becomes_well()
        assert sum(computer.full_syncs for computer in simulation.computers) == full_syncs

    Simulation(0, tmp_path).play(story)


@pytest.mark.parametrize("is_holder", [True, False])
def test_a_copy_gets_back_what_its_root_disk_has_lost_although_its_host_could_note_nothing(tmp_path, is_holder):
    def fail(*arguments, **more):
        raise OSError("Input/output error")

    async def story(simulation):
        sick = next(computer for computer in simulation.computers if computer.host.primary == is_holder)
        sick.pairs._write = fail
        sick.change(lambda host, peer, linked: drbd.fail_disk(replace(host, whole=False, holes=True), peer, linked))
        await asyncio.sleep(20)
        await sick.restart(boots=True, in_order=False)
        await simulation.becomes_well()
        assert sick.host.whole

    Simulation(0, tmp_path).play(story)


def test_the_volume_returns_after_both_hosts_have_lost_power(tmp_path):
    async def story(simulation):
        for computer in simulation.computers:
            await computer.stop_agent()
            computer.change(drbd.down)
            computer.notes.remove(DISK[1])
            computer.full_syncs = 0
        for computer in simulation.computers:
            computer.start_agent()
        await simulation.becomes_well()
        assert [computer.full_syncs for computer in simulation.computers] == [1, 1]

    Simulation(0, tmp_path).play(story)


@pytest.mark.parametrize("is_holder", [True, False])
def test_a_host_from_an_image_catches_up_after_both_have_lost_power(tmp_path, is_holder):
    async def story(simulation):
        old = next(computer for computer in simulation.computers if computer.host.primary == is_holder)
        image = old.mark
        await asyncio.sleep(20)
        for computer in simulation.computers:
            await computer.stop_agent()
            computer.change(drbd.down)
            computer.notes.remove(DISK[1])
        old.mark = image
        old.change(lambda host, peer, linked: (replace(host, whole=False, went_back=drbd.KNOWN), peer, linked))
        for computer in simulation.computers:
            computer.start_agent()
        await simulation.becomes_well()
        assert old.host.whole

    Simulation(0, tmp_path).play(story)


def lose_blocks(host, peer, linked):
    return replace(host, whole=False, holes=True), peer, linked


async def crash(computer):
    await computer.stop_agent()
    computer.change(drbd.down)
    computer.notes.remove(DISK[1])


@pytest.mark.parametrize("seed", range(3))
def test_a_copy_that_was_shut_down_in_order_wins_against_a_crashed_holder(tmp_path, seed):
    async def story(simulation):
        holder, other = sorted(simulation.computers, key=lambda computer: not computer.host.primary)
        await crash(holder)
        holder.change(lose_blocks)
        other.full_syncs = 0
        await other.restart(boots=True, in_order=True)
        holder.start_agent()
        await simulation.becomes_well()
        assert (holder.host.whole, other.full_syncs) == (True, 0)

    Simulation(seed, tmp_path).play(story)


@pytest.mark.parametrize("first", [0, 1])
def test_a_pair_that_crashed_while_unused_is_resynced_from_the_copy_that_was_current_last(tmp_path, first):
    async def story(simulation):
        simulation.is_wanted = False
        simulation.world = replace(simulation.world, log=replace(simulation.world.log, holder=""))
        await simulation.becomes_well()
        for computer in simulation.computers:
            await crash(computer)
        target, source = simulation.computers[first], simulation.computers[1 - first]
        target.change(lose_blocks)
        target.start_agent()
        await asyncio.sleep(30)
        source.start_agent()
        await simulation.becomes_well()
        assert target.host.whole

    Simulation(0, tmp_path).play(story)


@pytest.mark.parametrize("is_holder", [True, False])
def test_a_copy_whose_pool_loses_blocks_after_an_orderly_shutdown_is_filled_anew(tmp_path, is_holder):
    async def story(simulation):
        damaged = next(computer for computer in simulation.computers if computer.host.primary == is_holder)
        damaged.change(drbd.kill)
        await damaged.restart(boots=True, in_order=True)
        damaged.mark = -1
        damaged.change(lambda host, peer, linked: (replace(host, whole=False, went_back=drbd.KNOWN), peer, linked))
        await simulation.becomes_well()
        assert damaged.host.whole

    Simulation(0, tmp_path).play(story)


@pytest.mark.parametrize("is_holder", [True, False])
def test_the_image_of_a_host_that_was_off_is_noticed_before_any_write_has_raised_its_mark(tmp_path, is_holder):
    async def story(simulation):
        old = next(computer for computer in simulation.computers if computer.host.primary == is_holder)
        old.raise_marks = AsyncMock(return_value=["it is too early"])
        await asyncio.sleep(20)
        old.change(drbd.kill)
        await old.restart(boots=True, in_order=True)
        image = old.mark
        await simulation.becomes_well()
        await crash(old)
        old.mark = image
        old.change(lambda host, peer, linked: (replace(host, whole=False, went_back=drbd.KNOWN), peer, linked))
        old.start_agent()
        await simulation.becomes_well()
        assert old.host.whole

    Simulation(0, tmp_path).play(story)
