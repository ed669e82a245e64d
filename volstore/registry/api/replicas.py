"""The endpoints that show the copies of replicated volumes, replace a copy, and choose a copy.

They also serve volumes that are kept or in the bin, whose disks have copies like any other.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from volstore.protocol.shown import without_node_ids
from volstore.registry.api.common.paging import rendered
from volstore.registry.api.common.resource import Watched, immediate
from volstore.registry.api.common.schemas import NAME
from volstore.registry.api.common.views import View
from volstore.registry.core.lifecycle.disks.lives import in_remade_namespace, volume_on
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.replicas import access, checks, replacing, tunnel
from volstore.registry.core.replicas.commands import ReplaceCopy, UseCopy
from volstore.registry.core.replicas.condition import CATCHING_UP, CURRENT, Condition, conditions
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.rules import Refusal, quoted, short
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.replicas import cures
from volstore.registry.health.replicas.problems import is_being_made
from volstore.registry.health.replicas.reasons import reason_of
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.health.wording import for_people
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

_DISK = http.Parameter("external_id", "Which disk, if one that is kept or in the bin has had this ID too.")


class CopyView(View):
    """One copy of a replicated volume.

    - `State` is current, catching-up or away. `Percent` is the progress of catching up, or null.
    - `Holds` says that this copy's host is the one that may write.
    - `Reason` says for people what is the matter, and `Cause` is its code: host-down, fenced, removed, in-doubt,
      starting, unconnected, waiting, old, frozen, or the `Fault`.
    - `Fault` is what the host reports: disk-failed, disk-lost, split-brain, needs-reset, stuck or nothing.
    - `Cure` is replace or use, if that is what to do with this copy in case the trouble lasts.
    - `Address` is the IP address on which the host replicates.
    - `CurrentUntil` is when the copy ceased to get every write, in nanoseconds since 1970, or 0 if that isn't known.
    - `Leaving` says that the copy is replaced once the other copy has gone on alone. A new copy has another `ID`.
    - `Loss` says what would be lost if this copy were chosen, and the other discarded.
    """

    address: str
    cause: str
    cure: str
    current_until: int
    fault: str
    holds: bool
    id: str
    leaving: bool
    loss: str
    node_id: str
    node_name: str
    percent: int | None
    reason: str
    state: str


class ComparisonView(View):
    """The last complete comparison of a volume's copies.

    - `Result` is never, equal, different, or renewed if a copy was replaced after a difference.
    - `Time` is when it ended, in nanoseconds since 1970, or 0.
    - `Pending` is running or waiting if another comparison is due, and is empty otherwise.
    """

    differing_bytes: int
    pending: str
    result: str
    time: int


def comparison_of(state: State, row: ReplicatedDisk) -> ComparisonView:
    if (found := state.replicas.checks.get(row.key)) is None:
        return ComparisonView(differing_bytes=0, pending="", result="never", time=0)
    differing = checks.differing(row, found)
    return ComparisonView(
        differing_bytes=differing,
        pending="running" if found.running else "waiting" if found.due <= state.stamp else "",
        result="different" if differing else "renewed" if found.differing else "equal" if found.compared else "never",
        time=found.compared_at,
    )


class CopiesView(View):
    """A replicated volume's copies. `Epoch` rises with each decision about them. `Registered` is false for a volume
    that is kept or in the bin."""

    comparison: ComparisonView
    copies: list[CopyView]
    epoch: int
    external_id: str
    id: str
    namespace: str
    registered: bool


def copies_of(state: State, volume: Volume) -> list[CopyView]:
    """List the volume's copies by the names of their hosts. The list is empty unless the volume is replicated."""
    row = state.replicas.of(volume)
    if row is None:
        return []
    first, second = conditions(state, row)
    views = [_copy_view(state, row, first, second), _copy_view(state, row, second, first)]
    if is_being_made(state, row, volume, time.time_ns()):
        new = partial(replace, state=CATCHING_UP, cause="", reason=f"it is being made{access.port_hint(state, row)}")
        views = [view if view.state == CURRENT else new(view) for view in views]
    return sorted(views, key=lambda view: view.node_name)


def _copy_view(state: State, row: ReplicatedDisk, own: Condition, other: Condition) -> CopyView:
    return CopyView(
        address=tunnel.host_address(state, own.copy),
        cause=own.cause,
        cure=cures.cure_of(state, row, own, other),
        current_until=lag.since if (lag := state.replicas.lags.get(own.copy.id)) else 0,
        fault=own.fault,
        holds=own.holds,
        id=own.copy.id,
        leaving=own.copy.id in state.replicas.leaving.rows,
        loss=cures.loss_by_using(state, row, own, other),
        node_id=own.node_id,
        node_name=host_name(state, own.node_id),
        percent=own.percent,
        reason=reason_of(own),
        state=own.state,
    )


