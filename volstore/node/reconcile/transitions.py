"""How a step changes a volume's record: `begin` before it is done, `finish` after. Both are pure.

The record from `begin` is on disk before the driver gets a call. So after a crash at any moment, the record includes
everything that may exist.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from volstore.csi.codes import DONE as CERTAIN
from volstore.csi.codes import FINAL, NOT_SENT, WAITS
from volstore.node.reconcile.record import ABSENT, DONE, STARTED, UNDOING, Disk, Progress, Record, Seen, Target, inside
from volstore.node.reconcile.steps import (
    CLEAN_UP,
    PUBLISH,
    SEAL,
    STAGE,
    STAGING,
    TELL,
    UNBIND,
    UNPUBLISH,
    UNSTAGE,
    Step,
)
from volstore.node.work import BLOCK_DEVICE, LEAVING, READ, Attachment, Claim

MOST_FORMER_TARGETS = 64
"""The most removed targets remembered until the volume is unstaged, as a driver may require unpublishing them once
more."""

NOT_MOUNTED = "not_mounted"
"""The answer was OK, but the host shows no mount."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of a step: a class of `codes`, or NOT_MOUNTED. `text` describes the error. `staging_mounted`: there
    is a mount at the staging path after a stage. `answered`: the driver itself reported the result. `code`:
    gRPC's name of its error. `hopeless`: a repeated step would fail in the same way, although its class doesn't say so.
    """

    kind: str = CERTAIN
    text: str = ""
    staging_mounted: bool = False
    answered: bool = True
    code: str = ""
    hopeless: bool = False

    @property
    def is_final(self) -> bool:
        """Whether somebody must change something before the step can succeed."""
        return self.hopeless or self.kind in (FINAL, NOT_MOUNTED)


def rebuilt(desired: Attachment, seen: Seen, boot_id: str) -> Record:
    """The record of a volume without one: it is new here, or the node agent's directory was lost. It includes
    everything that the host shows or the registry lists, and assumes that earlier calls may still run.
    """
    perhaps = Progress(phase=STARTED, doubt=True, unanswered=True)
    # An earlier node agent's last report may still end a leaving attachment. Then nothing else would say that it must
    # go.
    stage = replace(perhaps, phase=UNDOING) if desired.state == LEAVING else perhaps
    targets = {
        claim.allocation_id: Target(
            allocation_id=claim.allocation_id,
            namespace=claim.namespace,
            volume_id=claim.volume_id,
            read_only=claim.mode == READ,
            path=claim.path,
            progress=perhaps,
            bound=_origin_at(claim, seen, desired.subdirectory),
            subdirectory=desired.subdirectory,
        )
        for claim in desired.claims
        if claim.reported or seen.shows(claim.allocation_id)
    }
    return Record(
        plugin_id=desired.plugin_id,
        external_id=desired.external_id,
        block=desired.attachment_mode == BLOCK_DEVICE,
        boot_id=boot_id,
        stage=stage if desired.staged or seen.staging or seen.foreign or targets else Progress(),
        stage_mounts=bool(seen.staging),
        targets=targets,
    )


def given_up(record: Record, nameless: Iterable[str]) -> Record:
    """The volume must leave. Undo its staging, which no mount may show, and the targets that have lost their record
    and their claim."""
    undo = Progress(phase=UNDOING)
    for item in nameless:
        target = Target(allocation_id=item, namespace="", volume_id=record.external_id, read_only=False, progress=undo)
        record = _with(record, target)
    return replace(record, stage=replace(record.stage, phase=UNDOING))


def _origin_at(claim: Claim, seen: Seen, subdirectory: str) -> tuple[str, str] | None:
    """The origin of our mount at the user's path."""
    ours = {(mount.device, inside(mount.root, subdirectory)) for mount in seen.targets.get(claim.allocation_id, ())}
    found = [mount.origin for mount in seen.paths.get(claim.allocation_id, ()) if mount.origin in ours]
    return found[-1] if found else None


def loaded(record: Record, boot_id: str) -> Record:
    """The record for a node agent that has just started. A call without a recorded end may still take effect. After a
    reboot no earlier call can, and no mount is left. But the driver may still remember them, so they are undone or
    repeated.
    """
    rebooted = record.boot_id != boot_id

    def read(progress: Progress) -> Progress:
        if rebooted:
            phase = STARTED if progress.phase == DONE else progress.phase
            return Progress(phase=phase, force=progress.force, owed=progress.owed)
        began = progress.phase == STARTED
        return replace(progress, doubt=progress.doubt or began, unanswered=progress.unanswered or began)

    return replace(
        record,
        boot_id=boot_id,
        stage=read(record.stage),
        stage_mounts=record.stage_mounts and not rebooted,
        disks=() if rebooted else record.disks,
        targets={
            item: replace(
                target,
                progress=read(target.progress),
                # The mount point that we made or sealed survives a reboot, so we must still give it back.
                bound=None if rebooted and not target.made and not target.sealed else target.bound,
            )
            for item, target in record.targets.items()
        },
    )


