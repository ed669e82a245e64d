"""Shows what a volume's owner wants to know at a glance: its size, use, class, holder and last snapshot.

Nomad's answers have none of these but the size, and must stay as they are. So the console's search and the routes here
gather these facts from the tables of disks, snapshots, attachments and allocations, only for the volumes of a page.
"""

import time
from collections.abc import Iterator
from functools import partial
from itertools import chain, islice

from msgspec import Struct

from volstore.protocol.plugin_properties import INCONSISTENT
from volstore.protocol.volume_users import HOLD_SUFFIX, count_users, listed
from volstore.registry.api.common.paging import NEXT, rendered
from volstore.registry.api.common.resource import immediate
from volstore.registry.api.common.views import View
from volstore.registry.api.replicas import ComparisonView, CopyView, comparison_of, copies_of
from volstore.registry.api.volume_backups.views import VolumeBackupView, last_backup
from volstore.registry.api.volumes.views import VolumeView, nobody, volume_view
from volstore.registry.core.attachments.rows import ATTACHING, Attachment, HostClaim
from volstore.registry.core.claims.rows import WRITE, Claim
from volstore.registry.core.facts.values import is_protected
from volstore.registry.core.lifecycle.disks.lives import has_source, known_size
from volstore.registry.core.lifecycle.rows import is_inconsistent
from volstore.registry.core.nodes.declared import declared_on
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.replicas.condition import conditions
from volstore.registry.core.state import State
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.alone import only_lists
from volstore.registry.health.census import Sorting
from volstore.registry.health.nodes.problems import is_lost, is_stuck
from volstore.registry.health.replicas.cures import fence_frees
from volstore.registry.health.replicas.pools import warning
from volstore.registry.health.replicas.problems import is_being_made
from volstore.registry.health.storage.board import Board, Usage
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.health.wording import absence, holder_words, users_behind
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

PAGE = 500
MOST_HOLDERS = 200
"""The answer about a volume lists at most so many holders, because thousands of allocations may share the volume."""
_HOLDERS_IN_A_LIST = 3
_KEYS_OF_ONE_HOST = ("/node", "/nodename", "/host", "/hostname")
"""A topology key with one of these endings means a single host. This is the drivers' custom: CSI gives keys no
meaning. A plugin may declare another key."""


class UseView(View):
    """How full a volume is, as its node last measured it. `Percent` is the used share of the bytes or of the inodes,
    whichever is higher."""

    nearly_full: bool
    percent: int
    total_bytes: int
    used_bytes: int


class LastSnapshotView(View):
    """A volume's newest snapshot. `CreateTime` is in nanoseconds since 1970, and is 0 if the driver has given no
    date."""

    create_time: int
    inconsistent: bool
    name: str


class OverviewView(View):
    """A volume at a glance.

    - `Copies` is empty, and `Comparison` is null, unless the volume is replicated.
    - `Holder` says in words who has the volume, and is empty if nobody has it.
    - `LocalTo` names the node whose own storage holds the disk, and is empty if the disk isn't tied to a node.
    - `OnlyListed` says that the plugin is only registered, so nothing here mounts, grows or deletes the disk.
    - `Protected` says that the volume can't be deleted, deregistered or reverted.
    - `Readers` and `Writers` count users and not claims, because a host's containers share one claim.
    - `Size` is in bytes, and is 0 if it is unknown.
    - `Stuck` says why the volume can't leave a node, and is empty if it can.
    - `TakenBytes` is the space that the disk takes, mounted or not. It is null if the plugin doesn't say.
    - `Use` is null unless the volume is mounted and measured.
    - `Inconsistent` says that the disk began as a copy during which files changed.
    """

    class_: str
    comparison: ComparisonView | None
    copies: list[CopyView]
    holder: str
    id: str
    inconsistent: bool
    last_backup: VolumeBackupView | None
    last_snapshot: LastSnapshotView | None
    local_to: str
    namespace: str
    only_listed: bool
    protected: bool
    readers: int
    size: int
    stuck: str
    taken_bytes: int | None
    use: UseView | None
    writers: int


class UserView(View):
    """One user of a volume on a host. `Kind` is container, service, fstab, mount or unknown. `Name` and `Path` are
    empty if they aren't known."""

    kind: str
    name: str
    path: str


