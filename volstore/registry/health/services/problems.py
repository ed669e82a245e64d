"""The problems of services, for the health report.

They ask for the result: does the service run, and could it move? A list of known causes would report "no problems"
whenever a service is down for a reason that nobody thought of.
"""

from collections.abc import Iterable, Iterator

from volstore.common.text import command_line
from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.protocol.shown import PLACES_CURE
from volstore.protocol.volume_users import listed
from volstore.protocol.work import EMPTY
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.standbys import inventories, queue, rows, sickness
from volstore.registry.core.standbys.rows import (
    HOLDING,
    FullService,
    Inventory,
    ReportedStandby,
    Service,
    Sickness,
    Standby,
    declared_service,
    findings_of,
    inventory_of,
    remarks_of,
    standing_of,
)
from volstore.registry.core.standbys.services import recent_failures
from volstore.registry.core.standbys.states import desired_state, service_command
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label, per_namespace
from volstore.registry.health.replicas.cures import gathering, installing, lacks_a_copy
from volstore.registry.health.replicas.sick_hosts import switching_off
from volstore.registry.health.wording import (
    absence,
    named_obstacle,
    obstacle_of,
    power_off_advice,
    without_old_releases,
)

SERVICE_DOWN = declare("service-down", PROBLEM, "A service should run, and doesn't work.", IN_TEXT)
SERVICE_FAILING = declare("service-failing", PROBLEM, "A service fails repeatedly.", IN_TEXT)
NO_STANDBY = declare("no-standby", PROBLEM, "Nothing could take over an automatic volume.", IN_TEXT)
ADDRESS_SHARED = declare("address-shared", PROBLEM, "Two services have one address.", IN_TEXT)
STANDBY_UNFIT = declare(
    "standby-unfit", PROBLEM, "A standby couldn't serve.", "Mend that on the standby's host, or stop the standby."
)
NO_FAILOVER = declare(
    "no-failover",
    NOTICE,
    "A service wouldn't leave a dead host by itself.",
    "Give the service a standby, and its hosts fence devices unless the volume is replicated. "
    "Then run `volstore volume failover {volume} automatic`.",
)
STANDBY_DIFFERS = declare(
    "standby-differs",
    PROBLEM,
    "A standby lacks the holder's command, scripts, images or address, or couldn't start.",
    IN_TEXT,
)
UNTRIED_STANDBY = declare(
    "untried-standby", NOTICE, "A standby hasn't served at its last start, or has had none.", IN_TEXT
)
DATA_MISPLACED = declare("data-misplaced", PROBLEM, "A service's data isn't on its volume.", IN_TEXT)
VOLUME_EMPTY = declare(
    "volume-empty",
    PROBLEM,
    "A service's containers run, and have written nothing to its volumes.",
    "If the containers keep their data elsewhere, save that data, and mend their mounts. "
    "If the volumes are rightly empty, run `volstore service accept {volume}`.",
)
DATA_STRANDED = declare(
    "data-stranded",
    PROBLEM,
    "A service's earlier container has left misplaced data on a host.",
    "Prune nothing there until you have saved what you need. The engine's command volume inspect shows a volume's "
    "folder, and export writes a container's files as a tar archive. For an image, create IMAGE makes such a "
    "container; afterwards remove the container with rm, and the image with rmi. "
    "Then run `volstore service accept {volume}`.",
)
CONTAINER_DISARMED = declare(
    "container-disarmed",
    NOTICE,
    "A container that writes a service's volume is no longer started by its engine.",
    "Let the service's Compose file or --on-start start that container, so that it moves with the service. "
    "Or let it mount the volume read-only. This notice ends after a week.",
)
_DISARMED_NANOSECONDS = 7 * 86400 * 10**9
UNSAFE_LAYOUT = declare(
    "unsafe-layout",
    PROBLEM,
    "A service could lose or leak data, so that `service install` would refuse it.",
    "Make these changes on each host, and repeat the service's `service install` there, which lists all that is "
    f"left. The changes take effect at the service's next start. {PLACES_CURE}",
)
LONG_MAINTENANCE_HOURS = 4
_END_MAINTENANCE = "When the work is done, run `volstore service start {volume}`."
IN_MAINTENANCE = declare("maintenance", NOTICE, "A service is in maintenance.", _END_MAINTENANCE)
LONG_MAINTENANCE = declare(
    "long-maintenance", PROBLEM, f"A maintenance has lasted {LONG_MAINTENANCE_HOURS} hours.", _END_MAINTENANCE
)
HAND_OVER_SECONDS = 30
"""How long a service may be without a holder, or take to start, before that is a problem."""
KEEPS_FAILING = 3
"""From this many failures in a row on, a service is reported as failing, and its starts may be delayed."""


