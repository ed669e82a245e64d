"""Feature levels: the commands that a build may send to older members, and those that it may get itself."""

from copy import copy

import msgspec
import pytest

from tests.registry.core.legacy.machine import Machine, machine_with_plugin
from tests.registry.core.machine import allocation, controller, fingerprint, node, volume
from tests.registry.core.store.filled import filled
from tests.registry.core.store.helpers import begin_restore
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import (
    BootstrapAcl,
    OfferSession,
    OpenSession,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutJobPolicy,
    RoleName,
)
from volstore.registry.core.acl.methods import PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import JobAcl, MethodConfig
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.claims.commands import ClaimKey, ReleaseClaim, SweepClaimsOfGoneAllocations
from volstore.registry.core.cluster_commands import AdoptLevel, NoteLeader
from volstore.registry.core.codec import Stamped, UnknownCommand, encode
from volstore.registry.core.commands import DECLARATIONS, level_of
from volstore.registry.core.conditions.commands import OnlyIf
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.host_volumes.commands import PutHostVolume
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.legacy.commands import (
    AdoptRestore,
    ClaimVolumeV2,
    ClaimVolumeV3,
    DrainNode,
    FenceNodeV1,
    PutAllocationsV1,
    PutAllocationsV2,
    PutManagedNode,
    PutNode,
    RegisterVolumesV1,
    RegisterVolumesV2,
    ReplaceState,
    ReportNodeV1,
    UpdateDrainV1,
)
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode, PutNodePool, SetEligibility
from volstore.registry.core.nodes.rows import Drain, FullFingerprint, NodeInfo, NodePool, ReportedNode
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.restores.commands import RestorePiece
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.snapshot import MAGIC
from volstore.registry.core.volumes.cas import IfUnchanged
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.server.proposals import KnownMember, lacking, too_old

OLD = KnownMember("s1", {"version": "0.1.0", "level": "8"})
NEW = KnownMember("s2", {"version": "0.2.0", "level": "9"})

FIRST_LEVEL = {
    "AbandonRestore": "id",
    "BeginRestore": "id size digest",
    "BootstrapAcl": "accessor_id secret_hash reset_index",
    "ClaimVolumeV1": "namespace id allocation_id mode state node_id",
    "CommitRestore": "id",
    "DeleteAclPolicy": "name",
    "DeleteAclToken": "accessor_id",
    "DeleteAllocation": "id",
    "DeleteNamespace": "name",
    "DeleteNode": "id if_modify_index",
    "DeregisterVolume": "namespace id force",
    "DetachVolume": "namespace id node_id",
    "PutAclPolicy": "name description text rules",
    "PutAclTokenV1": "accessor_id secret_hash name kind policies global_ ttl",
    "PutAllocationsV1": "allocations",
    "PutNamespaceV1": "name description",
    "PutNode": "node",
    "RegisterVolumesV1": "namespace volumes",
    "RestorePiece": "id number data",
    "SetNodeStatus": "id status if_modify_index",
    "SweepClaims": "claims",
}
"""The commands of level 1 with their fields. They never change: new behaviour is a new kind with a new level."""
SECOND_LEVEL = {
    "AdoptRestore": "id",
    "AdvanceTime": "base elapsed wall",
    "CancelOperation": "id",
    "DrainNode": "node_id on",
    "FenceNodeV1": "node_id on reason force",
    "PutManagedNode": "node",
    "ReleaseClaim": "namespace id allocation_id state node_id force",
    "PutAllocationsV2": "allocations",
    "ReportAttachmentsV1": "node_id boot_id work_index volumes unexpected",
    "ReportOutcomeV1": "id attempt code message publish_context",
    "SweepNode": "id if_modify_index down_for running",
    "ClaimVolumeV2": "namespace id allocation_id mode node_id path",
}
THIRD_LEVEL = {
    "DeleteAclRole": "id",
    "DeleteAuthMethod": "name",
    "DeleteBindingRule": "id",
    "DeleteGroupClaim": "id",
    "DeleteHostVolume": "id force if_modify_index",
    "DeleteNodePool": "name",
    "EndDrain": "id",
    "SweepClaimsOfGoneAllocations": "claims",
    "PutAclToken": (
        "accessor_id secret_hash name kind policies roles global_ ttl expiration_time lasts node_id sealed"
    ),
    "LogIn": "method method_index rules subject accessor_id secret_hash name policies roles management",
    "RegisterVolumesV2": "volumes",
    "OfferSession": "accessor_id secret_hash",
    "OpenSession": "one_time_hash accessor_id secret_hash lasts",
    "PutAclRole": "id name description policies new",
    "PutAuthMethod": "name kind locality max_ttl config key name_format default keeps_secret",
    "PutBindingRule": "id description method selector bind_type bind_name new",
    "PutHostVolume": "volume update",
    "PutJobPolicy": "name description text rules job_acl",
    "PutNodePool": "pool",
    "ReportHostVolume": "node_id id path capacity removed error",
    "ReportNodeV1": "node manages",
    "SetEligibility": "id eligible",
    "ReportOutcomeV2": "id attempt code message publish_context",
    "PutAllocations": "allocations",
    "PutNamespace": "name description meta capabilities node_pools vault consul",
    "UpdateDrainV1": "id drain eligible meta",
    "ClaimVolumeV3": "namespace id allocation_id mode node_id path access_mode attachment_mode",
}
FOURTH_LEVEL = {
    "BoundHistory": "bounds",
    "NoteLeader": "name term members",
    "ReplaceState": "id",
}
FIFTH_LEVEL = {
    "ReplaceRegistry": "id",
    "RegisterVolumesV3": "volumes",
}