class ClaimHolderView(View):
    """Who is behind one claim. `Words` says that for people, as in "container pg on db-a". `Users` is empty for the
    allocation of a scheduler, and for a named claim, which also has no node. `Leaving` says that the claim is released,
    but that its node may still have the volume."""

    allocation_id: str
    leaving: bool
    node_id: str
    node_name: str
    users: list[UserView]
    words: str
    writes: bool


class VolumeOverviewView(View):
    """One volume at a glance, with those who hold it. `Holders` lists at most 200 claims, the writers first.
    `PoolWarning` says that a pool of a replicated volume has promised more room than it has, or is empty."""

    holders: list[ClaimHolderView]
    overview: OverviewView
    pool_warning: str


class _Holder(Struct, frozen=True):
    claim: Claim | HostClaim
    node_id: str
    leaving: bool


def _attachments(state: State, volume: Volume) -> list[Attachment]:
    """List the attachments of the volume's disk that serve this volume. Another volume may name the same disk, and the
    caller may have no right to see that volume's nodes."""
    rows = state.attachments.of_volume(volume.plugin_id, volume.external_id)
    return [row for row in rows if (volume.namespace, volume.id) in row.volumes]


def _holders(volume: Volume, attachments: list[Attachment]) -> Iterator[_Holder]:
    """Yield each allocation that has the volume, and each only once. This includes released claims, which an attachment
    remembers until its node has unmounted the volume."""
    key = volume.namespace, volume.id
    live = chain(volume.write_claims.values(), volume.read_claims.values())
    on_nodes = ((claim, row.node_id) for row in attachments for claim in row.claims)
    seen = set()
    for holder in chain(
        (_Holder(claim, claim.node_id, claim.allocation_id in volume.past_claims) for claim in live),
        (_Holder(claim, claim.node_id, True) for claim in volume.past_claims.values()),
        (_Holder(claim, node_id, True) for claim, node_id in on_nodes if (claim.namespace, claim.volume_id) == key),
    ):
        if holder.claim.allocation_id not in seen:
            seen.add(holder.claim.allocation_id)
            yield holder


def _holder_text(state: State, volume: Volume, attachments: list[Attachment]) -> str:
    words = [
        holder_words(state, holder.claim, holder.node_id) + (" (leaving)" if holder.leaving else "")
        for holder in islice(_holders(volume, attachments), _HOLDERS_IN_A_LIST)
    ]
    if words:
        return listed(words, len(volume.write_claims) + len(volume.read_claims))
    # Nobody claims the volume, but it isn't free before its disk is detached.
    moving = (("being attached to" if row.state == ATTACHING else "leaving", row.node_id) for row in attachments)
    return listed([f"{how} {host_name(state, node_id)}" for how, node_id in moving])


def _readers_and_writers(state: State, volume: Volume) -> tuple[int, int]:
    """Only the claim of a node agent's holds can have several users."""
    total = writers = 0
    for id in chain(volume.read_claims, volume.write_claims):
        allocation = state.allocation(id) if id.endswith(HOLD_SUFFIX) else None
        readers, others = (0, 1) if allocation is None else count_users(allocation.stub)
        total += readers + others
        writers += others if id in volume.write_claims else 0
    return total - writers, writers


def why_stuck(state: State, volume: Volume) -> str:
    """Say why the volume can't leave a node without somebody's help, or return "" if it can. The volume's problems give
    the details."""
    attachments = _attachments(state, volume)
    if _has_no_usable_copy(state, volume):
        return "it has no usable copy"
    for node_id in chain(state.claimed_nodes(volume) if volume.in_use else (), (row.node_id for row in attachments)):
        if is_lost(state, node_id) and fence_frees(state, (volume.namespace, volume.id), node_id):
            return f"{host_name(state, node_id)} {absence(state, node_id)} and keeps it"
    home = state.node(_home_of(state, volume))
    if home is not None and home.status == "down":
        return f"{host_name(state, home.id)}, which has its disk, {absence(state, home.id)}"
    return next((f"it doesn't leave {host_name(state, row.node_id)}" for row in attachments if is_stuck(row)), "")


def _maker(state: State, volume: Volume) -> str | None:
    disk = state.lifecycle.disk_of(volume)
    return disk.home if disk is not None and disk.home and volume.topologies else None


_BY_MAKER = Sorting(_maker, lambda state: bool(state.lifecycle.disks))


