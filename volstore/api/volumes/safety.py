"""Counts the services that can fail over, the volumes with two current copies, and those with a recent backup. Also
says where the services run that have failed over."""

from __future__ import annotations

import time

from volstore.api.common.views import View, encode
from volstore.api.history import INCIDENT_DAYS
from volstore.api.services import service_keys, service_view
from volstore.api.volumes.catalog import TimeSlice, VolumeCatalog
from volstore.core.history.incidents import came_by_failover
from volstore.core.problem import label
from volstore.core.safety import has_recent_backup, has_two_copies
from volstore.core.standbys.queue import holder_of
from volstore.core.state import State
from volstore.core.volumes.rows import Volume
from volstore.core.wording import host_name
from volstore.http import toolkit as http
from volstore.protocol.service_states import MAINTENANCE, RUNNING
from volstore.protocol.volume_users import listed


class FailedOverView(View):
    """The services that have failed over to one host in the last three days, are still there, and are in one state.
    `Text` says that for people, and `IsRunning` whether they run."""

    is_running: bool
    text: str


class SafetyView(View):
    """Whether the data is safe. Of the `Services`, so many are `Running`, and so many run and `CanFailOver`. Of the
    `Volumes`, so many are `Replicated`, have `TwoCopies` that are current, and were recently `BackedUp`. `FailedOver`
    says where services are after a failover."""

    backed_up: int
    can_fail_over: int
    failed_over: list[FailedOverView]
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
        self._catalog = call.service.caches.of(VolumeCatalog)
        self._servers = call.service.registry.cluster().servers

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        readable = http.visible_namespaces(state, self._caller.rights(state).acl, http.READ_VOLUME)
        wanted = readable if self._namespace == http.EVERY else (self._namespace,)
        namespaces = None if wanted is None else frozenset(wanted)
        counts, time_slice, now = SafetyView(0, 0, [], 0, 0, 0, 0, 0), TimeSlice(), time.time_ns()
        since, moved = now - INCIDENT_DAYS * 86400 * 10**9, dict[tuple[str, str], list[str]]()
        unheard = set(state.attachments.unheard())
        for key in service_keys(state):
            if namespaces is None or key[0] in namespaces:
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
        volumes = await self._volumes(state, namespaces, time_slice)
        counts.volumes = len(volumes)
        for volume in volumes if state.replicas.rows or state.volume_backups.targets.rows else ():
            counts.replicated += state.replicas.of(volume) is not None
            counts.two_copies += has_two_copies(state, volume)
            counts.backed_up += has_recent_backup(state, volume, now)
            await time_slice.share()
        return http.Reply(json=http.Json(encode(counts)))

    async def _volumes(self, state: State, namespaces: frozenset[str] | None, time_slice: TimeSlice) -> list[Volume]:
        """Copy the rows, so that searches needn't wait for the catalog while the volumes are judged."""
        volumes: list[Volume] = []
        async with self._catalog.blocks(state, time_slice) as blocks:
            for block in blocks:
                volumes += (row for row in block.rows if namespaces is None or row.namespace in namespaces)
                await time_slice.share()
        return volumes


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