def doubts_over(record: Record) -> Record:
    """No earlier call can take effect any more. One may have staged the volume late without a visible mount, so unstage
    it once more.
    """
    late = record.stage.doubt and record.stage.phase == ABSENT
    record = _each(record, lambda progress: replace(progress, doubt=progress.doubt and progress.phase != ABSENT))
    return _unstaged_again(record) if late else record


def calls_over(record: Record) -> Record:
    """All earlier calls have ended. As above, one may have staged the volume late."""
    late = record.stage.unanswered and record.stage.phase == ABSENT
    record = _each(record, lambda progress: replace(progress, unanswered=False))
    return _unstaged_again(record) if late else record


def _unstaged_again(record: Record) -> Record:
    return replace(record, stage=Progress(phase=UNDOING, force=record.stage.owed))


def forced(record: Record, item: str) -> Record:
    """A user wants an item gone, even without the driver. Staging goes with the last target."""
    there = {id: target for id, target in record.targets.items() if target.progress.phase != ABSENT}
    if item == STAGING:  # a failed unstage has its former targets undone again
        there = {id: target for id, target in there.items() if target.progress.phase != UNDOING}
    elif target := there.pop(item, None):
        record = _with(record, replace(target, progress=replace(target.progress, phase=UNDOING, force=True)))
    return record if there or record.stage.phase == ABSENT else replace(record, stage=replace(record.stage, force=True))


def died(record: Record, seen: Seen, device: str) -> Record:
    """A file system has ended under its mounts. Undo them, so that they are set up again."""
    if record.stage.phase == DONE and any(mount.device == device for mount in seen.staging):
        return replace(record, stage=replace(record.stage, phase=UNDOING))
    for item, target in record.targets.items():
        if target.progress.phase == DONE and any(mount.device == device for mount in seen.targets.get(item, ())):
            record = _with(record, replace(target, progress=replace(target.progress, phase=UNDOING)))
    return record


def begin(record: Record, step: Step, desired: Attachment | None, seen: Seen) -> Record:
    """The record to write before the step is done."""
    if step.kind == STAGE:
        return replace(record, stage=replace(record.stage, phase=STARTED, clean=0, force=False, owed=False))
    if step.kind in (UNSTAGE, CLEAN_UP) and step.item == STAGING:
        clean = 0 if seen.staging else record.stage.clean
        return replace(record, stage=replace(record.stage, phase=UNDOING, clean=clean))
    if step.kind == PUBLISH:
        assert desired is not None
        claim = next(claim for claim in desired.claims if claim.allocation_id == step.item)
        old = record.targets.get(step.item)
        progress = replace(old.progress if old else Progress(), phase=STARTED, clean=0, force=False, owed=False)
        target = Target(
            allocation_id=claim.allocation_id,
            namespace=claim.namespace,
            volume_id=claim.volume_id,
            read_only=claim.mode == READ,
            path=claim.path,
            progress=progress,
            bound=old.bound if old else None,
            made=old.made if old else False,
            sealed=old.sealed if old else False,
            subdirectory=desired.subdirectory,
        )
        return _with(replace(record, stage=replace(record.stage, force=False)), target)
    if step.kind in (UNPUBLISH, CLEAN_UP):
        target = record.targets[step.item]
        clean = 0 if seen.shows(step.item) else target.progress.clean
        record = _with(record, replace(target, progress=replace(target.progress, phase=UNDOING, clean=clean)))
        return forced(record, step.item) if step.kind == CLEAN_UP else record
    return record


def bound(record: Record, item: str, origin: tuple[str, str], *, made: bool) -> Record:
    """The record to write before the user's path is mounted."""
    target = record.targets[item]
    return _with(record, replace(target, bound=origin, made=made or target.made, sealed=True))


def with_disks(record: Record, step: Step, found: Iterable[Disk]) -> Record:
    """The record with the devices that its mounts show, and those that they showed before."""
    known = {disk.device: disk for disk in record.disks}
    # A mount keeps its device's number from other disks. An old device node doesn't.
    certain = not record.block or step.kind == PUBLISH
    for disk in found:
        if disk.device not in known or (certain and known[disk.device].life != disk.life):
            known[disk.device] = disk
    return replace(record, disks=tuple(known.values()))


def freed(record: Record) -> Record:
    """The kernel has said that the disks are free. Removed targets were kept to name the volume until then."""
    kept = {item: target for item, target in record.targets.items() if record.stage.owed or not _is_former(target)}
    return replace(record, disks=(), targets=kept)


