"""Registering again: what becomes of each field, while the volume is unused and while it is in use."""

import pytest

from tests.registry.core.machine import (
    Machine,
    allocation,
    fingerprint,
    machine_with_plugin,
    node,
    put_node,
    volume,
)
from tests.registry.core.volumes.helpers import FULL, READER, WRITER, ZONE_A, but, merge
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.merging import check_merge
from volstore.registry.core.volumes.rows import (
    REDACTED,
    Capability,
    DatedVolume,
    MountOptions,
    Topology,
    TopologyRequest,
    Volume,
)
from volstore.registry.core.volumes.validation import size

SHARED = Capability("multi-node-multi-writer", "file-system")
BARE = Volume(
    id="v",
    plugin_id="p",
    mount_options=FULL.mount_options,
    requested_capabilities=FULL.requested_capabilities,
    requested_topologies=ZONE_A,
)
"""What keeps all that can be kept."""
BEGIN = "volume exists: v: cannot be updated so: unable to update volume: "


def registered(*, used: bool = False) -> Machine:
    """FULL, where `used` by a writer as single-node-writer."""
    machine = machine_with_plugin()
    assert merge(machine, FULL) == (200, "")
    if used:
        machine.done(PutAllocationsAnywhere((allocation(),)))
        machine.done(ClaimVolume("default", "v", "a1", WRITE))
    return machine


def test_a_new_volume_is_as_it_was_given_and_dated() -> None:
    row = registered().volume("v")
    assert isinstance(row, DatedVolume)
    assert row.create_time == row.modify_time == 1_700_000_002 * 10**9
    assert row.topologies == ZONE_A.required
    assert (row.access_mode, row.attachment_mode, row.in_use) == ("single-node-writer", "file-system", False)
    assert (row.provider, row.provider_version) == ("ebs", "1.0")


def test_given_topologies_stand_before_those_that_were_asked_for() -> None:
    machine = machine_with_plugin()
    there = (Topology({"zone": "b"}, flat=True),)
    assert merge(machine, but(FULL, topologies=there)) == (200, "")
    assert machine.volume("v").topologies == there


@pytest.mark.parametrize("used", [False, True])
@pytest.mark.parametrize("given", [FULL, BARE])
def test_the_same_again_is_good_and_absent_is_as_it_was(given: Volume, used: bool) -> None:
    machine = registered(used=used)
    before = machine.volume("v")
    assert merge(machine, given) == (200, "")
    assert machine.volume("v") is before
    assert before.in_use is used


@pytest.mark.parametrize("used", [False, True])
@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"name": "other"}, 'volume name cannot be updated from "name" to "other"'),
        ({"external_id": "other"}, 'volume external ID cannot be updated from "ext" to "other"'),
        ({"clone_id": "other"}, 'volume clone ID cannot be updated from "clone" to "other"'),
        ({"clone_id": "", "snapshot_id": "s"}, 'volume snapshot ID cannot be updated from "" to "s"'),
        ({"plugin_id": "q"}, 'volume plugin ID cannot be updated from "p" to "q"'),
        ({"parameters": {"type": "io2"}}, "volume parameters cannot be updated"),
        (
            {"requested_topologies": TopologyRequest(required=(Topology({"zone": "b"}),))},
            "volume topology request update was not compatible with existing topology",
        ),
        (
            {"requested_topologies": None},
            "volume topology request update was not compatible with existing topology",
        ),
        (
            {"requested_capacity_min": 0, "requested_capacity_max": 4 * 10**9},
            "max requested capacity (4 GB) less than or equal to current (6 GB)",
        ),
        (
            {"name": "other", "parameters": {"a": "b"}},
            'volume name cannot be updated from "name" to "other", volume parameters cannot be updated',
        ),
    ],
)
def test_a_field_that_names_or_makes_the_storage_stays(changes: dict[str, object], text: str, used: bool) -> None:
    machine = registered(used=used)
    machine.report("n2", node_plugins={"q": fingerprint()})
    before = machine.volume("v")
    if not used and changes.keys() <= {"name", "parameters"}:
        machine.state.level = 14  # Later levels let an unused volume change these.
    status, told = merge(machine, but(FULL, **changes))
    assert (status, told.partition(": claimed by ")[0]) == (409, BEGIN + text)
    assert ("claimed by allocation a1" in told) is used
    assert machine.volume("v") is before