def of_services(state: State, now: int) -> Iterator[Problem]:
    """Yield the problems of all services. `now` is a date, in nanoseconds since 1970."""
    for service in state.standbys.services:
        yield from of_service(state, service.key, now)
    yield from _shared_addresses(state)


def _shared_addresses(state: State) -> Iterator[Problem]:
    """Yield a problem for each IP address that several services have, because two hosts can then answer for it."""
    users: dict[str, set[Key]] = {}
    for row in state.standbys.rows:
        for address in standing_of(row).addresses:
            users.setdefault(address, set()).add((row.namespace, row.volume_id))
    for address, keys in sorted(users.items()):
        if len(keys) > 1:
            text = (
                f"the services on the volumes {listed([label(key) for key in sorted(keys)])} have the same address "
                f"{address}: give each its own --address, or make them one service with --volume"
            )
            yield Problem(ADDRESS_SHARED, text, subject=address)


def without_failover(state: State, keys: Iterable[Key]) -> Iterator[Problem]:
    """Yield notices for those of these volumes whose services would wait for a person if their hosts died."""
    served = (key for key in keys if state.standbys.has_queue(key) and desired_state(state, key) == RUNNING)
    manual = (manual_volume(state, state.standbys.queue_of(key)) for key in served)
    return per_namespace(
        NO_FAILOVER,
        ((volume.namespace, volume.id) for volume in manual if volume is not None),
        "the service on {} wouldn't fail over if its host died, because its failover is manual",
        "the services on {} wouldn't fail over if their hosts died, because their failover is manual",
    )


def all_volumes(state: State, service: Key) -> list[Volume]:
    return [*queue.volumes_of(state, service), *inventories.container_volumes(state, service)]


def _uses_fence(state: State, service: Key) -> bool:
    """Whether the service's standbys would ask for a dead holder to be switched off."""
    volumes = queue.volumes_of(state, service)
    return any(is_automatic(state, volume) and state.replicas.of(volume) is None for volume in volumes)


def manual_volume(state: State, service: Key) -> Volume | None:
    """Return a volume of the service that would stay on a dead host. A fence frees the manual volumes too."""
    manual = (volume for volume in all_volumes(state, service) if not is_automatic(state, volume))
    return None if _uses_fence(state, service) else next(manual, None)


def set_manual(key: Key) -> str:
    """Return the command that ends a volume's automatic failover."""
    where = {} if key[0] == DEFAULT_NAMESPACE else {"namespace": key[0]}
    return command_line("volume failover", key[1], "manual", **where)


def is_being_stopped(state: State, key: Key, node_id: str, now: int) -> bool:
    """Whether the volume's service was asked to leave this node so lately that it may still be stopping."""
    service = state.standbys.service(state.standbys.queue_of(key))
    if service is None or service.has_holder or service.last_holder != node_id:
        return False
    return abs(now - service.since) < HAND_OVER_SECONDS * 10**9