def at(monkeypatch: pytest.MonkeyPatch, kind: type, level: int) -> None:
    """Have `kind` be a command that came with `level`, in a build of that level."""
    for module in (
        "volstore.registry.core.store.levels",
        "volstore.registry.core.codec",
        "volstore.registry.core.fsm",
        "volstore.registry.core.store.snapshot",
    ):
        monkeypatch.setattr(f"{module}.LEVEL", level)
    declared = copy(DECLARATIONS[kind])
    declared.level = level
    monkeypatch.setitem(DECLARATIONS, kind, declared)


def came_at(kind: type) -> int:
    """The level that brought a kind. The content of some may need a later one."""
    level = DECLARATIONS[kind].level
    if isinstance(level, int):
        return level
    rules = parse_policy(POLICY)
    plain = (
        AdoptLevel(0),
        RestorePiece("r", 2, b""),
        PutAclPolicy("p", "", "", rules),
        PutJobPolicy("p", "", "", rules, JobAcl()),
        SetFacts("default", "v", {}),
        RegisterWithFacts(RegisterVolumes(()), {}),
        IfUnchanged(RegisterVolumes(()), {}),
        ApplyPlan((), {}),
        OnlyIf(SetFacts("default", "v", {}), {}),
    )
    return level({type(command): command for command in plain}[kind])


def test_no_kind_of_command_is_above_the_level_of_this_build() -> None:
    assert set(map(came_at, DECLARATIONS)) <= set(range(1, LEVEL + 1))


@pytest.mark.parametrize(
    ("level", "said"), [*enumerate((FIRST_LEVEL, SECOND_LEVEL, THIRD_LEVEL, FOURTH_LEVEL, FIFTH_LEVEL), 1)]
)
def test_the_commands_of_earlier_levels_keep_their_fields(level: int, said: dict[str, str]) -> None:
    kinds = [kind for kind in DECLARATIONS if came_at(kind) == level]
    fields = {kind.__name__: " ".join(field.name for field in msgspec.structs.fields(kind)) for kind in kinds}
    assert fields == said


