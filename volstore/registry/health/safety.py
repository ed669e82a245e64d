"""Says what a service or a volume would survive: the loss of its host, of one disk, or of all its storage.

The figures of `volstore status` and of the console, and the lists behind those figures, all ask here. No applier does,
so these rules may change without a feature level.
"""

from volstore.protocol.service_states import MAINTENANCE
from volstore.protocol.volume_facts import NEVER_PAUSE
from volstore.registry.core.failover.fencing import paused
from volstore.registry.core.lifecycle.disks.lives import main_name
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.replicas.condition import CURRENT, conditions
from volstore.registry.core.standbys import inventories, queue
from volstore.registry.core.standbys.rows import HOLDING, findings_of
from volstore.registry.core.standbys.states import desired_state
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.rows import Plan, Repository, Saved
from volstore.registry.core.volume_backups.settings import DAY, pause_of
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.backups.problems import is_overdue
from volstore.registry.health.services.failover import would_be_fenced
from volstore.registry.health.services.problems import all_volumes, manual_volume


def has_two_copies(state: State, volume: Volume) -> bool:
    row = state.replicas.of(volume)
    return row is not None and all(copy.state == CURRENT for copy in conditions(state, row))


def lacks_a_current_copy(state: State, volume: Volume) -> bool:
    return state.replicas.of(volume) is not None and not has_two_copies(state, volume)


def last_reliable(state: State, volume: Volume, row: Repository) -> Saved | None:
    """The newest backup in this repository of the volume that its owner can rely on. A database in an inconsistent
    backup may not start, so such a backup counts only if the owner has accepted that with the pause "never"."""
    backups = row.staying
    if row.damage or not backups:
        return None
    if backups[-1].consistent or pause_of(state, volume) == NEVER_PAUSE:
        return backups[-1]
    # An empty backup is consistent, but brings no database back.
    return next((saved for saved in reversed(backups) if saved.consistent and saved.files), None)


def has_recent_backup(state: State, volume: Volume, now: int) -> bool:
    """Whether the volume has a reliable backup from the last two periods of its schedule, or from the last two days
    if it has no schedule. `now` is a date, in nanoseconds since 1970."""
    volume = main_name(state, volume)  # A disk is saved under only one of its names.
    plan = state.volume_backups.plan_of(volume.namespace, volume.id)
    if plan is None or plan.is_uncovered or is_overdue(state, plan, now):
        return False
    # A new schedule isn't overdue yet, however old the last backup is, so the backup's own age counts too.
    newest = filter(None, (last_reliable(state, volume, row) for row in catalogue.repositories_of(state, volume)))
    ages = (max(now - saved.time * 10**9, state.log_time - saved.listed_at) for saved in newest)
    return any(age <= recent_for(plan) for age in ages)


def recent_for(plan: Plan) -> int:
    """For how long a backup counts as recent."""
    return 2 * max(plan.every, DAY)


def why_no_failover(state: State, service: Key) -> str:
    """Say why no standby would take over by itself if the service's host died now, or return "" if a standby would."""
    holder = next((row.node_id for row in state.standbys.of_volume(*service) if row.state == HOLDING), "")
    if not holder:
        return "no host runs it"
    if desired_state(state, service) == MAINTENANCE:
        return "it is in maintenance"
    if (manual := manual_volume(state, service)) is not None:
        return f"the failover of volume {manual.id} is manual"
    if any(findings_of(row).misplaced for row in state.standbys.of_volume(*service)):
        return "its data isn't on its volume"
    volumes = all_volumes(state, service)
    for volume in volumes:
        if lacks_a_current_copy(state, volume):
            return f"volume {volume.id} lacks a second current copy"
    waiting = (row for row in state.standbys.of_volume(*service) if row.state != HOLDING)
    if (first := next((row for row in waiting if not queue.host_obstacle(state, row)), None)) is None:
        return "no standby could take over"
    if inventories.difference(state, first) or queue.why_held_back(state, first):
        return f"its next standby, {node_name(state, first.node_id)}, differs from the holder"
    if paused(state):
        return "failover is paused"
    if any(state.replicas.of(volume) is None for volume in volumes) and not would_be_fenced(state, holder):
        return "its host wouldn't be fenced: see volstore operator failover status"
    return ""