def of_service(state: State, key: Key, now: int) -> Iterator[Problem]:
    """Yield the problems of the service that uses this volume."""
    service = state.standbys.service(state.standbys.queue_of(key))
    if service is None:
        return
    yield from _of_leftovers(state, key, service, now)
    yield from _of_layouts(state, key, service)
    if isinstance(service, FullService) and service.desired != RUNNING:
        yield from _of_maintenance(state, key, service, now) if service.desired == MAINTENANCE else ()
        return
    rows = state.standbys.of_volume(*service.key)
    holder = next((row for row in rows if row.state == HOLDING), None)
    name = f"the service on volume {label(key)}"
    automatic = any(is_automatic(state, volume) for volume in queue.volumes_of(state, service.key))
    fails = (failures := recent_failures(state, service, now)) >= KEEPS_FAILING
    if fails:
        host = node_name(state, service.failed_on)
        text = f"{name} has failed {failures} times in a row, last on node {host}: {service.failure}"
        yield Problem(SERVICE_FAILING, f"{text}; {_see_log(key)}", service.failed_on, "", *key)
    is_late = abs(now - service.since) >= HAND_OVER_SECONDS * 10**9
    if service.sickness is not None:
        why = _why_sick(state, service, service.sickness, automatic=automatic)
        yield Problem(SERVICE_DOWN, f"{name} doesn't work {why}", service.sickness.node_id, "", *key)
    elif service.blocked_on:
        text = f"{name} doesn't start on node {node_name(state, service.blocked_on)}: {service.blocked}"
        yield Problem(SERVICE_DOWN, f"{text}; see volstore mounts there", service.blocked_on, "", *key)
    elif holder is not None and _is_down(state, holder.node_id):
        verb = "may still run" if state.failover.agent_is_stopped(holder.node_id) else "was"
        text = f"{name} {verb} on node {node_name(state, holder.node_id)}, which {absence(state, holder.node_id)}"
        yield Problem(SERVICE_DOWN, text, holder.node_id, "", *key)
    elif holder is not None and (why := standing_of(holder).obstacle or _why_unready(holder, now)):
        text = f"{name} doesn't work on node {node_name(state, holder.node_id)}: {why}"
        yield Problem(SERVICE_DOWN, f"{text}; {_see_log(key)}", holder.node_id, "", *key)
    elif failures and not fails and _is_recovering(service, rows, holder, now):
        text = f"{name} has failed on node {node_name(state, service.failed_on)}, and doesn't work again yet"
        yield Problem(SERVICE_DOWN, f"{text}: {service.failure}", service.failed_on, "", *key)
    elif holder is None and rows and is_late and not fails and not all(row.obstacle for row in rows):
        yield Problem(SERVICE_DOWN, f"{name} runs nowhere: {_why_waiting(state, service)}", "", "", *key)
    elif not rows and automatic and is_late and not queue.in_the_way_of(state, service.key):
        stop = service_command("stop", key)
        text = (
            f"{name} runs nowhere: repeat its volstore service install on its hosts, or, if it shall stay off: {stop}"
        )
        yield Problem(SERVICE_DOWN, text, "", "", *key)
    if holder is not None:
        yield from _of_containers(state, key, service, holder, fails=fails)
        yield from _of_standbys(state, key, holder, rows, automatic=automatic)


def _of_maintenance(state: State, key: Key, service: FullService, now: int) -> Iterator[Problem]:
    """The command and its checks may fail during a maintenance. Only the loss of the host or its storage is news."""
    node_id, hours = service.last_holder, (now - service.desired_since) // (3600 * 10**9)
    text = f"the service on volume {label(key)} is in maintenance on node {node_name(state, node_id)}"
    if _is_down(state, node_id) or state.node(node_id) is None:
        text += (
            f", which {absence(state, node_id)}, and nothing takes over because the data may be half changed. To let a "
            f"standby go on with the data as it is: {service_command('start', key)}"
        )
        yield Problem(SERVICE_DOWN, text, node_id, "", *key)
    elif service.sickness is not None:
        text += f", where its storage doesn't work: {service.sickness.text}; check that host's way to the storage"
        yield Problem(SERVICE_DOWN, text, node_id, "", *key)
    elif hours >= LONG_MAINTENANCE_HOURS:
        yield Problem(LONG_MAINTENANCE, f"{text}, and has had no failover for {hours} hours", node_id, "", *key)
    else:
        yield Problem(IN_MAINTENANCE, f"{text}, so it is neither restarted nor moved", node_id, "", *key)


