"""Finds the problems of backups for the health report. Nobody watches a nightly job, so without these a user would
learn of a missing backup on the day of the restore."""

import heapq
import math
import shlex
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from volstore.common.units import format_duration, parse_duration
from volstore.protocol import phrases
from volstore.protocol.volume_facts import BACKUP_PAUSE, LONGEST_PAUSE, NEVER_PAUSE
from volstore.registry.core.facts.values import facts_of
from volstore.registry.core.failover.rules import mount_refusal
from volstore.registry.core.lifecycle.rows import SECOND
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue, expiry, jobs, losses, ownership, reading, settings
from volstore.registry.core.volume_backups.catalogue import advice
from volstore.registry.core.volume_backups.rows import Loss, Plan, Repository, Saved
from volstore.registry.core.volumes.queries import VolumeKeys
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.census import Sorting, rows
from volstore.registry.health.problem import IN_TEXT, MOST_WORDED, PROBLEM, REST, Problem, declare, label
from volstore.registry.health.services.problems import set_manual

BACKUP_OLD = declare(
    "backup-old",
    PROBLEM,
    "A volume has had no good backup for two periods.",
    "Mend the cause, and run `volstore volume backup create {volume}`.",
)
BACKUP_FAILS = declare(
    "backup-fails",
    PROBLEM,
    "A backup, its check or its pruning has failed.",
    "Mend the cause, and wait for the next attempt. For a backup at once, run `volstore volume backup create "
    "{volume}`.",
)
BACKUP_DAMAGED = declare("backup-damaged", PROBLEM, "A volume's backups are damaged.", IN_TEXT)
BACKUP_VANISHED = declare("backup-vanished", PROBLEM, "Backups have left the target before their time.", IN_TEXT)
BACKUP_EMPTY = declare("backup-empty", PROBLEM, "A volume's last backup is empty, unlike an earlier backup.", IN_TEXT)
BACKUPS_INCONSISTENT = declare(
    "backups-inconsistent", PROBLEM, "A volume's last two backups, or its only backup, are inconsistent.", IN_TEXT
)
_GRACE, _MINUTE = 10 * SECOND, 60 * SECOND
_NEVER = 1 << 80
_IN_A_ROW = 2
"""Inconsistent backups are reported as soon as missing backups would be, which is after two periods."""


def of_all(state: State, now: int) -> Iterator[Problem]:
    """`now` is a date, in nanoseconds since 1970."""
    tables = state.volume_backups
    for target in tables.targets:
        if target.error and not catalogue.is_read(state, target):
            text = f"the backup target of namespace {target.namespace} can't be read: {target.error}"
            yield Problem(BACKUP_FAILS, text, "", "", target.namespace)
    yield from _of_plans(state, now)
    for repository in tables.repositories.doubtful():
        if catalogue.is_shown(state, repository):
            yield from _of_repository(state, repository, catalogue.volume_of(state, repository))
    for loss in tables.losses:
        yield _of_loss(state, loss)


def _of_loss(state: State, loss: Loss) -> Problem:
    return Problem(
        BACKUP_VANISHED, losses.described(state, loss), "", "", loss.namespace, losses.volume_id_of(state, loss)
    )


class _Deadline(NamedTuple):
    """The volumes whose backups become overdue in the same minute. `log_time` and `date` count whole minutes, and the
    earlier of the two decides. `fails` says that the last backup of each has failed."""

    log_time: float
    date: float
    fails: bool


_UNSCHEDULED = _Deadline(math.inf, math.inf, fails=True)


