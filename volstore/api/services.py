"""Lists the services of `volstore run`: whether each service runs, where, and which hosts would take over.

The list of standbys can't answer that. It lacks a service's further volumes and its failures, and it has no row at all
for a service whose hosts have all left its queue. The route isn't /v1/services, because that has another meaning in
Nomad.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

from volstore.api.common.filters import schema_of
from volstore.api.common.paging import Order, answer, wanted
from volstore.api.common.views import View
from volstore.api.health.server_hosts import NO_MAJORITY, holds_the_majority
from volstore.api.health.views import ProblemView, problem_view
from volstore.api.standbys import StandbyView, standby_view
from volstore.core.attachments.problems import STANDBYS_BLOCKED, of_queue
from volstore.core.classes.rows import AUTOMATIC, MANUAL
from volstore.core.failover.rules import is_automatic
from volstore.core.problem import Problem
from volstore.core.safety import why_no_failover
from volstore.core.standbys.problems import SERVICE_DOWN, SERVICE_FAILING, of_service
from volstore.core.standbys.queue import volumes_of
from volstore.core.standbys.rows import HOLDING, Standby, standing_of
from volstore.core.state import State
from volstore.core.volumes.rows import Key
from volstore.core.wording import users_behind
from volstore.http import toolkit as http
from volstore.protocol.volume_users import users_in_words


class ServiceView(View):
    """A service that `volstore run` runs. `VolumeID` is its first volume, which names its queue.

    `State` is running, starting, failing, down or stopped. `Holder` names the service on its present host, as in
    "service postgresql", and is empty if that isn't known. `Standbys` is the queue, including the holder.
    `WhyNoFailover` is empty if the service runs, and a standby would take over by itself if the holder's host died.
    """

    failover: str
    holder: str
    namespace: str
    other_volume_ids: list[str]
    problems: list[ProblemView]
    standbys: list[StandbyView]
    state: str
    volume_id: str
    why_no_failover: str


_SCHEMA = schema_of(ServiceView, "Service")
_ORDER = Order(lambda key: key, ".".join, lambda token: token.partition(".")[::2], sort=True)


def _state_of(state: State, queue: list[Standby], problems: list[Problem]) -> str:
    kinds = {problem.kind for problem in problems}
    holders = [state.node(standby.node_id) for standby in queue if standby.state == HOLDING]
    # A queue that was made before level 10 reports no problems of its service, so the holder's node is checked too.
    if kinds & {SERVICE_DOWN, STANDBYS_BLOCKED} or any(node is None or node.status == "down" for node in holders):
        return "down"
    if SERVICE_FAILING in kinds:
        return "failing"
    if any(standby.state == HOLDING and not standing_of(standby).unready for standby in queue):
        return "running"
    return "starting" if queue else "stopped"


def service_keys(state: State) -> set[Key]:
    """A queue that was made before level 10 has no row in the table of services."""
    return {*state.standbys.queues(), *(service.key for service in state.standbys.services)}


def service_view(state: State, servers: Sequence[http.ServerView], key: Key) -> ServiceView:
    queue, service = state.standbys.of_volume(*key), state.standbys.service(key)
    problems = [*of_queue(state, key), *of_service(state, key, time.time_ns())]
    volume = state.volume(*key)
    claims = list(volume.write_claims.values())[:1] if volume is not None else []
    condition = _state_of(state, queue, problems)
    risk = why_no_failover(state, key) if condition == "running" else f"it is {condition}"
    return ServiceView(
        failover=AUTOMATIC if any(is_automatic(state, used) for used in volumes_of(state, key)) else MANUAL,
        holder=users_in_words([user for claim in claims for user in users_behind(state, claim)]),
        namespace=key[0],
        other_volume_ids=list(service.others) if service is not None else [],
        problems=[problem_view(problem) for problem in problems],
        standbys=[standby_view(state, standby) for standby in queue],
        state=condition,
        volume_id=key[1],
        why_no_failover=risk or (NO_MAJORITY if holds_the_majority(state, key, servers) else ""),
    )


class ListServices(http.AtOnce):
    def __init__(self, call: http.Call) -> None:
        self._caller, self._namespace, self._want = call.caller, call.query.namespace, wanted(call.query, _SCHEMA)
        self._servers = call.service.registry.cluster().servers

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        acl = self._caller.rights(state).acl
        keys = service_keys(state)

        def is_listed(key: Key) -> bool:
            return self._namespace in (http.EVERY, key[0]) and acl.allows_one(http.READ_VOLUME, key[0])

        view = partial(service_view, state, self._servers)
        return await answer(keys, self._want, _ORDER, view, _SCHEMA, only=is_listed)


LIST = http.Read(
    route="GET /v1/volumes/services",
    name="listVolumeServices",
    need=http.Need(http.READ_VOLUME),
    summary="List the services of volstore run, with their states, problems and standbys",
    answer=list[ServiceView],
    parameters=(http.NAMESPACE, *http.LISTING, *http.READS),
    statuses=(400,),
    ask=ListServices,
    blocking=False,
)
