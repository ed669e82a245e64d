"""Finds the volumes that backups don't protect. These are notices, because the owner may not need their data, or may
save it by other means."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from volstore.core.lifecycle.disks import lives
from volstore.core.problem import IN_TEXT, NOTICE, Problem, declare, per_namespace
from volstore.core.state import State
from volstore.core.volume_backups import catalogue, settings
from volstore.core.volume_backups.rows import Repository, Target
from volstore.core.volumes.queries import VolumeQuery
from volstore.core.volumes.rows import Key, Volume

NO_TARGET = declare(
    "no-backup-target",
    NOTICE,
    "A namespace has volumes, and no target for backups.",
    "To choose a target, see `volstore volume backup setup --help`.",
)
NO_SCHEDULE = declare(
    "no-backup-schedule",
    NOTICE,
    "A volume's scheduled backups are off.",
    "For a backup each day, run `volstore volume backup schedule --every 24h --keep 30d {volume}`.",
)
NO_BACKUP = declare(
    "no-backup",
    NOTICE,
    "A volume waits for its first scheduled backup.",
    "Wait for the schedule, or run `volstore volume backup create {volume}`.",
)
IMPOSSIBLE = declare(
    "backup-impossible",
    NOTICE,
    "A volume can be used as a block device, and so gets no backups.",
    "Save the data by other means.",
)
KEPT_ELSEWHERE = declare(
    "no-backup-kept-elsewhere",
    NOTICE,
    "A volume gets no backups, because another namespace keeps its disk.",
    "If the disk has moved for good, give it up in that namespace: see `volstore volume bin forget --help`.",
)
RISKY_FOLDER = declare("backup-folder-risky", NOTICE, "A target lies on one node, or among the volumes.", IN_TEXT)
_LACKS = {
    NO_TARGET: "no backup, because no target is set up",
    NO_SCHEDULE: "no schedule for backups",
    NO_BACKUP: "no backup yet",
    IMPOSSIBLE: "no backup, because block devices can't be backed up",
    KEPT_ELSEWHERE: "no backup, because another namespace still owns the data",
}
"""Each of these follows "volume db1 has"."""


_Saved = set[tuple[str, tuple[str, str, int] | None]]
"""The namespace and the life of each disk that has a backup."""


def of_all(state: State) -> Iterator[Problem]:
    yield from _of_volumes(state, state.volumes(VolumeQuery()), _saved(state, state.volume_backups.repositories))
    for target in state.volume_backups.targets:
        if risks := risks_of_folder(state, target):
            yield Problem(RISKY_FOLDER, "; ".join(risks), namespace=target.namespace)


def risks_of_folder(state: State, target: Target) -> list[str]:
    options, risks = state.volume_backups.options_of(target.namespace), []
    if options.local_to and len(state.attachments.hosts) > 1:
        risks.append(
            f"the backup target {target.address} is on the own disk of node {options.local_to}, so backups and "
            "restores fail on each node that doesn't mount that folder at the same path"
        )
    if options.in_storage:
        risks.append(
            f"the backup target {target.address} lies inside the volumes' storage {options.in_storage}, and would be "
            "lost with the volumes: set up a target elsewhere"
        )
    return risks


def of_one(state: State, volume: Volume) -> Iterator[Problem]:
    return _of_volumes(state, [volume], _saved(state, catalogue.repositories_of(state, volume)))


def _saved(state: State, repositories: Iterable[Repository]) -> _Saved:
    """One pass over all repositories is cheaper than a search for those of each volume."""
    shown = (row for row in repositories if catalogue.is_shown(state, row))
    return {(row.namespace, row.disk) for row in shown if not all(saved.leaving for saved in row.backups)}


def _of_volumes(state: State, volumes: Iterable[Volume], backups: _Saved) -> Iterator[Problem]:
    """Only a node agent makes backups, so the volumes of plugins that no node agent runs are left out."""
    nodes = filter(None, (state.node(host.id) for host in state.attachments.hosts))
    plugins = {plugin_id for node in nodes for plugin_id in node.node_plugins}
    found: dict[str, list[Key]] = {kind: [] for kind in _LACKS}
    for volume in volumes if plugins else ():
        kind = _risk(state, volume, backups) if volume.plugin_id in plugins else ""
        if kind and not lives.is_second_name(state, volume):
            found[kind].append((volume.namespace, volume.id))
    for kind, lack in _LACKS.items():
        yield from per_namespace(kind, found[kind], "{} has " + lack, "{} have " + lack)


def _risk(state: State, volume: Volume, backups: _Saved) -> str:
    """Return the kind of the volume's notice, or "" if it has none."""
    if volume.namespace not in state.volume_backups.targets.rows or state.volume_backups.is_read_only(volume.namespace):
        return NO_TARGET
    plan = state.volume_backups.plan_of(volume.namespace, volume.id)
    if plan is None or not plan.every:
        if not settings.has_files(volume):
            return IMPOSSIBLE
        if volume.external_id and lives.main_volume(state, volume.plugin_id, volume.external_id) is None:
            return KEPT_ELSEWHERE
        return "" if settings.why_not_saved(state, volume) else NO_SCHEDULE
    if (volume.namespace, catalogue.life_of(state, volume)) in backups:
        return ""
    # After a recovery, nobody knows the backups until a node has read the target again.
    return NO_BACKUP if catalogue.is_read(state, state.volume_backups.targets.rows[volume.namespace]) else ""
