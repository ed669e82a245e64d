"""A register stores the modes and the bounds that it gives, unless a claim depends on the stored modes."""

import pytest

from tests.registry.core.attachments.helpers import fleet, release, report, take
from tests.registry.core.claimable import held
from tests.registry.core.machine import machine_with_plugin, volume
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.volumes.rows import READER_AS_INIT_WRITES, READER_ONLY, Capability, MountOptions


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("top_level", [False, True])
@pytest.mark.parametrize(("given", "stored"), [(READER_AS_INIT_WRITES, READER_ONLY), ("single-node-writer",) * 2])
def test_a_volume_for_readers_or_for_raw_blocks_is_stored_as_such(exists, top_level, given, stored):
    machine, modes = machine_with_plugin(), {"access_mode": given, "attachment_mode": "block-device"}
    if exists:
        machine.register(volume())
    if not top_level:
        modes = {"access_mode": "", "attachment_mode": "", "requested_capabilities": (Capability(**modes),)}
    assert machine.register(volume(**modes)).status == 200
    row, expected = machine.volume("v"), Capability(stored, "block-device")
    assert (Capability(row.access_mode, row.attachment_mode), *row.requested_capabilities) == (expected, expected)


@pytest.mark.parametrize("capabilities", [(), (Capability("multi-node-single-writer", "file-system"),)])
@pytest.mark.parametrize(("given", "stored"), [((0, 0), (10, 20)), ((15, 0), (15, 0)), ((0, 30), (0, 30))])
def test_the_bounds_stay_only_if_neither_is_given(capabilities, given, stored):
    machine = machine_with_plugin()
    for low, high in ((10, 20), given):
        asked = volume(requested_capabilities=capabilities, requested_capacity_min=low, requested_capacity_max=high)
        assert machine.register(asked).status == 200
    assert (machine.volume("v").requested_capacity_min, machine.volume("v").requested_capacity_max) == stored


@pytest.fixture(params=["reader", "writer", "writer that is leaving"])
def in_use(request):
    machine = fleet(attaches=False)
    assert take(machine, "a1", READ if request.param == "reader" else WRITE) == (200, "")
    if "leaving" in request.param:
        release(machine, "a1")
        assert held(machine) == ([], [], ["a1"])
    return machine


@pytest.mark.parametrize(
    "change",
    [
        {"parameters": {"share": "other"}},
        {"access_mode": "multi-node-multi-writer"},
        {"mount_options": MountOptions(fs_type="xfs")},
    ],
)
def test_any_claim_keeps_a_register_from_changing_how_the_disk_is_used(in_use, change):
    changed = volume(**{"access_mode": "single-node-writer"} | change)
    assert in_use.register(changed).status == 409
    release(in_use, "a1")
    report(in_use)
    assert in_use.register(changed).status == 200


def test_any_claim_keeps_its_mode_when_a_register_puts_a_wider_mode_first(in_use):
    modes = tuple(Capability(mode, "file-system") for mode in ("multi-node-multi-writer", "single-node-writer"))
    assert in_use.register(volume(access_mode="", attachment_mode="", requested_capabilities=modes)).status == 200
    assert in_use.volume("v").access_mode == "single-node-writer"
    assert "for one node at a time" in take(in_use, "a2", WRITE)[1]