@pytest.mark.parametrize("used", [False, True])
@pytest.mark.parametrize(
    "changes",
    [
        {"secrets": {"password": "new"}},
        {"context": {"share": "b"}},
        {"requested_capabilities": (WRITER, SHARED)},
        {"requested_capacity_min": 7 * 10**9},
        {"requested_capacity_max": 7 * 10**9},
    ],
)
def test_a_secret_that_is_rotated_is_replaced(changes: dict[str, object], used: bool) -> None:
    machine = registered(used=used)
    assert merge(machine, but(FULL, **changes)) == (200, "")
    row = machine.volume("v")
    assert {name: getattr(row, name) for name in changes} == changes
    assert (row.access_mode, row.in_use) == ("single-node-writer", used)


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        (
            {"requested_capabilities": (SHARED, READER)},
            "volume requested capabilities update was not compatible with existing capability in use "
            "(single-node-writer file-system)",
        ),
        (
            {"requested_capabilities": (Capability("single-node-writer", "block-device"),)},
            "volume requested capabilities update was not compatible with existing capability in use "
            "(single-node-writer file-system)",
        ),
        ({"mount_options": MountOptions()}, "can not update mount options while volume is in use"),
        (
            {"mount_options": MountOptions("xfs", ("user=xyzzy",))},
            "can not update mount options while volume is in use",
        ),
    ],
)
def test_a_setting_that_a_mount_relies_on_changes_only_while_nobody_holds_the_volume(
    changes: dict[str, object], text: str
) -> None:
    machine = registered(used=True)
    status, told = merge(machine, but(FULL, **changes))
    assert (status, told.partition(": claimed by ")[0]) == (409, BEGIN + text)
    machine.done(ReleaseClaim("default", "v", "a1", 3))
    assert merge(machine, but(FULL, **changes)) == (200, "")
    row = machine.volume("v")
    assert {name: getattr(row, name) or MountOptions() for name in changes} == changes
    assert row.access_mode == row.requested_capabilities[0].access_mode


@pytest.mark.parametrize("used", [False, True])
def test_flags_that_came_as_a_read_shows_them_stay_as_they_are(used: bool) -> None:
    machine = registered(used=used)
    shown = MountOptions("ext4", ("[REDACTED]",))
    assert merge(machine, but(FULL, mount_options=shown)) == (200, "")
    assert machine.volume("v").mount_options == FULL.mount_options
    status, text = merge(machine, but(FULL, id="w", external_id="w", mount_options=shown))
    assert status == 400
    assert 'MountOptions.MountFlags ["[REDACTED]"] is what a read shows' in text


def test_a_topology_request_of_a_volume_without_topologies_is_dropped() -> None:
    machine = machine_with_plugin()
    assert merge(machine, but(FULL, requested_topologies=None)) == (200, "")
    assert merge(machine, FULL) == (200, "")
    row = machine.volume("v")
    assert (row.requested_topologies, row.topologies) == (None, ())


def test_each_volume_is_in_its_own_namespace_and_all_or_none_are_registered() -> None:
    machine = registered()
    assert merge(machine, but(FULL, id="x"), but(FULL, id="x", namespace="nope")) == (
        400,
        "volume x is in nonexistent namespace nope: validation: a volume is registered in a namespace that exists",
    )
    assert machine.state.volume("default", "x") is None
    assert merge(machine, but(FULL, id="x"), but(FULL, id="x"))[1] == 'validation: volume id "x" is given twice'
    assert merge(machine)[1] == "missing volume definition"


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"id": "."}, 'volume id "." can\'t be read back: in a path it is a step, and no name'),
        ({"id": ".."}, 'volume id ".." can\'t be read back: in a path it is a step, and no name'),
        (
            {"requested_topologies": TopologyRequest(required=(Topology(),))},
            "required topology is missing segments field",
        ),
        (
            {"requested_topologies": TopologyRequest(preferred=(Topology({}),))},
            "preferred topology is missing segments field",
        ),
        (
            {"requested_capacity_min": 10**10, "requested_capacity_max": 5 * 10**9},
            "max requested capacity (5 GB) less than or equal to min (10 GB)",
        ),
        ({"capacity": -1}, "Capacity is -1: it is a number of bytes, at least 0"),
        (
            {"requested_capabilities": (Capability("x", "file-system"),)},
            'RequestedCapabilities[0]: unknown access mode "x", one of: single-node-reader-only, single-node-writer, '
            "multi-node-reader-only, multi-node-single-writer, multi-node-multi-writer, single-node-single-writer, "
            "single-node-multi-writer, single-node-reader",
        ),
    ],
)
def test_input_that_is_malformed_is_refused(changes: dict[str, object], text: str) -> None:
    machine = machine_with_plugin()
    assert merge(machine, but(FULL, **changes)) == (400, f"validation: {text}")


def test_the_mode_that_init_writes_is_read_as_reader_only() -> None:
    machine = machine_with_plugin()
    odd = Capability("single-node-reader", "file-system")
    plain = Capability("single-node-reader-only", "file-system")
    given = but(FULL, requested_capabilities=(odd, plain, WRITER))
    assert merge(machine, given) == (200, "")
    assert machine.volume("v").requested_capabilities == (plain, WRITER)
    assert merge(machine, given) == (200, "")