def _view(state: State, row: ReplicatedDisk, volume: Volume) -> CopiesView:
    return CopiesView(
        comparison=comparison_of(state, row),
        copies=copies_of(state, volume),
        epoch=row.pair.epoch,
        external_id=row.external_id,
        id=volume.id,
        namespace=volume.namespace,
        registered=state.first_on_disk(*row.key) is not None,
    )


def _named(call: http.Call, state: State, namespace: str, id: str, disk: str) -> list[Volume]:
    """Return the registered volume of this name, or else the kept ones. Only a management token sees those of a
    namespace that was deleted, because a new namespace may be somebody else's."""
    volume = state.volume(namespace, id)
    if volume is not None and disk in ("", volume.external_id):
        return [volume]
    sees_all = call.caller.rights(state).acl.management
    kept = (row for row in state.kept.named(namespace, id) if sees_all or not in_remade_namespace(state, row))
    return [row.volume for row in kept if disk in ("", row.volume.external_id)]


def _meant(call: http.Call, state: State) -> tuple[ReplicatedDisk, Volume]:
    id = call.path_id("missing volume ID")
    volumes = _named(call, state, call.query.namespace, id, call.query.text("external_id"))
    if not volumes:
        raise http.NotFound("volume not found")
    if len(volumes) > 1:
        disks = ", ".join(quoted(volume.external_id) for volume in volumes[:10])
        raise ApiError(409, f"validation: several disks of volume {id} are kept or in the bin: name one of {disks}")
    row = state.replicas.of(volumes[0])
    if row is None:
        raise http.NotFound(f"volume {short(id)} isn't replicated, so it has no copies")
    return row, volumes[0]


def _list(call: http.Call) -> http.Query:
    namespace, node_id = call.query.namespace, call.query.text("node_id")

    async def reply(state: State) -> http.Reply:
        acl, views = call.caller.rights(state).acl, []
        for row in state.replicas.on_node(node_id) if node_id else state.replicas:
            volume = volume_on(state, *row.key)
            if (
                volume is not None
                and namespace in (http.EVERY, volume.namespace)
                and acl.allows_one(http.READ_VOLUME, volume.namespace)
                and _named(call, state, volume.namespace, volume.id, row.external_id)
            ):
                views.append(_view(state, row, volume))
        views.sort(key=lambda view: (view.namespace, view.id, view.external_id))
        return http.Reply(json=http.Json(await rendered([view] for view in views)))

    return Watched(http.NOTHING, lambda state, index: True, reply)


class _Order(Struct, frozen=True):
    node: str = ""
    new_node: str = ""
    epoch: int = 0
    accept_loss: bool = False


_REPLACE: http.Object[_Order] = http.Object(
    _Order, {"Node": ("node", NAME), "NewNode": ("new_node", NAME)}, passed=http.REQUESTS
)
_USE: http.Object[_Order] = http.Object(
    _Order,
    {"Node": ("node", NAME), "Epoch": ("epoch", http.Integer(0)), "AcceptLoss": ("accept_loss", http.Boolean())},
    passed=http.REQUESTS,
)


def _one_of(state: State, node_ids: list[str], given: str, missing: str) -> str:
    """Return the ID of the only one of these nodes that has this ID or name."""
    found = [given] if given in node_ids else [id for id in node_ids if host_name(state, id) == given]
    if not found:
        raise ApiError(404, missing)
    if len(found) > 1:
        raise ApiError(400, f"validation: several nodes have the name {quoted(given)}: give the ID")
    return found[0]


async def _meant_copy(call: http.Call, order: _Order) -> tuple[ReplicatedDisk, str]:
    await call.barrier()
    state = call.service.registry.state
    row, volume = _meant(call, state)
    nodes = [copy.node_id for copy in row.pair.copies]
    hosts = " and ".join(sorted(host_name(state, id) for id in nodes))
    missing = f"volume {volume.id} has no copy on {quoted(order.node)}: its copies are on {hosts}"
    return row, _one_of(state, nodes, order.node, missing)


def _order(call: http.Call, schema: http.Object[_Order]) -> _Order:
    order = http.read_json(call.body, schema)
    if not order.node:
        raise ApiError(400, "validation: missing Node: the name or ID of the copy's node")
    return order