def _deadline(state: State, volume: Volume) -> _Deadline | None:
    plan = state.volume_backups.plan_of(volume.namespace, volume.id)
    if plan is not None and plan.is_uncovered:
        return _Deadline(-math.inf, -math.inf, fails=False)
    if plan is None or not plan.every:
        return _UNSCHEDULED if plan is not None and plan.error else None
    log_time, date = overdue_at(plan)
    return _Deadline(log_time // _MINUTE, date // _MINUTE, bool(plan.error))


_DEADLINES = Sorting(_deadline, lambda state: bool(state.volume_backups.plans))


def _of_plans(state: State, now: int) -> Iterator[Problem]:
    """A target that is away makes the backups of all its volumes fail. So most volumes are only counted. If many become
    overdue in the same minute, they count as overdue once that minute has ended."""
    certain: dict[str, dict[_Deadline | None, VolumeKeys]] = {BACKUP_OLD: {}, BACKUP_FAILS: {}}
    keys: list[Key] = []
    for group, members in _DEADLINES.groups(state).items():
        left = min(group.log_time - state.log_time // _MINUTE, group.date - now // _MINUTE)
        if (left == 0 and len(members) <= MOST_WORDED) or group == _UNSCHEDULED:
            keys += members
        elif left < 0 or group.fails:
            certain[BACKUP_OLD if left < 0 else BACKUP_FAILS][group] = members
    told = [(_deadline(state, row), row) for row in rows(state, state.notifications.told_volumes(BACKUP_FAILS))]
    others: dict[str, int] = {}
    for kind, groups in certain.items():
        named = {(row.namespace, row.id) for deadline, row in told if deadline in groups}
        named.update(islice(heapq.merge(*groups.values()), MOST_WORDED))
        keys += named
        others[kind] = sum(map(len, groups.values())) - len(named)
    for key in sorted(keys):
        if (plan := state.volume_backups.plan_of(*key)) is not None:
            yield from _of_plan(state, plan, now)
    for kind, more in others.items():
        if more:
            what = "have had no good backup for two periods" if kind == BACKUP_OLD else "have a failed last backup"
            yield Problem(kind, f"{more} more volumes {what}", subject=REST, number=more, stage_of=BACKUP_FAILS)


def of_one(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    if (plan := state.volume_backups.plan_of(volume.namespace, volume.id)) is not None:
        yield from _of_plan(state, plan, now)
        for repository in catalogue.repositories_of(state, volume):
            yield from _of_repository(state, repository, volume)
        for loss in losses.of_volume(state, volume.namespace, volume.id):
            yield _of_loss(state, loss)


def is_overdue(state: State, plan: Plan, now: int) -> bool:
    log_time, date = overdue_at(plan)
    return state.log_time > log_time or now > date


def overdue_at(plan: Plan) -> tuple[int, int]:
    """Return the log time and the date after which the volume's backup is overdue. The earlier of the two decides."""
    if not plan.every:
        return _NEVER, _NEVER
    patience = 2 * plan.every + _GRACE
    return plan.good_at + patience, plan.good_date + patience if plan.good_date else _NEVER


def with_cause(state: State, key: Key, refusal: str) -> str:
    """Add why no node may mount the volume, if that is for want of fence devices. The stored refusal doesn't say so."""
    volume = state.volume(*key)
    if volume is None or jobs.ABLE not in refusal:
        return refusal
    whys = [mount_refusal(state, volume, node_id) for node_id in state.instances.node_ids(volume.plugin_id)[1]]
    if not whys or not all(whys):
        return refusal
    return (
        f"{refusal}. The volume has automatic failover, so only a node with a fence device may mount it: give the "
        f"hosts their devices with `volstore node fence-device set NODE PROGRAM`, or run `{set_manual(key)}`"
    )


def _of_plan(state: State, plan: Plan, now: int) -> Iterator[Problem]:
    name, about = label((plan.namespace, plan.volume_id)), ("", "", plan.namespace, plan.volume_id)
    error = with_cause(state, (plan.namespace, plan.volume_id), plan.error)
    if plan.is_uncovered:
        text = f"volume {name} has no recent backup in the target, because the target changed or backups were deleted"
        cure = f"Run {advice('create', plan.namespace, plan.volume_id)}, or wait for the schedule"
        yield Problem(
            BACKUP_OLD,
            f"{text}. {f'The last backup failed: {error}' if error else cure}",
            *about,
            stage_of=BACKUP_FAILS,
        )
    elif is_overdue(state, plan, now):
        text = f"volume {name} has had no good backup for more than {format_duration(2 * plan.every / SECOND)}"
        why = error or f"to see why, run {advice('create', plan.namespace, plan.volume_id)}"
        yield Problem(BACKUP_OLD, f"{text}: {why}", *about, stage_of=BACKUP_FAILS)
    # Without a schedule, there may never be a next backup to end the report.
    elif plan.error and (plan.every or state.log_time - plan.failed_at < settings.DAY):
        yield Problem(BACKUP_FAILS, f"the last backup of volume {name} failed: {error}", *about)


def _of_repository(state: State, row: Repository, volume: Volume | None) -> Iterator[Problem]:
    id = volume.id if volume is not None else row.volume_id
    name, about = label((row.namespace, id)), ("", "", row.namespace, id)
    address = f"{state.volume_backups.targets.rows[row.namespace].address}/{row.folder}"
    if row.damage.startswith(phrases.OTHER_PASSWORD):
        text = (
            f"the backups of volume {name} can't be restored, because the target's password doesn't open their folder. "
            f"Give the folder that password with restic -r {shlex.quote(address)} key passwd, and then run "
            f"{advice('check', row.namespace, id)}. If the folder's key is lost, see --damaged in volstore volume "
            "backup delete --help"
        )
        yield Problem(BACKUP_DAMAGED, text, *about)
    elif row.damage == reading.DAMAGED_ELSEWHERE:
        text = f"the backups of volume {name} in {address} may be damaged: {row.damage}"
        yield Problem(BACKUP_DAMAGED, f"{text}. Run {advice('check', row.namespace, id)}", *about)
    elif row.damage and row.disk is None:
        text = (
            f"the backups of volume {name} that cluster {ownership.other_cluster(row)} has made in the folder "
            f"{row.folder} are damaged: {row.damage}. Once they are mended, run {advice('check', row.namespace, id)}. "
            "If that cluster is gone, you can give them up: see --cluster in volstore volume backup delete --help"
        )
        yield Problem(BACKUP_DAMAGED, text, *about)
    elif row.damage:
        text = (
            f"the backups of volume {name} in {address} are damaged: {row.damage}. {_repair(address, row.damage)}. "
            f"Then run {advice('check', row.namespace, id)}. If they can't be mended, give them up with "
            f"{advice('delete --damaged', row.namespace, id)}"
        )
        yield Problem(BACKUP_DAMAGED, text, *about)
    elif row.error:
        yield Problem(BACKUP_FAILS, f"the backups of volume {name} couldn't be checked or pruned: {row.error}", *about)
    if volume is None or row is not catalogue.present_repository(state, volume):
        return
    if expiry.has_lost_its_files(row):
        text = (
            f"the last backup of volume {name} is empty and an earlier one isn't, so none is pruned. If the files "
            f"were meant to go, delete the earlier backups: see {advice('list', row.namespace, id)}"
        )
        yield Problem(BACKUP_EMPTY, text, *about)
    # An empty backup is consistent, but brings no database back.
    newest, pause = [saved for saved in row.staying if saved.files][-_IN_A_ROW:], settings.pause_of(state, volume)
    if newest and pause != NEVER_PAUSE and not any(saved.consistent for saved in newest):
        text = (
            f"the last backups of volume {name} are inconsistent, so a database in them may be damaged: "
            f"{row.why_inconsistent.rstrip('.') or 'files changed while they were read'}. "
            f"{_cure(state, volume, newest[-1])}, or accept such backups with --pause {NEVER_PAUSE}"
        )
        yield Problem(BACKUPS_INCONSISTENT, text, *about)


def _repair(address: str, damage: str) -> str:
    """restic's check advises a command only for a pack with wrong content, and none for a file that is missing. No
    command of restic removes a snapshot that it can't read."""
    if damage.endswith(phrases.REPOSITORY_GONE):
        return "If that folder was moved, or you have a copy, put the folder back"
    restic = f"restic -r {shlex.quote(address)}"
    return (
        f"To mend them, run `{restic} repair index`, then `{restic} check --read-data` and any `repair packs` that it "
        f"prints, and then `{restic} repair snapshots --forget`. If that check can't load a snapshot because of "
        '"invalid data", first delete that file from the folder snapshots'
    )


def _cure(state: State, volume: Volume, last: Saved) -> str:
    """Say what to try next for a volume whose backups are inconsistent."""
    pause, names = settings.pause_of(state, volume), (volume.namespace, volume.id)
    if facts_of(state, volume).get(BACKUP_PAUSE.name, "") != last.backup_pause:
        return f"Try the new pause of {pause} with {advice('create', *names)}"
    if parse_duration(pause) < LONGEST_PAUSE:
        return f"If the pause is too short, lengthen it with {advice(f'schedule --pause {LONGEST_PAUSE}s', *names)}"
    return "The pause can't be longer. Keep the database in a local LVM thin pool, which needs no pause"
