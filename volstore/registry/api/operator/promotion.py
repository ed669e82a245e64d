"""The endpoints of `volstore operator promote`, which makes a site the cluster.

Each change names what its plan has shown, so a switch that somebody has agreed to never turns into a takeover.
"""

import asyncio
from collections.abc import Collection
from typing import Any, Protocol

from volstore.registry.api.common.views import View, encode
from volstore.registry.health.servers.status import OtherCluster
from volstore.registry.http import toolkit as http

SWITCH, TAKEOVER = "switch", "takeover"
_DEADLINE = 30.0
_NAME = http.Text(longest=64, one_line=True)
_SWITCH: http.Object[dict[str, Any]] = http.Object(dict, {"Voters": ("Voters", http.ListOf(_NAME))})
_TAKEOVER: http.Object[dict[str, Any]] = http.Object(
    dict,
    {"ClusterID": ("ClusterID", _NAME), "Overrides": ("Overrides", _NAME), "Voters": ("Voters", http.ListOf(_NAME))},
)


class SurvivorView(View):
    """A server that will vote. Only the plan of a takeover has its `HTTPAddress`, and the `LastIndex` of its log."""

    http_address: str
    last_index: int
    name: str
    site: str


class PromotionView(View):
    """What would make the `Site` of the asked server the cluster. `Kind` is switch while there is a leader, and
    takeover otherwise.

    `Voters` are the servers that vote afterwards, and `NewVoters` those among them whose role changes. A takeover must
    be sent to the first of the `Voters`, which has the latest log. The servers in `Leaving` become learners by a
    switch, and are retired by a takeover. `LastChange` is the date of the last change that this server has, in
    nanoseconds since 1970. If another cluster has stopped this server, a takeover also retires that cluster, which
    `Overrides` describes.
    """

    cluster_id: str
    kind: str
    last_change: int
    leaving: list[str]
    new_voters: list[str]
    overrides: OtherCluster | None
    site: str
    voters: list[SurvivorView]


class Promoter(Protocol):
    """The methods raise ApiError with the reason. Deadlines are times of the event loop's clock."""

    async def plan(self) -> PromotionView: ...

    async def switch(self, voters: Collection[str], deadline: float) -> None:
        """Raises LeadershipMoved if another server must go on."""
        ...

    async def take_over(self, cluster_id: str, survivors: Collection[str], overrides: str, deadline: float) -> None: ...


def promotion_routes(promoter: Promoter) -> tuple[http.Route, ...]:
    async def plan(call: http.Call) -> http.Reply:
        return http.Reply(json=http.Json(encode(await promoter.plan())))

    async def switch(call: http.Call) -> http.Reply:
        await promoter.switch(_read(call, _SWITCH, "Voters")["Voters"], _deadline())
        return http.Reply()

    async def take_over(call: http.Call) -> http.Reply:
        body = _read(call, _TAKEOVER, "ClusterID", "Voters")
        await promoter.take_over(body["ClusterID"], body["Voters"], body.get("Overrides") or "", _deadline())
        return http.Reply()

    return http.routes_of(
        (
            http.Admin(
                route="GET /v1/operator/raft/promotion",
                name="planPromotion",
                need=http.management,
                summary="The switch or the takeover that would make this server's site the cluster",
                answer=PromotionView,
                statuses=(409,),
                reply=plan,
            ),
            http.Admin(
                route="PUT /v1/operator/raft/switch",
                name="switchVoters",
                need=http.management,
                summary="Give the votes to these members, and let the other voters stay as learners",
                body=_SWITCH,
                statuses=(409, 503),
                reply=switch,
                on_leader=True,
            ),
            http.Admin(
                route="PUT /v1/operator/raft/takeover",
                name="takeOver",
                need=http.management,
                summary="Make the survivors in a plan the successor of their cluster, and retire its other servers",
                body=_TAKEOVER,
                statuses=(409,),
                reply=take_over,
            ),
        )
    )


def _read(call: http.Call, schema: http.Object[dict[str, Any]], *needed: str) -> dict[str, Any]:
    body = http.read_json(call.body, schema)
    if missing := [name for name in needed if not body.get(name)]:
        raise http.InvalidBody(f"{' and '.join(missing)} must be given")
    call.audited.concerns(body["Voters"])
    return body


def _deadline() -> float:
    return asyncio.get_running_loop().time() + _DEADLINE