@contextmanager
def _naming_hosts() -> Iterator[None]:
    """The caller has named hosts, and needs no IDs in a refusal."""
    try:
        yield
    except http.Refused as refused:
        refused.text = without_node_ids(refused.text)
        raise


def _taken(board: StorageBoard, row: ReplicatedDisk, node_id: str) -> int | None:
    report = board.get((row.plugin_id, node_id), time.monotonic())
    contents = None if report is None else report.usage.contents
    return None if contents is None else contents.disks.get(row.external_id, (None, 0))[0]


async def _replace(call: http.Call) -> http.Reply:
    """The names are looked up in `prepare`, which a repeated request skips: the old copy is gone by then."""
    order = _order(call, _REPLACE)

    async def prepare(call: http.Call, _: ReplaceCopy) -> ReplaceCopy:
        row, old = await _meant_copy(call, order)
        state, missing = call.service.registry.state, f"node not found: {quoted(order.new_node)}"
        new = order.new_node and _one_of(state, [node.id for node in state.nodes()], order.new_node, missing)
        fitting = replacing.with_room(state, row, old, new, partial(_taken, call.service.registry.storage))
        if isinstance(fitting, Refusal):
            raise ApiError(fitting.status, without_node_ids(for_people(state, fitting.text)))
        return ReplaceCopy(*row.key, old, fitting)

    as_asked = ReplaceCopy("", call.path_id("missing volume ID"), order.node)
    with _naming_hosts():
        return (await http.commit(call, as_asked, prepare)).reply()


async def _use(call: http.Call) -> http.Reply:
    order = _order(call, _USE)
    if not order.accept_loss or not order.epoch:
        raise ApiError(400, "validation: this can lose data: read the copies, then send their Epoch and AcceptLoss")

    async def prepare(call: http.Call, _: UseCopy) -> UseCopy:
        row, node_id = await _meant_copy(call, order)
        return UseCopy(*row.key, node_id, order.epoch)

    as_asked = UseCopy("", call.path_id("missing volume ID"), order.node, order.epoch)
    with _naming_hosts():
        return (await http.commit(call, as_asked, prepare)).reply()


async def _compare(call: http.Call) -> http.Reply:
    """The volume is looked up in `prepare`, after the check of the rights, so a stranger learns nothing of it."""

    async def prepare(call: http.Call, _: checks.CompareCopies) -> checks.CompareCopies:
        await call.barrier()
        return checks.CompareCopies(*_meant(call, call.service.registry.state)[0].key)

    with _naming_hosts():
        return (await http.commit(call, checks.CompareCopies("", call.path_id("missing volume ID")), prepare)).reply()


READ = http.Read(
    route="GET /v1/volume/csi/{id}/copies",
    name="readVolumeCopies",
    need=http.Need(http.READ_VOLUME),
    summary="The two copies of a replicated volume: current, catching up or away",
    answer=CopiesView,
    parameters=(http.NAMESPACE, _DISK, *http.READS),
    statuses=(404, 409),
    ask=lambda call: immediate(lambda state: _view(state, *_meant(call, state))),
    blocking=False,
)
LIST = http.Read(
    route="GET /v1/volumes/copies",
    name="listVolumeCopies",
    need=http.Need(http.READ_VOLUME),
    summary="List the replicated volumes with their copies, those in the bin too",
    answer=list[CopiesView],
    parameters=(http.NAMESPACE, http.Parameter("node_id", "Only those with a copy on this node."), *http.READS),
    ask=_list,
    blocking=False,
)
REPLACE = http.Write(
    route="PUT /v1/volume/csi/{id}/replace-copy",
    name="replaceVolumeCopy",
    summary="Give up the copy on Node, and make a new one on NewNode, or on a node that the servers choose",
    parameters=(http.NAMESPACE, _DISK),
    statuses=(404, 409),
    body=_REPLACE,
    reply=_replace,
)
USE = http.Write(
    route="PUT /v1/volume/csi/{id}/use-copy",
    name="useVolumeCopy",
    summary="Go on with the copy on Node, and lose what only the other copy has",
    parameters=(http.NAMESPACE, _DISK),
    statuses=(404, 409, 412),
    body=_USE,
    reply=_use,
)
COMPARE = http.Write(
    route="PUT /v1/volume/csi/{id}/compare-copies",
    name="compareVolumeCopies",
    summary="Have both copies read and compared, after the comparison that is running",
    parameters=(http.NAMESPACE, _DISK),
    statuses=(404, 409),
    reply=_compare,
)