def of_level_two() -> Machine:
    """A machine in which level 2's commands changed every kind of row that they change."""
    machine = Machine().measured()
    seen = fingerprint(node_info=NodeInfo(id="storage-m1"))
    machine.done(PutManagedNode(node("m1", node_plugins={"p": seen}, controller_plugins={"p": controller()})))
    machine.register(volume("v", secrets={"k": "s"}), volume("w", access_mode="multi-node-multi-writer"))
    machine.done(PutAllocationsV1((allocation("a1", node_id="m1"), allocation("a2", node_id="m1"))))
    machine.done(ClaimVolumeV2("default", "v", "a1", 1, path="/srv/x"))
    machine.done(ClaimVolumeV2("default", "w", "a2", 0))
    machine.done(ReleaseClaim("default", "v", "a1", 3, force=True))
    machine.done(PutAllocationsV2((allocation("a2", node_id="m1", client_status="complete"),)))
    machine.done(DrainNode("m1", True))
    machine.done(FenceNodeV1("m1", True, "off", force=True))
    machine.pass_(60)
    return machine


POLICY = 'namespace "default" { policy = "read" }'


def of_level_three() -> Machine:
    """The same of level 3, with access control, host volumes and node pools."""
    machine = of_level_two()
    hour = 3600 * 10**9
    seen = {"p": FullFingerprint(plugin_id="p", healthy=True, provider="d")}
    machine.done(PutNodePool(NodePool(name="fast", description="d", meta={"k": "v"})))
    machine.done(
        ReportNodeV1(ReportedNode(id="m2", name="m2", status="ready", node_plugins=seen, node_pool="fast"), True)
    )
    machine.done(PutNamespace("prod", "d", {"k": "v"}))
    machine.done(RegisterVolumesV2((volume("x", external_id="x"), volume("y", external_id="y", namespace="prod"))))
    machine.done(PutAllocations((allocation("a3", node_id="m2"), allocation("a4", node_id="m2"))))
    machine.done(ClaimVolumeV3("default", "x", "a3", 1, path="/srv/y"))
    machine.done(ClaimVolumeV3("default", "x", "a4", 0))
    machine.done(RegisterVolumesV2((volume("x", external_id="x", secrets={"k": "new"}),)))
    machine.done(SweepClaimsOfGoneAllocations((ClaimKey("default", "x", "a4", "m2"),)))
    machine.done(SetEligibility("m2", False))
    machine.done(UpdateDrainV1("m2", Drain(deadline=hour, started_at=1), meta={"why": "d"}))
    machine.done(
        PutHostVolume(HostVolume(id="5a9f3df8-4ae9-41a0-a76a-29a2ad6d52c2", name="h", node_id="m2", node_pool="fast"))
    )
    machine.done(BootstrapAcl("boss", b"1" * 32, 0))
    machine.done(PutAclPolicy("p", "d", POLICY, parse_policy(POLICY)))
    machine.done(PutAclRole("r", "role", "d", ("p",), new=True))
    machine.done(PutAclToken("t", b"2" * 32, "n", "client", (), (RoleName("r"),), ttl=hour))
    machine.done(PutAuthMethod("m", "JWT", "local", hour, MethodConfig(), b"key"))
    machine.done(PutBindingRule("b", "d", "m", "", "role", "role", new=True))
    machine.done(OfferSession("t", b"3" * 32))
    machine.done(OpenSession(b"3" * 32, "s", b"4" * 32, hour))
    begin_restore(machine)
    machine.done(AdoptRestore("r"))
    machine.pass_(60)
    return machine


def of_level_four() -> Machine:
    """The same of level 4."""
    machine = of_level_three()
    machine.done(NoteLeader("s1", 2, ("s1", "s2", "s3")))
    machine.done(BoundHistory(HistoryBounds(changes=20)))
    begin_restore(machine)
    machine.done(FenceNodeV1("m2", True, "off", force=True))
    machine.done(ReplaceState("r"))
    return machine


