"""What protects a volume in a registry without node agents: the rights to its disk and its secrets, `cas`, and the
bin. Each rule begins with level 15, so each test also shows what the same commands do in a log of 0.7."""

import pytest
from msgspec.structs import replace

from tests.registry.core.acl.access import do_as, hashed, put_policy, put_token
from tests.registry.core.machine import (
    allocation,
    claim_volume,
    machine_with_plugin,
    node,
    put_managed_node,
    put_volumes,
    volume,
)
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.kept import making_room
from volstore.registry.core.kept.commands import ForgetKept, RestoreVolume
from volstore.registry.core.lifecycle.commands import RegisterAndExpand
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.schedules.commands import SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.cas import IfUnchanged
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import REDACTED, MountOptions

KEY = ("default", "v")
ALIAS = volume("alias", namespace="other", external_id="ext-v")
AT_BOTH_LEVELS = pytest.mark.parametrize("level", [14, LEVEL])


def site(level=LEVEL, **fields):
    machine = machine_with_plugin(level)
    machine.done(PutNamespace("other"))
    machine.done(put_volumes("default", (volume(**fields),)))
    return machine


def status_with(machine, command, **capabilities):
    """The status that a token gets which has these capabilities, by namespace."""
    rules = [f'namespace "{name}" {{ capabilities = {list(its)} }}' for name, its in capabilities.items()]
    name = f"t{machine.state.index}"
    put_policy(machine, name, "\n".join([*rules, 'plugin { policy = "read" }']).replace("'", '"'))
    put_token(machine, name, name)
    return do_as(machine, Caller(name, hashed(name)), command).status


WRITES, MOUNTS = ["csi-write-volume"], ["csi-write-volume", "csi-mount-volume"]


@AT_BOTH_LEVELS
@pytest.mark.parametrize(
    "command",
    [
        RegisterVolumes((ALIAS,)),
        RegisterAndExpand((ALIAS,)),
        RegisterWithFacts(RegisterVolumes((ALIAS,)), {("other", "alias"): {"protected": "true"}}),
        IfUnchanged(RegisterVolumes((ALIAS,)), {("other", "alias"): 0}),
    ],
)
def test_a_second_name_needs_the_right_to_write_where_the_disk_belongs(level, command):
    assert status_with(site(level), command, other=MOUNTS) == (403 if level == LEVEL else 200)
    assert status_with(site(level), command, other=WRITES, default=WRITES) == 200


def test_a_second_name_that_exists_can_be_changed_without_the_owner():
    machine = site()
    machine.done(RegisterVolumes((ALIAS,)))
    assert status_with(machine, RegisterVolumes((replace(ALIAS, context={"a": "b"}),)), other=WRITES) == 200


def test_a_disk_is_free_for_others_once_its_owner_has_forgotten_it():
    machine = site()
    machine.done(DeregisterVolume(*KEY))
    assert status_with(machine, RegisterVolumes((ALIAS,)), other=WRITES) == 403
    machine.done(ForgetKept(*KEY))
    assert status_with(machine, RegisterVolumes((ALIAS,)), other=WRITES) == 200
    assert status_with(machine, RegisterVolumes((volume(),)), default=WRITES) == 403


@AT_BOTH_LEVELS
@pytest.mark.parametrize(("first", "second"), [("disk", ""), ("", "disk"), ("", "")])
def test_a_volume_without_an_external_id_names_the_disk_that_has_its_id(level, first, second):
    machine = site(level)
    names = [
        volume("disk", namespace=namespace, external_id=external_id, access_mode="single-node-writer")
        for namespace, external_id in (("default", first), ("other", second))
    ]
    machine.done(RegisterVolumes(names[:1]))
    machine = machine.restored()
    assert status_with(machine, RegisterVolumes(names[1:]), other=MOUNTS) == (403 if level == LEVEL else 200)
    assert status_with(machine, RegisterVolumes(names[1:]), other=WRITES, default=WRITES) == 200
    statuses = []
    for name in names:
        machine.report(id := f"of-{name.namespace}")
        machine.done(PutAllocations((allocation(id, namespace=name.namespace, node_id=id, job_id=id),)))
        statuses.append(machine.do(claim_volume(name.namespace, "disk", id, WRITE)).status)
    assert statuses == [200, 409 if level == LEVEL else 200]


def test_the_id_of_a_deregistered_volume_without_an_external_id_is_free():
    machine = site(external_id="")
    machine.done(DeregisterVolume(*KEY))
    assert status_with(machine, RegisterVolumes((replace(ALIAS, external_id="v"),)), other=WRITES) == 200


def with_kept_alias():
    machine = site()
    machine.done(RegisterVolumes((ALIAS,)))
    machine.done(DeregisterVolume("other", "alias"))
    return machine


def test_a_namespace_forgets_its_second_name_without_the_owner():
    machine = with_kept_alias()
    assert status_with(machine, ForgetKept("other", "alias"), default=WRITES) == 403
    assert status_with(machine, ForgetKept("other", "alias"), other=WRITES) == 200
    assert status_with(machine, RegisterVolumes((ALIAS,)), other=WRITES) == 403


def test_a_second_name_is_restored_with_the_rights_that_its_register_needs():
    machine, restore = with_kept_alias(), RestoreVolume("other", "alias")
    machine.done(DeregisterVolume(*KEY))
    assert status_with(machine, restore, other=MOUNTS) == 403
    assert status_with(machine.restored(), restore, other=WRITES, default=WRITES) == 200
    machine.done(ForgetKept(*KEY))
    assert status_with(machine, restore, other=WRITES) == 200


