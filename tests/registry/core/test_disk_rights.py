"""Whichever command reads, copies, changes or destroys a disk, the namespace that owns the disk has a say.

`prod` owns a disk, and `other` has registered it as `alias`. Each such command is sent with rights in `other` alone,
and with rights in both. A new command that ordinary callers may send fails here until it is listed.
"""

import pytest
from msgspec.structs import replace

from tests.registry.core.acl.access import do_as, hashed, put_policy, put_token
from tests.registry.core.kept.conftest import DAILY, WITH_BIN, Site
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import node, put_node
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.commands import DECLARATIONS, management_only
from volstore.registry.core.conditions.commands import OnlyIf
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.kept.commands import (
    DeleteKept,
    EmptyBin,
    ForgetKept,
    RestoreVolume,
    RevertToKept,
    RevertVolume,
)
from volstore.registry.core.legacy.commands import DeleteVolumeV1
from volstore.registry.core.lifecycle.actions.first_use import CreateAtFirstUse
from volstore.registry.core.lifecycle.commands import (
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
    ForgetSnapshot,
    NoteDisk,
    RegisterAndExpand,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.schedules.commands import SetSchedule
from volstore.registry.core.volumes.cas import IfUnchanged
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

DISK, SNAPSHOT = "id-1", "id-2"
OWN, ALIAS, COPY = ("prod", "v"), ("other", "alias"), ("other", "copy")
THE_ALIAS = wanted("alias", namespace="other", external_id=DISK)
LARGER = replace(THE_ALIAS, requested_capacity_min=99)
SCHEDULED = {"snapshot_schedule": "every 6h, kept for 168h"}
CLONE = CreateAtFirstUse(*COPY, class_name="fast", clone="alias")
KEPT = (DeregisterVolume(*ALIAS),)

WAYS = {
    "clone": ((), CreateVolumes((wanted("copy", namespace="other", clone_id=DISK),))),
    "clone of a class": (
        (),
        CreateVolumes((Volume("copy", namespace="other", clone_id=DISK),), classes={COPY: "fast"}),
    ),
    "clone with facts": (
        (),
        RegisterWithFacts(CreateVolumes((wanted("copy", namespace="other", clone_id=DISK),)), {COPY: SCHEDULED}),
    ),
    "clone at first use": ((), CLONE),
    "clone at first use, of the source's class": ((), replace(CLONE, class_name="")),
    "clone of a disk in the bin": (
        (*KEPT, ForgetKept(*ALIAS), DeleteVolume(*OWN, despite_snapshots=True)),
        CreateVolumes((wanted("copy", namespace="other", clone_id=DISK),)),
    ),
    "copy of a snapshot": ((), CreateVolumes((wanted("copy", namespace="other", snapshot_id=SNAPSHOT),))),
    "snapshot": ((), TakeSnapshots("other", (WantedSnapshot("alias", "s"),))),
    "schedule": ((), SetSchedule(*ALIAS, DAILY)),
    "schedule as a fact": ((), SetFacts(*ALIAS, SCHEDULED)),
    "schedule in a register": ((), RegisterWithFacts(RegisterVolumes((THE_ALIAS,)), {ALIAS: SCHEDULED})),
    "schedule in a register without the disk": (
        (),
        RegisterWithFacts(RegisterVolumes((replace(THE_ALIAS, external_id=""),)), {ALIAS: SCHEDULED}),
    ),
    "schedule in a first register": (KEPT, RegisterWithFacts(RegisterVolumes((THE_ALIAS,)), {ALIAS: SCHEDULED})),
    "schedule in a register with cas": (
        KEPT,
        IfUnchanged(RegisterWithFacts(RegisterVolumes((THE_ALIAS,)), {ALIAS: SCHEDULED}), {ALIAS: 0}),
    ),
    "schedule in a create": ((), RegisterWithFacts(CreateVolumes((THE_ALIAS,)), {ALIAS: SCHEDULED})),
    "expand": ((), ExpandVolume(*ALIAS, 99)),
    "expand with a condition": ((), OnlyIf(ExpandVolume(*ALIAS, 99), {"Every": 0})),
    "expand by a create": ((), CreateVolumes((LARGER,))),
    "expand by a register": ((), RegisterAndExpand((LARGER,))),
    "expand by a plan": ((), ApplyPlan((SetVolume(replace(LARGER, parameters={}), {}),), {})),
    "schedule in a plan": (KEPT, ApplyPlan((SetVolume(THE_ALIAS, SCHEDULED, arrives=True),), {})),
    "stated size": ((), NoteDisk(*ALIAS, DISK, 0, capacity=99)),
    "revert": (
        (DeregisterVolume(*OWN), TakeSnapshots("other", (WantedSnapshot("alias", "s"),))),
        RevertVolume(*ALIAS, "s"),
    ),
    "undo a revert": (
        (DeregisterVolume(*OWN), TakeSnapshots("other", (WantedSnapshot("alias", "s"),)), RevertVolume(*ALIAS, "s")),
        RevertToKept(*ALIAS, DISK),
    ),
    "delete": ((DeregisterVolume(*OWN),), DeleteVolume(*ALIAS, despite_snapshots=True)),
    "older delete": ((DeregisterVolume(*OWN), DeleteSnapshot("prod", "p", SNAPSHOT)), DeleteVolumeV1(*ALIAS)),
    "delete when kept": ((*KEPT, DeregisterVolume(*OWN), ForgetKept(*OWN)), DeleteKept(*ALIAS, despite_snapshots=True)),
    "empty the bin": ((DeregisterVolume(*OWN), DeleteVolume(*ALIAS, despite_snapshots=True)), EmptyBin(*ALIAS)),
    "restore": ((*KEPT, DeregisterVolume(*OWN)), RestoreVolume(*ALIAS)),
    "forget in the bin": ((DeregisterVolume(*OWN), DeleteVolume(*ALIAS, despite_snapshots=True)), ForgetKept(*ALIAS)),
    "delete a snapshot": ((), DeleteSnapshot("other", "p", SNAPSHOT)),
    "forget a snapshot": ((), ForgetSnapshot("other", "p", SNAPSHOT)),
}
"""For each way to the disk: the commands that prepare it, and the command that needs the owner's consent."""

MOUNTS = """
ClaimVolume ClaimVolumeV1 ClaimVolumeV2 ClaimVolumeV3 JoinQueue JoinQueueAsJob JoinQueueWithOthers MoveVolume
RegisterVolumes RegisterVolumesV1 RegisterVolumesV2 RegisterVolumesV3
"""
"""These commands register or mount a disk, which docs/guides/limits.md allows to whoever knows its ID and secrets."""
NO_DISK = """
AbandonRestore AddStorageClass AnswerQuestion BeginJob BeginRestore BootstrapAcl CancelVolumeOperation CommitRestore
DeleteAllocation DeleteGroupClaim DeleteHostVolume DeleteNode DeregisterVolume DetachVolume DrawTicket JoinNode
JoinServer LeaveQueue OfferSession OpenSession PauseFailover ResumeAfterRestore
PutAllocations PutAllocationsAnywhere PutAllocationsV1
IntroduceBoot NoteRefusedBoot ClaimByName ReleaseByName
PutAllocationsV2 PutHostVolume PutManagedNode PutNode ReleaseClaim RemoveNode RenewLease ReportAgent ReportAttachments
ReportAttachmentsV1 ReportCall ReportCheck ReportConditions ReportExpansion ReportFence ReportHostVolume ReportNode
ReportNodeV1 ReportOutcome ReportOutcomeV1 ReportOutcomeV2 ReportOutcomeV3 ReportOutcomeV4 ReportRefusedUses
AcceptServiceData ForgetServiceVolume ReportFindings ReportInventory ReportRemarks SetServiceState
ReportProgress ReportService ReportStanding RestorePiece ReturnTicket SetEligibility SetFailover SetNodeStatus
UpdateDrain UpdateDrainV1 AskAboutCopy RecallPair ReportChecks ReportCopies ReportNewDisk ReportPool RememberAnswer
"""
"""These commands begin no call that reads, copies, changes or destroys a CSI disk."""
OF_BACKUPS = "AcceptLostBackups BackUpVolume CheckBackups CreateFromBackup DeleteBackups MoveByCopy RevertToBackup"
OF_BACKUPS += " CreateFromBackupOnHosts"
"""These commands never touch another namespace's disk, whoever asks. tests/registry/core/volume_backups/ tries that."""


def rules(*namespaces):
    return 'plugin { policy = "read" }' + "".join(f'\nnamespace "{name}" {{ policy = "write" }}' for name in namespaces)


def prepared(**options):
    site = Site(**options)
    for name in ("prod", "other"):
        site.done(PutNamespace(name))
    for name, namespaces in {"prod": ["prod"], "other": ["other"], "both": ["prod", "other"]}.items():
        put_policy(site, name, rules(*namespaces))
        put_token(site, name, name)
    put_policy(site, "node-n1", rules("prod", "other"))  # Otherwise its controller would get no secrets.
    assert site.made("prod's rows", "v", namespace="prod").external_id == DISK
    site.ask(TakeSnapshots("prod", (WantedSnapshot("v", "monday"),)))
    site.done(RegisterVolumes((THE_ALIAS,)))
    return site


def test_every_command_is_listed():
    open_to_tokens = {kind.__name__ for kind, declared in DECLARATIONS.items() if declared.may is not management_only}
    tried = {type(command).__name__ for _, command in WAYS.values()}
    assert open_to_tokens - tried == {*MOUNTS.split(), *NO_DISK.split(), *OF_BACKUPS.split()}


@pytest.mark.parametrize("way", WAYS)
def test_the_owner_has_a_say(way):
    site, (steps, command) = prepared(), WAYS[way]
    for step in steps:
        site.ask(step)
    assert do_as(site, Caller("other"), command).status == 403
    allowed = do_as(site, Caller("both"), command)
    assert allowed.status == 200, allowed


@pytest.mark.parametrize(("namespaces", "status"), [(["other"], 403), (["other", "prod"], 200)])
def test_a_node_clones_only_what_its_policy_lets_it_mount(namespaces, status):
    site = prepared()
    site.done(put_node(node("n3", secret_hash=hashed("secret"))))
    put_policy(site, "node-n3", rules(*namespaces))
    assert do_as(site, Caller(node_secret_hash=hashed("secret")), CLONE).status == status


def test_a_register_gets_no_snapshots_by_the_class_of_the_disk():
    site = prepared()
    site.done(PutGuardedClass(replace(WITH_BIN, schedule=DAILY)))
    site.done(RegisterVolumes((replace(THE_ALIAS, id="second"),)))
    assert [row.id for row in site.state.schedules] == ["prod/v"]


def test_a_file_with_the_present_schedule_can_be_applied_again():
    site = prepared()
    site.done(SetFacts(*ALIAS, SCHEDULED))
    again = RegisterWithFacts(RegisterVolumes((THE_ALIAS,)), {ALIAS: SCHEDULED | {"protected": "true"}})
    assert do_as(site, Caller("other"), again).status == 200


def test_a_create_from_the_owners_file_gets_a_disk_of_its_own():
    site = prepared()
    create = CreateVolumes((wanted("copy", namespace="other", external_id=DISK),))
    assert do_as(site, Caller("other"), RegisterWithFacts(create, {COPY: SCHEDULED})).status == 200
    site.work()
    assert site.volume("copy", "other").external_id != DISK


def test_another_namespace_takes_nothing_from_the_owner():
    site = prepared()
    site.done(DeregisterVolume(*OWN))
    assert do_as(site, Caller("prod"), RestoreVolume(*OWN)).status == 200
    assert do_as(site, Caller("prod"), CreateAtFirstUse("prod", "copy", clone="v")).status == 200
    assert site.read("v", "prod") == "prod's rows"


@pytest.mark.parametrize("way", ["clone at first use", "schedule as a fact", "schedule in a register"])
def test_level_10_keeps_its_effect(way):
    assert do_as(prepared(level=10), Caller("other"), WAYS[way][1]).status == 200