def test_a_row_that_earlier_levels_bring_about_keeps_its_bytes() -> None:
    """A member of another build compares its digest with this one: if this fails, members would stop in an upgrade.

    Give new behaviour a kind and a level of its own, and keep it out of the state's bytes until it is used.
    """
    assert filled(machine_with_plugin(), RegisterVolumesV1).fsm.digest().hex() == "296b0d101b3e383509f583468ba58799"
    assert of_level_two().fsm.digest().hex() == "0f69719cd057c2fde568bdf781787ed2"
    assert of_level_three().fsm.digest().hex() == "01bc86f6aa94d349a346719a65255d4e"
    assert of_level_four().fsm.digest().hex() == "9be9f17b51139d33188a8b153a6b2f68"


@pytest.mark.parametrize(
    ("level", "members", "lacks"),
    [
        (15, [KnownMember("s3", {})], None),
        (16, [KnownMember("s2", {"level": "16"})], None),
        (16, [KnownMember("s1", {"level": "15", "version": "0.8.0"})], "'s1' (volstore 0.8.0) is at 15: upgrade it"),
        (16, [KnownMember("s3", {})], "hasn't seen 's3' since it started"),
        (16, [KnownMember("s3", {"level": "two"})], "'s3'"),
    ],
)
def test_a_level_is_used_once_every_member_is_known_to_have_it(
    level: int, members: list[KnownMember], lacks: str | None
) -> None:
    why = lacking(level, members)
    assert (why is None) if lacks is None else (why is not None and lacks in why), why


@pytest.mark.parametrize("meta", [{"level": "14"}, {"level": "1"}, {"version": "0.0.9"}, {"level": "two"}])
def test_a_member_below_the_floor_is_told_to_upgrade(meta) -> None:
    assert "stop 's3', upgrade it" in too_old("s3", meta)
    assert too_old("s1", {"level": "15"}) is None


def test_an_adopted_level_stays_in_the_state() -> None:
    machine = machine_with_plugin()
    machine.done(AdoptLevel(LEVEL))
    assert machine.restored().state.level == LEVEL
    assert level_of(AdoptLevel(LEVEL + 1)) == LEVEL + 1


def test_an_older_build_stops_at_a_command_of_a_higher_level(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as newer:
        at(newer, DeleteNode, LEVEL + 1)
        command = encode(Stamped(1, DeleteNode("n1")))
    machine = machine_with_plugin()
    with pytest.raises(UnknownCommand, match=f"needs feature level {LEVEL + 1}, .* upgrade this server"):
        machine.fsm.apply(command)
    assert machine.state.index == 2


def test_the_state_tells_the_highest_level_that_was_used(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as newer:
        at(newer, DeleteNode, LEVEL + 1)
        machine = machine_with_plugin()
        assert machine.state.level == 1
        assert machine.do(DeleteNode("nobody")).status == 404  # refused, but the log holds it
        machine.done(PutNode(node("n2")))
        assert machine.state.level == LEVEL + 1
        assert machine.restored().state.level == LEVEL + 1
        assert machine.restored().fsm.digest() == machine.fsm.digest()
        chunks = list(machine.fsm.capture().chunks())
    with pytest.raises(ValueError, match=f"needs feature level {LEVEL + 1}"):
        State.restored(chunks)


def test_a_new_build_that_used_nothing_new_is_as_an_old_one(monkeypatch: pytest.MonkeyPatch) -> None:
    old = filled(machine_with_plugin(), RegisterVolumesV1)
    with monkeypatch.context() as newer:
        at(newer, RestorePiece, LEVEL + 1)
        new = filled(machine_with_plugin(), RegisterVolumesV1)
        chunks = list(new.fsm.capture().chunks())
    assert new.fsm.digest() == old.fsm.digest()
    assert b"".join(chunks) == b"".join(old.fsm.capture().chunks())
    Machine().fsm.restore(chunks)


def test_a_backup_needs_the_level_that_made_it() -> None:
    assert level_of(RestorePiece("r", 1, MAGIC + bytes([LEVEL + 1]))) == LEVEL + 1
    assert level_of(RestorePiece("r", 2, MAGIC + bytes([LEVEL + 1]))) == 1
    assert level_of(RestorePiece("r", 1, MAGIC)) == 1
