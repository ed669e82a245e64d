"""A register stores the modes and the bounds that it gives, for a new volume as for an existing one."""

import pytest

from tests.core.machine import machine_with_plugin, volume
from volstore.core.volumes.rows import READER_AS_INIT_WRITES, READER_ONLY, Capability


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
        machine.register(
            volume(requested_capabilities=capabilities, requested_capacity_min=low, requested_capacity_max=high)
        )
    assert (machine.volume("v").requested_capacity_min, machine.volume("v").requested_capacity_max) == stored
