"""Finds the volumes that backups don't protect. These are notices, because the owner may not need their data, or may
save it by other means."""

from collections.abc import Iterator, Mapping
from itertools import islice

from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue, settings
from volstore.registry.core.volume_backups.rows import Target
from volstore.registry.core.volumes.queries import VolumeKeys
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, NAMED, NOTICE, Problem, declare, of_namespace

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


def of_all(state: State) -> Iterator[Problem]:
    yield from _of_groups(state, _LACKING.groups(state))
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
    if (group := _lacking(state, volume)) is not None:
        keys = VolumeKeys()
        keys.ids(volume.namespace).add(volume.id)
        yield from _of_groups(state, {group: keys})


def _of_groups(state: State, groups: Mapping[tuple[str, str], VolumeKeys]) -> Iterator[Problem]:
    """Only a node agent makes backups, so the volumes of plugins that no node agent runs are left out."""
    nodes = filter(None, (state.node(host.id) for host in state.attachments.hosts))
    plugins = {plugin_id for node in nodes for plugin_id in node.node_plugins}
    for kind, lack in _LACKS.items():
        parts = [keys for (found, plugin_id), keys in groups.items() if found == kind and plugin_id in plugins]
        for namespace in sorted({namespace for keys in parts for namespace in keys.namespaces()}):
            first = [key for keys in parts for key in islice(keys.span(namespace), NAMED)]
            number = sum(keys.count(namespace) for keys in parts)
            yield of_namespace(kind, namespace, first, number, "{} has " + lack, "{} have " + lack)


def _lacking(state: State, volume: Volume) -> tuple[str, str] | None:
    """Return the kind of the volume's notice and the volume's plugin, or None if it has no notice."""
    kind = _risk(state, volume)
    return (kind, volume.plugin_id) if kind and not lives.is_second_name(state, volume) else None


_LACKING = Sorting(_lacking, lambda state: bool(state.attachments.hosts))


def _risk(state: State, volume: Volume) -> str:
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
    if any(row.staying for row in catalogue.repositories_of(state, volume)):
        return ""
    # After a recovery, nobody knows the backups until a node has read the target again.
    return NO_BACKUP if catalogue.is_read(state, state.volume_backups.targets.rows[volume.namespace]) else ""