def _of_leftovers(state: State, key: Key, service: Service, now: int) -> Iterator[Problem]:
    name, known = f"the service on volume {label(key)}", declared_service(service)
    # While the container runs, `data-misplaced` names the volume. That problem isn't shown during a maintenance.
    holder = queue.holder_of(state, service.key) if known.desired == RUNNING else None
    if stranded := [each for each in known.stranded if not (holder and each.name in findings_of(holder).misplaced)]:
        places = ", and ".join(f"in the {each.name} on node {node_name(state, each.node_id)}" for each in stranded)
        yield Problem(DATA_STRANDED, f"{name} has left data behind: it lies {places}", stranded[0].node_id, "", *key)
    if disarmed := [each for each in known.disarmed if abs(now - each.since) < _DISARMED_NANOSECONDS]:
        names = listed([f"{each.name} on node {node_name(state, each.node_id)}" for each in disarmed])
        text = f"{name} has taken the restart policy from each of these containers, which could write its data: {names}"
        yield Problem(CONTAINER_DISARMED, text, disarmed[0].node_id, "", *key)


def _of_layouts(state: State, key: Key, service: Service) -> Iterator[Problem]:
    """Hosts that have the same flaws share one problem."""
    nodes: dict[tuple[str, ...], list[str]] = {}
    for row in state.standbys.of_volume(*service.key):
        if flaws := (inventory_of(row) or Inventory()).left_behind:
            nodes.setdefault(flaws, []).append(row.node_id)
    for flaws, ids in nodes.items():
        hosts = f"node{'s' if ids[1:] else ''} {listed(sorted(node_name(state, id) for id in ids))}"
        text = f"the service on volume {label(key)} could lose or leak data on {hosts}: {'; '.join(flaws)}"
        yield Problem(UNSAFE_LAYOUT, text, min(ids), "", *key)


def _of_containers(state: State, key: Key, service: Service, holder: Standby, *, fails: bool) -> Iterator[Problem]:
    name, host = f"the service on volume {label(key)}", node_name(state, holder.node_id)
    found = inventory_of(holder) or Inventory()
    if found.crashing and not fails:
        text = f"{name} is failing on node {host}: {found.crashing}; see that container's log there"
        yield Problem(SERVICE_FAILING, text, holder.node_id, "", *key)
    if misplaced := findings_of(holder).misplaced:
        text = f"{name} has data on node {host} alone: {misplaced}"
        if remarks_of(holder).finding:
            text += f". If the service needs none of that data after a move, run {service_command('accept', key)}"
        yield Problem(DATA_MISPLACED, text, holder.node_id, "", *key)
    elif remarks_of(holder).is_empty and EMPTY not in declared_service(service).accepted:
        text = f"{name} has no file on its volumes, although its containers run on node {host}"
        yield Problem(VOLUME_EMPTY, text, holder.node_id, "", *key)


def _of_standbys(state: State, key: Key, holder: Standby, rows: list[Standby], *, automatic: bool) -> Iterator[Problem]:
    name, first = f"the service on volume {label(key)}", state.standbys.queue_of(key)
    waiting = [(row, queue.host_obstacle(state, row)) for row in rows if row is not holder]
    if automatic and all(obstacle for _, obstacle in waiting):
        if not any(lacks_a_copy(state, volume) for volume in queue.volumes_of(state, first)):
            why = _why_alone(state, first, rows) + gathering(state, first, holder.node_id)
            yield Problem(NO_STANDBY, f"{name} can't fail over: {why}", holder.node_id, "", *key)
        return
    for row, obstacle in waiting:
        host = node_name(state, row.node_id)
        if obstacle and obstacle == queue.own_obstacle(state, row):
            yield Problem(STANDBY_UNFIT, f"{name} can't move to node {host}: {obstacle}", row.node_id, "", *key)
        elif not obstacle and (why := inventories.difference(state, row) or queue.why_held_back(state, row)):
            text = f"the standby on node {host} isn't ready for {name}: {without_old_releases(why)}"
            if queue.why_held_back(state, row):
                text += (
                    ". To go back to the earlier version instead, name it on each host, and run "
                    f"{service_command('stop', key)} and {service_command('start', key)}"
                )
            yield Problem(STANDBY_DIFFERS, text, row.node_id, "", *key)
        elif not obstacle and is_untried(state, row):
            where = {} if key[0] == DEFAULT_NAMESPACE else {"namespace": key[0]}
            text = (
                f"node {host} hasn't yet run {name} with its present command, or its last start has failed, so it may "
                f"lack a file; try it with {command_line('service move', key[1], host, **where)}"
            )
            yield Problem(UNTRIED_STANDBY, text, row.node_id, "", *key)