def attached(state: State) -> set[Key]:
    """Return the volumes that are on a node, or on their way. Only these can have a `usage_of`."""
    return {key for row in state.attachments.rows for key in row.volumes}


def maybe_stuck(state: State) -> set[Key]:
    """Return some volumes, among which are all that have a reason in `why_stuck`. This reads the census."""
    keys, made_by = attached(state), _BY_MAKER.groups(state)
    for disk in state.replicas.rows:
        keys.update(state.keys_on_disk(*disk))
    for node in state.nodes():
        if node.status == "down":
            keys.update(
                made_by.get(node.id, ()), ((row.namespace, row.id) for row in state.volumes_claimed_on(node.id))
            )
    return keys


def _has_no_usable_copy(state: State, volume: Volume) -> bool:
    row = state.replicas.of(volume)
    if row is None or any(one.is_good for one in conditions(state, row)):
        return False
    return not is_being_made(state, row, volume, time.time_ns())


def usage_of(state: State, board: Board, volume: Volume) -> Usage | None:
    """Return the latest measurement of the volume's use. For a block device this is None, because a node knows only its
    size."""
    now = time.monotonic()
    latest = next((newest[1] for row in _attachments(state, volume) if (newest := board.newest(row.key, now))), None)
    return latest.usage if latest is not None and (latest.usage.used_bytes or latest.usage.available_bytes) else None


def class_of(state: State, volume: Volume) -> str:
    disk = state.lifecycle.disk_of(volume)
    return disk.class_name if disk is not None else ""


def _last_snapshot(state: State, volume: Volume) -> LastSnapshotView | None:
    snapshots = reversed(state.lifecycle.snapshots_on(volume.plugin_id, volume.external_id))
    usable = (row for row in snapshots if row.ready and row.namespace == volume.namespace and has_source(state, row))
    last = next(usable, None)
    return None if last is None else LastSnapshotView(last.created * 10**9, is_inconsistent(last), last.name)


def _home_of(state: State, volume: Volume) -> str:
    """Return the ID of the node that made the disk, if the disk is tied to that host alone. Returns "" if other hosts
    can reach the disk, for example those of a zone."""
    disk = state.lifecycle.disk_of(volume)
    if disk is None or not disk.home or state.replicas.of(volume) is not None:
        return ""
    keys = {key for topology in volume.topologies for key in topology.segments or ()}
    if any(key.lower().endswith(_KEYS_OF_ONE_HOST) for key in keys):
        return disk.home
    declared = declared_on(state, disk.home, volume.plugin_id, volume.provider)
    return disk.home if declared.host_key in keys else ""


def _use_view(usage: Usage) -> UseView:
    return UseView(usage.nearly_full, int(usage.fullness * 100), usage.total_bytes, usage.used_bytes)


def overview_of(state: State, board: Board, stored: StorageBoard, volume: Volume) -> OverviewView:
    usage = usage_of(state, board, volume)
    readers, writers = _readers_and_writers(state, volume)
    return OverviewView(
        class_=class_of(state, volume),
        comparison=comparison_of(state, disk) if (disk := state.replicas.of(volume)) else None,
        copies=copies_of(state, volume),
        holder=_holder_text(state, volume, _attachments(state, volume)),
        id=volume.id,
        inconsistent=INCONSISTENT in volume.context,
        last_backup=last_backup(state, volume),
        last_snapshot=_last_snapshot(state, volume),
        local_to=host_name(state, home) if (home := _home_of(state, volume)) else "",
        namespace=volume.namespace,
        only_listed=only_lists(state.plugin_row(volume.plugin_id)),
        protected=is_protected(state, volume),
        readers=readers,
        size=known_size(state, volume) or volume.requested_capacity_min,
        stuck=why_stuck(state, volume),
        taken_bytes=stored.disk_bytes(volume.plugin_id, volume.external_id, time.monotonic()),
        use=None if usage is None else _use_view(usage),
        writers=writers,
    )


def _of_volume(call: http.Call, key: Key, state: State) -> VolumeOverviewView:
    volume, registry = state.volume(*key), call.service.registry
    if volume is None:
        raise http.NotFound("volume not found")
    holders = [
        ClaimHolderView(
            allocation_id=holder.claim.allocation_id,
            leaving=holder.leaving,
            node_id=holder.node_id,
            node_name=holder.node_id and host_name(state, holder.node_id),
            users=[UserView(user.kind, user.name, user.path) for user in users_behind(state, holder.claim)],
            words=holder_words(state, holder.claim, holder.node_id),
            writes=holder.claim.mode == WRITE,
        )
        for holder in islice(_holders(volume, _attachments(state, volume)), MOST_HOLDERS)
    ]
    overview = overview_of(state, registry.usage, registry.storage, volume)
    return VolumeOverviewView(holders=holders, overview=overview, pool_warning=warning(state, volume))


