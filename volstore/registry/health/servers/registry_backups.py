"""Finds out whether the registry needs backups that it lacks, and whether anything holds its backups up."""

from collections.abc import Iterator, Sequence

from volstore.registry.backup.sealed import MAKE_A_KEY
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.restores import pause
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.alone import is_alone
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label
from volstore.registry.health.servers.status import ServerStatus
from volstore.registry.health.wording import with_resume_flag

NO_REGISTRY_BACKUP = declare(
    "no-registry-backup",
    NOTICE,
    "A volume has no backups of its own, and the servers know of no registry backup of the last two days.",
    "A server from `volstore setup server` saves its first backup within ten minutes; to save it now, run "
    "`systemctl start volstore-backup` there. Give other servers the setting backup_to.",
)
BACKUPS_STOPPED = declare(
    "registry-backups-stopped",
    PROBLEM,
    "The servers' hourly timers have saved no registry backup for three hours.",
    "On {server}, `journalctl -u volstore-backup` shows why, and `systemctl start volstore-backup.timer "
    "volstore-backup` saves a backup. If you have other backups, run `systemctl stop volstore-backup.timer; rm -f "
    "/etc/systemd/system/volstore-backup.timer; systemctl mask volstore-backup.timer` on each server.",
)
NEEDS_KEY = declare(
    "registry-backup-needs-key",
    PROBLEM,
    "A server with encrypted data has no key for registry backups, and so makes none.",
    f"{MAKE_A_KEY}.",
)
BACKUPS_PAUSED = declare(
    "backups-paused", PROBLEM, "A recovered or rebuilt cluster saves no backups until it is resumed.", IN_TEXT
)


_OVERDUE, _RECENT = 3 * 3600, 48 * 3600
"""In seconds, these are the ages from which the timers count as stopped, and up to which any backup counts."""
_FIRST_WITHIN = 20 * 60
"""A host that was off has so many seconds to save a backup."""


def stopped(servers: Sequence[ServerStatus], now: float) -> Iterator[Problem]:
    """One timer that works is enough, and so are the leader's backups into backup_to."""
    timed = [server for server in servers if server.timer_backup is not None]
    if not any(now - (server.started or 0) > _FIRST_WITHIN for server in timed):
        return
    scheduled = [server.schedule for server in servers if server.schedule is not None]
    if any(now - (schedule.last or 0) <= schedule.every + _OVERDUE for schedule in scheduled):
        return
    if now - max(server.timer_backup or 0 for server in timed) > _OVERDUE:
        text = "the hourly registry backups have stopped: no server has saved one for over three hours"
        yield Problem(BACKUPS_STOPPED, text, server=timed[0].name if len(timed) == 1 else "")


def without_backup(state: State, servers: Sequence[ServerStatus], now: float) -> Iterator[Problem]:
    """A volume that has backups of its own comes back with its settings, and so needs no registry backup."""
    if not servers or any(server.schedule or now - (server.last_backup or 0) <= _RECENT for server in servers):
        return
    if state.volume_backups.is_used:
        key = next(iter(_UNSAVED.groups(state).get(True, ())), None)
    else:
        key = state.oldest_volume()
    if key is not None:
        recent = "recent " if any(server.last_backup for server in servers) else ""
        unsaved = "" if is_alone(state) else f", and volume {label(key)} has none of its own"
        yield Problem(NO_REGISTRY_BACKUP, f"the registry has no {recent}backup{unsaved}")


def _is_saved(state: State, volume: Volume) -> bool:
    """Whether the volume has backups, or is scheduled to get them. A restore's temporary volume needs none, and
    a second name has those of its disk's main volume."""
    tables = state.volume_backups
    plan = tables.plan_of(volume.namespace, volume.id)
    if (plan is not None and plan.every and not plan.error) or (volume.namespace, volume.id) in tables.scratch.rows:
        return True
    return lives.is_second_name(state, volume) or any(row.staying for row in catalogue.repositories_of(state, volume))


_UNSAVED = Sorting(
    lambda state, volume: not _is_saved(state, volume) or None, lambda state: state.volume_backups.is_used
)


def withheld(state: State, servers: Sequence[ServerStatus]) -> Iterator[Problem]:
    """Yield the reasons for which the cluster makes no backups. The leader itself reports a place that it refuses."""
    has_places = state.volume_backups.targets.rows or any(server.schedule for server in servers)
    if has_places and (why := with_resume_flag(state, pause.why_no_backups(state))):
        yield Problem(BACKUPS_PAUSED, why)
    if names := sorted(server.name for server in servers if server.data_key and not server.backup_key):
        text = f"no registry backup is made by {', '.join(names)}: the data is encrypted, and a backup wouldn't be"
        yield Problem(NEEDS_KEY, text)