def finish(record: Record, step: Step, outcome: Outcome) -> Record:
    """The record to write after the step was done."""
    if step.kind == STAGE:
        stage = _set_up(record.stage, outcome)
        mounts = outcome.staging_mounted if stage.phase == DONE else record.stage_mounts
        return replace(record, stage=stage, stage_mounts=mounts)
    if step.kind == PUBLISH:
        target = record.targets[step.item]
        record = _with(record, replace(target, progress=_set_up(target.progress, outcome)))
        if outcome.kind == WAITS and record.stage.phase == DONE:
            # "must be staged first": the driver has forgotten, and staging again is harmless.
            return replace(record, stage=replace(record.stage, phase=STARTED))
        return record
    if step == Step(CLEAN_UP):
        return replace(record, stage=_torn_down(record.stage, outcome, owed=True))
    if step.kind in (UNPUBLISH, CLEAN_UP):
        target = record.targets[step.item]
        progress = _torn_down(target.progress, outcome, owed=step.kind == CLEAN_UP)
        return _with_former(record, replace(target, progress=progress))
    if step.kind == TELL:
        return _told(record, step.item, outcome)
    if step.kind == UNSTAGE:
        return _unstaged(record, outcome)
    if step.kind == UNBIND and outcome.kind == CERTAIN:
        return _with(record, replace(record.targets[step.item], bound=None, made=False, sealed=False))
    if step.kind == SEAL and outcome.kind == CERTAIN:
        return _with(record, replace(record.targets[step.item], sealed=True))
    return record


def _set_up(progress: Progress, outcome: Outcome) -> Progress:
    if outcome.kind == CERTAIN:
        # Drivers execute calls for one target in order, so the earlier one has ended, too.
        return replace(progress, phase=DONE, clean=0, unanswered=False)
    if outcome.kind in (FINAL, NOT_MOUNTED):
        return replace(progress, phase=UNDOING, clean=0)
    if outcome.kind in (NOT_SENT, WAITS):
        return progress
    return replace(progress, doubt=True, unanswered=progress.unanswered or not outcome.answered)


def _told(record: Record, item: str, outcome: Outcome) -> Record:
    owed = outcome.kind != CERTAIN
    if item != STAGING:
        target = record.targets[item]
        return _with_former(record, replace(target, progress=replace(target.progress, owed=owed)))
    # After a refusal the targets are unpublished once more, as in `_unstaged`.
    return _each(record, lambda progress: replace(progress, owed=owed))


def _torn_down(progress: Progress, outcome: Outcome, *, owed: bool = False) -> Progress:
    if outcome.kind != CERTAIN:
        return replace(progress, clean=0)
    clean = progress.clean + 1
    if clean < progress.cleans_needed:
        return replace(progress, clean=clean)
    return replace(progress, phase=ABSENT, clean=0, force=False, owed=owed)


def _unstaged(record: Record, outcome: Outcome) -> Record:
    stage = _torn_down(record.stage, outcome)
    if stage.phase == ABSENT:
        kept = {item: target for item, target in record.targets.items() if record.disks or not _is_former(target)}
        return replace(record, stage=stage, stage_mounts=False, targets=kept)
    if stage.force and outcome.kind != CERTAIN:
        return replace(record, stage=replace(stage, owed=True))  # the driver has had its turn
    targets = record.targets
    if outcome.kind not in (CERTAIN, NOT_SENT):
        # A driver may count a target twice that was published again, and require another unpublish.
        targets = {
            item: replace(target, progress=replace(target.progress, phase=UNDOING, clean=0))
            if target.progress.phase == ABSENT
            else target
            for item, target in targets.items()
        }
    return replace(record, stage=stage, targets=targets)


def _is_former(target: Target) -> bool:
    progress = target.progress
    return progress.phase == ABSENT and not progress.doubt and not progress.owed and target.bound is None


def _with(record: Record, target: Target) -> Record:
    return replace(record, targets={**record.targets, target.allocation_id: target})


def _with_former(record: Record, target: Target) -> Record:
    """The record with a removed target added, and without the oldest ones."""
    if record.stage.phase == ABSENT and not record.stage.owed and not record.disks and _is_former(target):
        return replace(record, targets={k: v for k, v in record.targets.items() if k != target.allocation_id})
    targets: Mapping[str, Target] = {**record.targets, target.allocation_id: target}
    former = [item for item, one in targets.items() if _is_former(one)]
    dropped = set(former[: max(0, len(former) - MOST_FORMER_TARGETS)])
    return replace(record, targets={item: one for item, one in targets.items() if item not in dropped})


def _each(record: Record, change: Callable[[Progress], Progress]) -> Record:
    return replace(
        record,
        stage=change(record.stage),
        targets={item: replace(target, progress=change(target.progress)) for item, target in record.targets.items()},
    )