class ListOverviews(http.AtOnce):
    """A page of overviews. `first` is the ID of the volume with which the page begins."""

    def __init__(self, board: Board, stored: StorageBoard, namespace: str, first: str, most: int) -> None:
        self._board, self._stored = board, stored
        self._namespace, self._first, self._most = namespace, first, most

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        key = self._namespace, self._first
        volumes = chain(filter(None, [state.volume(*key)]), state.volumes(VolumeQuery(self._namespace), key))
        rows = list(islice(volumes, self._most + 1))
        views = ([overview_of(state, self._board, self._stored, row)] for row in rows[: self._most])
        return http.Reply(
            json=http.Json(await rendered(views)), headers={NEXT: rows[-1].id} if rows[self._most :] else {}
        )


def _list(call: http.Call) -> http.Query:
    query = call.query
    if query.namespace == http.EVERY:
        raise ApiError(400, "validation: overviews are of one namespace: ask for each")
    most = min(query.per_page or PAGE, PAGE)
    registry = call.service.registry
    return ListOverviews(registry.usage, registry.storage, query.namespace, query.text("next_token"), most)


READ = http.Read(
    route="GET /v1/volume/csi/{id}/overview",
    name="readVolumeOverview",
    need=http.Need(http.READ_VOLUME),
    summary="A volume's size, use, class and last snapshot, and the containers, services and mounts that hold it",
    answer=VolumeOverviewView,
    parameters=(http.NAMESPACE, *http.READS),
    statuses=(404,),
    ask=lambda call: immediate(partial(_of_volume, call, (call.query.namespace, call.path_id("missing volume ID")))),
    blocking=False,
)
LIST = http.Read(
    route="GET /v1/volumes/overview",
    name="listVolumeOverviews",
    need=http.Need(http.READ_VOLUME),
    summary="Size, use, class, holder and last snapshot of a namespace's volumes; next_token is the first ID",
    answer=list[OverviewView],
    parameters=(http.NAMESPACE, http.PER_PAGE, http.NEXT_TOKEN, *http.READS),
    statuses=(400,),
    ask=_list,
    blocking=False,
)


# The rest of this file serves pages of whole volumes, for programs that would otherwise read thousands of volumes
# singly.


DETAILS_IN_A_PAGE = 1000


class ListDetails(Struct, frozen=True):
    """A page of whole volumes. `after` is the last ID of the previous page."""

    namespace: str
    after: str
    most: int

    def topic(self, state: State) -> tuple[http.Topic, str]:
        return VolumeQuery(self.namespace), ""

    def changed_since(self, state: State, index: int) -> bool:
        return state.volumes_changed_since(VolumeQuery(self.namespace), index)

    async def answer(self, state: State, contact: http.Contact) -> http.Reply:
        after = (self.namespace, self.after) if self.after else None
        rows = list(islice(state.volumes(VolumeQuery(self.namespace), after), self.most))
        views = ([volume_view(state, row, state.plugin_row(row.plugin_id), nobody)] for row in rows)
        return http.Reply(
            json=http.Json(await rendered(views)), headers={NEXT: rows[-1].id} if len(rows) == self.most else {}
        )


def _list_details(call: http.Call) -> http.Query:
    if call.query.namespace == http.EVERY:
        raise ApiError(400, "validation: details are of one namespace: ask for each")
    return ListDetails(
        call.query.namespace,
        call.query.text("next_token"),
        min(call.query.per_page or DETAILS_IN_A_PAGE, DETAILS_IN_A_PAGE),
    )


LIST_DETAILS = http.Read(
    route="GET /v1/volumes/details",
    name="listVolumeDetails",
    need=http.Need(http.READ_VOLUME),
    summary="A namespace's volumes as their reads show them, without allocations, in pages of at most 1,000",
    answer=list[VolumeView],
    parameters=(http.NAMESPACE, http.PER_PAGE, http.NEXT_TOKEN, *http.BLOCKING),
    statuses=(400,),
    ask=_list_details,
)
