"""Counts the services that can fail over, the volumes with two current copies, and those with a recent backup. Also
says where the services run that have failed over."""

import time

from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.protocol.volume_users import listed
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.health.catching_up import catch_up
from volstore.registry.api.history import INCIDENT_DAYS
from volstore.registry.api.search.catalog import TimeSlice
from volstore.registry.api.services import service_keys, service_view
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.standbys.queue import holder_of
from volstore.registry.core.state import State
from volstore.registry.health.backups import backed_up
from volstore.registry.health.census import rows
from volstore.registry.health.incidents import came_by_failover
from volstore.registry.health.problem import label
from volstore.registry.health.safety import has_two_copies
from volstore.registry.http import toolkit as http


class FailedOverView(View):
    """The services that have failed over to one host in the last three days, are still there, and are in one state.
    `Text` says that for people, and `IsRunning` whether they run."""

    is_running: bool
    text: str


class OldestBackupView(View):
    """The volume whose last reliable backup is the oldest. `Time` is that backup's, in seconds since 1970. A volume
    without a schedule is named only if no volume with a schedule has a backup."""

    namespace: str
    time: int
    volume_id: str


class SafetyView(View):
    """Whether the data is safe. Of the `Services`, so many are `Running`, and so many run and `CanFailOver`. Of the
    `Volumes`, so many are `Replicated`, have `TwoCopies` that are current, and were recently `BackedUp`. `FailedOver`
    says where services are after a failover. `OldestBackup` is null if no volume has a reliable backup."""

    backed_up: int
    can_fail_over: int
    failed_over: list[FailedOverView]
    oldest_backup: OldestBackupView | None
    replicated: int
    running: int
    services: int
    two_copies: int
    volumes: int


def _failed_over(host: str, condition: str, names: list[str]) -> FailedOverView:
    subject, runs, verb = ("Services", "run", "are") if names[1:] else ("Service", "runs", "is")
    doing = {RUNNING: f"now {runs}", MAINTENANCE: f"{verb} in maintenance"}.get(condition, f"{verb} {condition}")
    text = f"{subject} {listed(sorted(names))} {doing} on host {host}, after a failover."
    return FailedOverView(is_running=condition == RUNNING, text=text)


class CountSafety(http.AtOnce):
    def __init__(self, call: http.Call) -> None:
        self._caller, self._namespace = call.caller, call.query.namespace
        self._registry = call.service.registry
        self._servers = call.service.registry.cluster().servers

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        readable = http.visible_namespaces(state, self._caller.rights(state).acl, http.READ_VOLUME)
        wanted = readable if self._namespace == http.EVERY else (self._namespace,)
        namespaces = frozenset(state.namespace_rows.rows if wanted is None else wanted)
        counts, time_slice, now = SafetyView(0, 0, [], None, 0, 0, 0, 0, 0), TimeSlice(), time.time_ns()
        since, moved = now - INCIDENT_DAYS * 86400 * 10**9, dict[tuple[str, str], list[str]]()
        unheard = set(state.attachments.unheard())
        for key in service_keys(state):
            if key[0] in namespaces:
                service = service_view(state, self._servers, key)
                counts.services += 1
                counts.running += service.state == "running"
                counts.can_fail_over += not service.why_no_failover
                holder = holder_of(state, key)
                # After a recovery, a dead holder still counts as up for a while, but it hasn't reported.
                if holder and holder.node_id not in unheard and came_by_failover(state, key, holder.node_id, since):
                    moved.setdefault((host_name(state, holder.node_id), service.state), []).append(label(key))
                await time_slice.share()
        counts.failed_over = [_failed_over(*place, names) for place, names in sorted(moved.items())]
        await catch_up(self._registry)
        await _count_volumes(self._registry.state, namespaces, counts, time_slice)
        return http.Reply(json=http.Json(encode(counts)))


async def _count_volumes(state: State, namespaces: frozenset[str], counts: SafetyView, time_slice: TimeSlice) -> None:
    now, ranks = time.time_ns(), []
    counts.volumes = sum(map(state.volume_count_in, namespaces))
    counts.backed_up, open_cases = backed_up.count_recent(state, namespaces, now)
    for key in backed_up.maybe_oldest(state, namespaces):
        ranks.append(backed_up.age_rank(state, key))
        await time_slice.share()
    if (oldest := min(filter(None, ranks), default=None)) is not None:
        _, made, (namespace, id) = oldest
        counts.oldest_backup = OldestBackupView(namespace=namespace, time=made, volume_id=id)
    for key in open_cases:
        counts.backed_up += backed_up.is_recent(state, key, now)
        await time_slice.share()
    for disk in list(state.replicas.rows):
        for volume in rows(state, (key for key in state.keys_on_disk(*disk) if key[0] in namespaces)):
            counts.replicated += 1
            counts.two_copies += has_two_copies(state, volume)
        await time_slice.share()


READ = http.Read(
    route="GET /v1/volumes/safety",
    name="readVolumeSafety",
    need=http.Need(http.READ_VOLUME),
    summary="Count the services that can fail over, and the volumes with two current copies or a recent backup",
    answer=SafetyView,
    parameters=(http.NAMESPACE, *http.READS),
    ask=CountSafety,
    blocking=False,
)
