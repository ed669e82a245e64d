"""What a register may change of a volume with top-level modes, and registers that may only create."""

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.fleet import Fleet, wanted
from tests.registry.core.machine import allocation, machine_with_plugin, volume
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.merging import moves_kept_secrets
from volstore.registry.core.volumes.rows import REDACTED, Capability, MountOptions, Topology, TopologyRequest

KEY, ONE, MANY = ("default", "v"), "single-node-writer", "multi-node-multi-writer"
ZONE_A, ZONE_B = (Topology({"zone": "a"}),), (Topology({"zone": "b"}),)
GIVEN = volume(
    "v",
    access_mode=ONE,
    secrets={"password": "old"},
    context={"share": "a"},
    parameters={"type": "io1"},
    mount_options=MountOptions("ext4", ("addr=a",)),
    requested_topologies=TopologyRequest(required=ZONE_A),
)
OFFERED = replace(GIVEN, access_mode="", attachment_mode="", requested_capabilities=(Capability(ONE, "file-system"),))


def registered(given=GIVEN, *, used=False):
    machine = machine_with_plugin()
    machine.done(RegisterVolumes((given,)))
    if used:
        machine.done(PutAllocationsAnywhere((allocation(),)))
        machine.done(ClaimVolume(*KEY, "a1", WRITE))
    return machine


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("name", "other"),
        ("clone_id", "other"),
        ("snapshot_id", "other"),
        ("parameters", {"type": "gp3"}),
        ("requested_topologies", TopologyRequest(required=ZONE_B)),
        ("external_id", "other"),
    ],
)
@pytest.mark.parametrize(("given", "used"), [(GIVEN, False), (GIVEN, True), (OFFERED, False)])
def test_only_an_unused_volume_takes_another_definition_and_never_another_disk(name, value, given, used):
    machine = registered(given, used=used)
    takes = not used and (name in ("name", "parameters") or (given is GIVEN and name != "external_id"))
    assert machine.do(RegisterVolumes((replace(given, **{name: value}),))).status == (200 if takes else 409)
    row = machine.volume("v")
    assert getattr(row, name) == (value if takes else getattr(given, name))
    assert row.topologies == row.requested_topologies.required


@pytest.mark.parametrize("is_sent_back", [True, False])
@pytest.mark.parametrize("used", [True, False])
def test_the_access_mode_changes_only_while_nobody_uses_the_volume(is_sent_back, used):
    machine = registered(used=used)
    given = replace(GIVEN, access_mode=MANY, requested_capabilities=OFFERED.requested_capabilities * is_sent_back)
    assert machine.do(RegisterVolumes((given,))).status == (409 if used else 200)
    row = machine.volume("v")
    assert [row.access_mode] == [offer.access_mode for offer in row.requested_capabilities] == [ONE if used else MANY]


@pytest.mark.parametrize("name", ["context", "parameters"])
@pytest.mark.parametrize(("is_named", "used"), [(True, False), (True, True), (False, False)])
def test_a_field_is_cleared_only_on_request_and_while_nobody_uses_the_volume(name, is_named, used):
    machine = registered(used=used)
    machine.done(RegisterVolumes((replace(GIVEN, **{name: {}}),), empty={KEY: (name,) * is_named}))
    assert getattr(machine.volume("v"), name) == ({} if is_named and not used else getattr(GIVEN, name))


@pytest.mark.parametrize("status", [409, 412])
def test_a_register_that_may_only_create_changes_nothing_if_one_volume_exists(status):
    machine = registered()
    before = machine.volume("v")
    assert machine.do(RegisterVolumes((volume("new"), replace(GIVEN, secrets={})), if_exists=status)).status == status
    assert machine.state.oldest_volumes() == [before]
    machine.done(RegisterVolumes((volume("new"),), if_exists=status))


@pytest.mark.parametrize(
    ("changes", "empty", "moves"),
    [
        ({}, (), False),
        ({"context": {"share": "b"}}, (), True),
        ({"context": {"share": "b"}, "secrets": {"password": "own"}}, (), False),
        ({"context": {}}, (), False),
        ({"context": {}}, ("context",), True),
        ({"mount_options": MountOptions("ext4", ("addr=b",))}, (), True),
        ({"mount_options": MountOptions("ext4", (REDACTED,))}, (), False),
    ],
)
def test_which_changes_could_send_the_stored_secrets_to_another_server(changes, empty, moves):
    given = replace(GIVEN, **{"secrets": {}} | changes)
    assert (
        moves_kept_secrets(registered().state, given, RegisterVolumes((given,), empty={("default", given.id): empty}))
        == moves
    )


@pytest.mark.usefixtures("no_bin")
def test_a_register_neither_resizes_a_disk_that_was_made_here_nor_takes_one_that_is_being_deleted():
    fleet = Fleet()
    made = fleet.create()
    fleet.done(RegisterVolumes((wanted(capacity=1),)))
    assert fleet.volume("v").capacity == made.capacity > 1
    fleet.done(DeleteVolume(*KEY))
    assert fleet.do(RegisterVolumes((wanted("w", external_id=made.external_id),))).status == 409


@pytest.mark.parametrize("used", [True, False])
def test_mount_flags_change_only_while_nobody_uses_the_volume(used):
    machine, options = registered(used=used), MountOptions("ext4", ("sync",))
    assert machine.do(RegisterVolumes((replace(GIVEN, mount_options=options),))).status == (409 if used else 200)
    assert machine.volume("v").mount_options == (GIVEN.mount_options if used else options)


@pytest.mark.parametrize(
    ("changes", "status"),
    [({"capacity": 30}, 200), ({"requested_capacity_max": 20}, 200), ({"requested_capacity_max": 19}, 409)],
)
def test_a_disk_that_was_made_elsewhere_takes_a_stated_size_and_no_limit_below_its_size(changes, status):
    machine = registered(replace(OFFERED, capacity=20))
    assert machine.do(RegisterVolumes((replace(OFFERED, **changes),))).status == status
    assert machine.volume("v").capacity == changes.get("capacity", 20)