def _is_recovering(service: Service, rows: list[Standby], holder: Standby | None, now: int) -> bool:
    """Whether the service has just failed, and is on its way to the next start. Unlike a move, nobody planned that."""
    if not rows or (holder is not None and not standing_of(holder).unready):
        return False
    # A turn that began soon after the failure counts until the service works, however long that takes.
    moments = (now,) if holder is None else (now, holder.since)
    return any(abs(moment - service.failed_at) < HAND_OVER_SECONDS * 10**9 for moment in moments)


def _why_unready(holder: Standby, now: int) -> str:
    """Return why the holder's service doesn't work, unless it is merely starting and may still take that long."""
    if not isinstance(holder, ReportedStandby):
        return ""
    is_late = abs(now - max(holder.since, holder.unready_since)) >= HAND_OVER_SECONDS * 10**9
    return holder.standing.unready if is_late or holder.standing.is_failing else ""


def _is_down(state: State, node_id: str) -> bool:
    node = state.node(node_id)
    return node is not None and node.status == "down"


def _why_sick(state: State, service: Service, sick: Sickness, *, automatic: bool) -> str:
    host = node_name(state, sick.node_id)
    text = f"on node {host}: {sick.text}"
    witness = sickness.witness(state, service)
    if witness is None and sick.reach:
        return f"{text}; no standby reaches the storage either, so nobody is switched off: check the storage itself"
    if not sick.stuck:
        return f"{text}; check that host's way to the storage"
    if witness is not None and automatic:
        return f"{text}; that host must be switched off: see volstore operator failover status"
    return f"{text}; mend its way to the storage, or, to free the volume, {power_off_advice(state, sick.node_id)}"


def _why_waiting(state: State, service: Service) -> str:
    for node_id in queue.in_the_way_of(state, service.key):
        if named := named_obstacle(state, queue.volumes_of(state, service.key), node_id):
            return named
        host = node_name(state, node_id)
        if _is_down(state, node_id):
            return f"node {host} {absence(state, node_id)} and has the volume"
        advice = switching_off(state, node_id)
        return f"node {host} still has the volume; volstore mounts there names what keeps it{advice}"
    first = queue.next_up(state, *service.key)
    host = node_name(state, first.node_id) if first is not None else ""
    return f"it is the turn of node {host}, which hasn't claimed the volume; {_see_log(service.key)}"


def _see_log(key: Key) -> str:
    return f"see `{service_command('logs', key)}` there"


def _why_alone(state: State, service: Key, rows: list[Standby]) -> str:
    obstacles = [f"{node_name(state, row.node_id)}: {obstacle_of(state, row)}" for row in rows if row.state != HOLDING]
    if not obstacles:
        return f"it has no standby; {installing(state, service, 'another host')}"
    return f"no standby could take the volume ({'; '.join(obstacles[:3])})"


def is_untried(state: State, row: rows.Standby) -> bool:
    """Whether the standby has yet to serve with its present command, or hasn't served at its last start. Only a start
    shows a missing file."""
    service, command = state.standbys.service((row.namespace, row.volume_id)), rows.findings_of(row).command
    return bool(command) and not (
        isinstance(service, rows.CheckedService) and service.served.get(row.node_id) == command
    )
