"""Volumes from before level 3 keep the modes that they were registered with, whatever their capabilities say."""

import pytest

from tests.registry.core.machine import Machine, allocation, machine_with_plugin, volume
from volstore.registry.api.kept.restoring import _registering
from volstore.registry.api.volumes.histories import as_of
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, READY_TO_FREE, WRITE
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.legacy.commands import ClaimVolumeV2, ClaimVolumeV3, RegisterVolumesV1, RegisterVolumesV2
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Capability, shown_modes

ONE, MANY = Capability("single-node-writer", "file-system"), Capability("multi-node-multi-writer", "file-system")
READERS = Capability("multi-node-reader-only", "file-system")


def stored(modes, *capabilities):
    """A volume as the first release registers it, and two allocations of different jobs and nodes."""
    machine = machine_with_plugin()
    machine.done(
        RegisterVolumesV1("default", (volume(access_mode=modes.access_mode, requested_capabilities=capabilities),))
    )
    machine.done(PutAllocations((allocation("a1"), allocation("a2", node_id="n2", job_id="other"))))
    return machine


def claim(id, mode=WRITE, kind=ClaimVolume, **modes):
    return kind("default", "v", id, mode, **modes)


def release(machine: Machine, *ids):
    for id in ids:
        machine.done(ReleaseClaim("default", "v", id, READY_TO_FREE))


def writers(machine: Machine):
    """How many of the two get in. They leave again."""
    admitted = [id for id in ("a1", "a2") if machine.do(claim(id)).status == 200]
    release(machine, *admitted)
    return len(admitted)


@pytest.mark.parametrize(
    ("modes", "capabilities", "admitted"),
    [(ONE, [MANY], 1), (ONE, [MANY, ONE], 1), (READERS, [MANY], 0), (MANY, [ONE], 2), (MANY, [ONE, MANY], 2)],
)
def test_the_stored_mode_holds_after_each_use_and_in_a_snapshot(modes, capabilities, admitted):
    machine = stored(modes, *capabilities)
    for _ in range(2):
        assert writers(machine) == admitted
        assert shown_modes(machine.volume("v")) == (modes.access_mode, modes.attachment_mode)
        assert machine.restored().fsm.digest() == machine.fsm.digest()
        machine = machine.restored()


@pytest.mark.parametrize("capabilities", [[MANY], [MANY, ONE]])
def test_a_claim_cannot_ask_for_a_wider_mode(capabilities):
    refused = stored(ONE, *capabilities).do(claim("a1", access_mode=MANY.access_mode))
    assert (refused.status, "only as one of: single-node-writer" in refused.text) == (409, True)


def test_a_volume_without_a_mode_of_its_own_offers_all_capabilities_after_each_use():
    machine = stored(ONE, ONE, MANY, READERS)
    for wanted in (MANY, READERS):
        machine.done(claim("a1", READ, access_mode=wanted.access_mode))
        release(machine, "a1")
        assert writers(machine) == 1


def test_a_claim_of_level_3_keeps_its_effect():
    machine = stored(ONE, MANY)
    assert [machine.do(claim(id, kind=ClaimVolumeV3)).status for id in ("a1", "a2")] == [200, 200]


@pytest.mark.parametrize("capabilities", [[MANY], [ONE, MANY]])
def test_a_mode_that_a_claim_of_level_3_replaced_comes_back_from_the_history(capabilities):
    machine = stored(ONE, *capabilities)
    machine.done(claim("a1", kind=ClaimVolumeV3, access_mode=MANY.access_mode))
    release(machine, "a1")
    assert writers(machine) == 1


def test_the_mode_of_a_forgotten_claim_lets_no_more_writers_in():
    machine = stored(ONE, ONE, MANY)
    machine.done(BoundHistory(HistoryBounds(changes=1)))
    machine.done(claim("a1", kind=ClaimVolumeV3, access_mode=MANY.access_mode))
    release(machine, "a1")
    assert writers(machine) == 1


def test_the_same_definition_keeps_the_stored_mode_and_another_one_ends_it():
    machine = stored(ONE, MANY)
    machine.done(RegisterVolumes((volume(access_mode=ONE.access_mode, requested_capabilities=(MANY,)),)))
    assert writers(machine) == 1
    machine.done(RegisterVolumes((volume(access_mode="", attachment_mode="", requested_capabilities=(MANY,)),)))
    assert (writers(machine), shown_modes(machine.volume("v"))) == (2, ("", ""))


@pytest.mark.parametrize("capabilities", [[MANY], [MANY, ONE]])
def test_a_volume_that_is_brought_back_keeps_the_stored_mode(capabilities):
    machine = stored(ONE, *capabilities)
    again = _registering(machine.volume("v"))
    machine.done(DeregisterVolume("default", "v"))
    machine.done(again)
    assert writers(machine) == 1


def test_a_removed_volume_has_its_modes_in_the_history():
    machine = machine_with_plugin()
    index = machine.done(RegisterVolumes((volume(),))).index
    machine.done(DeregisterVolume("default", "v"))
    assert shown_modes(as_of(machine.restored().state, "default", "v", index)) == (volume().access_mode, "file-system")


@pytest.mark.parametrize(
    ("access", "statuses"),
    [
        ("multi-node-reader-only", [409, 409, 409]),
        ("single-node-single-writer", [200, 409, 409]),
        ("multi-node-multi-writer", [200, 200, 409]),
    ],
)
def test_a_claim_of_level_2_admits_the_writers_of_one_job_at_most(access, statuses):
    machine = stored(ONE)
    machine.done(RegisterVolumesV2((volume(access_mode=access),)))
    machine.done(PutAllocations((allocation("same-job"),)))
    assert [machine.do(claim(id, kind=ClaimVolumeV2)).status for id in ("a1", "same-job", "a2")] == statuses
    machine.done(claim("same-job", READ, kind=ClaimVolumeV2))