SECRET, PASSWORD = {"secrets": {"key": "k"}}, {"mount_options": MountOptions("cifs", ("password=p",))}
MOVED = {"context": {"server": "elsewhere"}}


@pytest.mark.parametrize(
    ("stored", "given", "status"),
    [
        (SECRET, MOVED, 403),
        (SECRET, {"mount_options": MountOptions("", ("addr=elsewhere",))}, 403),
        (PASSWORD, MOVED, 403),
        (PASSWORD, MOVED | {"mount_options": MountOptions("cifs", (REDACTED,))}, 403),
        (SECRET | {"parameters": {"source": "here"}}, {"parameters": {"source": "elsewhere"}}, 403),
        (PASSWORD, {"parameters": {"source": "elsewhere"}}, 403),
        (SECRET | {"parameters": {"source": "here"}}, {"parameters": {"source": "here"}}, 200),
        (SECRET, {}, 200),
        ({"mount_options": MountOptions("ext4", ("noatime",))}, MOVED, 200),
    ],
)
def test_sending_kept_secrets_elsewhere_needs_the_right_to_mount(stored, given, status):
    change = RegisterVolumes((volume(**given),))
    assert status_with(site(**stored), change, default=WRITES) == status
    assert status_with(site(**stored), change, default=MOUNTS) == 200


@pytest.mark.parametrize(("level", "status"), [(15, 200), (LEVEL, 403)])
@pytest.mark.parametrize(
    ("stored", "given"), [(SECRET, {"secrets": {"key": "own"}}), (PASSWORD, {"mount_options": MountOptions()})]
)
def test_replacing_secrets_needs_the_right_to_mount(stored, given, level, status):
    change = RegisterVolumes((volume(**MOVED, **given),))
    assert status_with(site(level, **stored), change, default=WRITES) == status
    assert status_with(site(level, **stored), change, default=MOUNTS) == 200


@pytest.mark.parametrize(("level", "status"), [(15, 200), (LEVEL, 409)])
def test_a_register_must_speak_of_the_secrets_of_a_kept_volume(level, status):
    machine = site(level, **SECRET, external_id="disk")
    machine.done(DeregisterVolume(*KEY))
    assert status_with(machine, RegisterVolumes((volume(external_id="disk"),)), default=MOUNTS) == status


@AT_BOTH_LEVELS
@pytest.mark.parametrize(
    "change", [SetFacts(*KEY, {"protected": "true"}), SetFailover(*KEY, "manual"), SetSchedule(*KEY, OFF)]
)
def test_cas_notices_a_changed_fact_but_not_a_repeated_one(level, change):
    machine = site(level)
    read = machine.volume("v").modify_index
    machine.done(change)
    moved = machine.volume("v").modify_index
    machine.done(change)
    assert machine.volume("v").modify_index == moved
    status = machine.do(IfUnchanged(RegisterVolumes((volume(),)), {KEY: read})).status
    assert status == (409 if level == LEVEL else 200)


@AT_BOTH_LEVELS
def test_a_deregistered_volume_is_in_the_bin_with_its_secrets(level):
    machine = site(level, **SECRET)
    machine.done(DeregisterVolume(*KEY))
    assert len(machine.state.kept.named(*KEY)) == (level == LEVEL)
    if level == LEVEL:
        machine.done(RestoreVolume(*KEY))
        assert machine.volume("v").secrets == SECRET["secrets"]


@pytest.mark.parametrize("has_agent", [False, True])
def test_short_lived_volumes_pile_up_in_the_bin_only_if_a_node_agent_could_mount_them(monkeypatch, has_agent):
    monkeypatch.setattr(making_room, "NEWEST", 8)
    monkeypatch.setattr(making_room, "AT_ONCE", 4)
    machine = site().measured()
    if has_agent:
        machine.done(put_managed_node(node()))
    machine.clock += 25 * 3600 * 10**9
    machine.done(DeregisterVolume(*KEY))
    for number in range(39):
        machine.register(volume(f"ci-{number}"))
        machine.done(DeregisterVolume("default", f"ci-{number}"))
        machine = machine.restored() if number == 20 else machine
    kept = [row.volume.id for row in machine.state.kept.in_namespace("default")]
    assert kept == ["v", *(f"ci-{number}" for number in range(0 if has_agent else 30, 39))]
    assert len(machine.state.lifecycle.disks.rows) == len(kept)


@pytest.mark.parametrize("is_remade", [False, True])
@pytest.mark.parametrize("is_deregistered", [False, True])
def test_the_disk_of_a_deleted_namespace_is_guarded_by_the_namespace_that_has_it_now(is_remade, is_deregistered):
    machine, former = site(), volume("former", namespace="gone", external_id="left")
    machine.done(PutNamespace("gone"))
    machine.done(RegisterVolumes((former,)))
    machine.done(DeregisterVolume("gone", "former"))
    machine.done(DeleteNamespace("gone"))
    assert status_with(machine, RegisterVolumes((volume("heir", external_id="left"),)), default=WRITES) == 200
    if is_deregistered:
        machine.done(DeregisterVolume("default", "heir"))
    if is_remade:
        machine.done(PutNamespace("gone"))
        assert status_with(machine, RegisterVolumes((former,)), gone=MOUNTS) == 403
    third = RegisterVolumes((replace(ALIAS, external_id="left"),))
    assert status_with(machine, third, other=MOUNTS) == 403
    assert status_with(machine, third, other=WRITES, default=WRITES) == 200