@pytest.mark.parametrize("mode", ["single-node-single-writer", "single-node-multi-writer"])
def test_modes_of_csi_1_5_are_taken(mode: str) -> None:
    machine = machine_with_plugin()
    assert machine.do(RegisterVolumes((volume(access_mode=mode),))).status == 200
    assert machine.volume("v").requested_capabilities == (Capability(mode, "file-system"),)


def test_another_provider_is_another_volume() -> None:
    machine = registered()
    machine.done(put_node(node(node_plugins={"p": fingerprint(provider="nfs")})))
    status, text = merge(machine, FULL)
    assert (status, "volume identity cannot be updated: v" in text) == (409, True)


def test_every_refusal_but_a_missing_plugin_tells_terraform_to_give_up() -> None:
    machine = registered(used=True)
    for given in (
        (),
        (but(FULL, id=""),),
        (but(FULL, namespace="nope"),),
        (but(FULL, mount_options=None),),
        (but(FULL, requested_capabilities=(SHARED,)),),
        (but(FULL, requested_topologies=None),),
        (but(FULL, requested_capacity_max=10**9, requested_capacity_min=0),),
    ):
        refusal = check_merge(machine.state, RegisterVolumes(given), as_nomad=True)
        assert refusal is not None
        words = ("validation:", "already exist", "cannot be updated", "missing volume definition")
        assert any(word in refusal.text for word in words), refusal


def test_volumes_of_one_disk_find_each_other() -> None:
    machine = registered()
    machine.report("n2", node_plugins={"q": fingerprint()})
    merge(machine, but(FULL, id="w"), but(FULL, id="x", plugin_id="q"), but(FULL, id="y", external_id=""))
    state = machine.state
    for state in (machine.state, machine.restored().state):
        by_id = {id: [row.id for row in state.sharing_disk(state.volume("default", id) or FULL, 9)] for id in "vwxy"}
        assert by_id == {"v": ["w"], "w": ["v"], "x": [], "y": []}


@pytest.mark.parametrize(
    ("number", "text"),
    [(0, "0 B"), (999, "999 B"), (1500, "1.5 kB"), (5 * 10**9, "5 GB"), (15 * 10**9, "15 GB"), (2**63 - 1, "9.2 EB")],
)
def test_sizes_are_told_as_people_read_them(number: int, text: str) -> None:
    assert size(number) == text


def test_an_update_keeps_secrets_that_it_does_not_give() -> None:
    machine = registered()
    quiet = but(FULL, secrets={}, context={"share": "b"})
    machine.done(RegisterVolumes((quiet, but(FULL, id="w", secrets={})), keep_secrets=True))
    row, new = machine.volume("v"), machine.volume("w")
    assert (row.secrets, row.context) == ({"password": "old"}, {"share": "b"})
    assert new.secrets == {}
    machine.done(RegisterVolumes((but(FULL, secrets={"password": "new"}),), keep_secrets=True))
    assert machine.volume("v").secrets == {"password": "new"}
    assert machine.do(RegisterVolumes((but(quiet, external_id="other"),), keep_secrets=True)).status == 409


@pytest.mark.parametrize("keeps", [True, False])
@pytest.mark.parametrize("secrets", [{"password": "new"}, {}])
def test_below_level_15_secrets_stay_only_on_request_and_mount_options_never(keeps, secrets):
    machine = machine_with_plugin(14)
    machine.done(RegisterVolumes((FULL,)))
    machine.done(RegisterVolumes((but(FULL, secrets=secrets, mount_options=None),), keep_secrets=keeps))
    assert machine.volume("v").secrets == (FULL.secrets if keeps and not secrets else secrets)
    assert machine.volume("v").mount_options is None


@pytest.mark.parametrize("ids", ["v", "vw", "wv", "uvw"])
def test_a_volume_keeps_its_writer_in_a_batch_with_new_volumes(ids):
    machine = registered(used=True)
    before = machine.volume("v")
    machine.done(RegisterVolumes(tuple(BARE if id == "v" else volume(id) for id in ids)))
    after = machine.volume("v")
    assert (list(after.write_claims), after.external_id, after.create_index) == (["a1"], "ext", before.create_index)
    assert machine.state.volume_count() == len(ids)


def test_a_register_sets_no_maximum_below_the_capacity_that_it_states() -> None:
    assert merge(registered(), but(FULL, capacity=9 * 10**9, requested_capacity_max=8 * 10**9))[0] == 409


def test_the_flags_that_a_read_hides_are_not_stored_as_flags() -> None:
    machine = machine_with_plugin()
    assert merge(machine, but(FULL, mount_options=None)) == (200, "")
    assert "give the flags themselves" in merge(machine, but(FULL, mount_options=MountOptions("ext4", (REDACTED,))))[1]
