"""The endpoints that list, delete and forget kept volumes, empty the bin, and revert a volume to a snapshot.

A kept volume is no longer registered, but its disk still exists. Without these endpoints, such a disk would cost money
and block its name, and nobody could see or remove it. A revert is here because it puts the former disk into the bin.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace as replaced
from functools import cache
from operator import attrgetter

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from volstore.common.text import bytes_text
from volstore.registry.api.acl.views import go_duration
from volstore.registry.api.common.filters import schema_of
from volstore.registry.api.common.paging import by_index_and
from volstore.registry.api.common.resource import Events, Resource, Right
from volstore.registry.api.common.schemas import NAME
from volstore.registry.api.common.views import View
from volstore.registry.api.kept.restoring import EXTERNAL_ID
from volstore.registry.api.kept.snapshot_survival import independent_copy_parameters, snapshots_survive
from volstore.registry.api.lifecycle import learning
from volstore.registry.api.lifecycle import volumes as lifecycle_volumes
from volstore.registry.api.lifecycle.asking import header_secrets
from volstore.registry.api.lifecycle.operations import DETACH, OperationWaiter
from volstore.registry.api.search.terms import SEARCH, Terms
from volstore.registry.api.volume_backups.yielding import make_way
from volstore.registry.api.volumes.endpoints import MISSING_ID
from volstore.registry.api.volumes.other_disks import used_bytes
from volstore.registry.core.acl.callers import WRITE_VOLUME
from volstore.registry.core.attachments.reach import has_no_host
from volstore.registry.core.classes.use import class_of
from volstore.registry.core.conditions.traits import time_in_bin
from volstore.registry.core.facts.values import protects
from volstore.registry.core.kept import bin, snapshot_sources
from volstore.registry.core.kept import commands as kept_commands
from volstore.registry.core.kept.rows import KEPT_VOLUME, DamagedVolume, KeptVolume
from volstore.registry.core.lifecycle.actions import deleting
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.disks.lives import in_remade_namespace
from volstore.registry.core.lifecycle.rows import VolumeSnapshot
from volstore.registry.core.rules import operations_in, quoted
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.alone import only_lists
from volstore.registry.health.wording import with_resume_flag
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

_READS = Right((*http.READ_VOLUME, WRITE_VOLUME))


class KeptVolumeView(View):
    """A volume that isn't registered, and whose disk still exists.

    - `Why` is deregistered, dropped (by the restore of a backup), deleted or reverted. The last two are `InBin`.
    - `Time` is when the volume left the registry, and `DestroyTime` is when its time in the bin ends. Both are in
      nanoseconds since 1970, and are 0 if there is no such time.
    - `OperationID` is the operation that is destroying the disk, and `Error` says why the last try didn't destroy it.
    - `Damaged` says that a delete of the disk was begun, so files may be missing.
    - `CanDelete` is false if the plugin can never delete the disk.
    - `TimeInBin` is how long a delete would now leave the disk in the bin. It is empty if a delete would destroy it.
    - `KeepDeleted` is that time if the volume's class sets it, and is empty for a volume without a class.
    - `Lost` says that the disk is replicated, and that both of its hosts have left the cluster.
    - `Meta` has the volume's labels, and is absent if it has none.
    - `OnlyListed` says that the plugin is only registered, so the volume can be forgotten, but not its disk deleted.
    - `UsedBytes` is the space that the disk takes, or null if its plugin doesn't say.
    """

    can_delete: bool
    capacity: int
    class_: str
    create_index: int
    damaged: bool
    destroy_time: int
    error: str
    external_id: str
    id: str
    in_bin: bool
    keep_deleted: str
    lost: bool
    meta: Mapping[str, str] | UnsetType
    modify_index: int
    name: str
    namespace: str
    only_listed: bool
    operation_id: str
    plugin_id: str
    protected: bool
    time: int
    time_in_bin: str
    used_bytes: int | None
    why: str


def _view(
    state: State,
    row: KeptVolume,
    used: int | None = None,
    deletes: Callable[[State, str], bool] = lifecycle_volumes.plugin_deletes,
) -> KeptVolumeView:
    disk, destruction = state.lifecycle.disks.get(row.disk), bin.destruction_of(state, *row.disk)
    keep = "" if row.in_bin else go_duration(time_in_bin(state, row.volume))
    return KeptVolumeView(
        can_delete=deletes(state, row.volume.plugin_id),
        capacity=row.volume.capacity,
        class_=disk.class_name if disk is not None else "",
        create_index=row.create_index,
        damaged=isinstance(row, DamagedVolume),
        destroy_time=row.destroy_date if row.destroy_at or destruction else 0,
        error=with_resume_flag(state, row.error),
        external_id=row.volume.external_id,
        id=row.volume.id,
        in_bin=row.in_bin,
        keep_deleted="" if class_of(state, row.volume) is None else keep,
        lost=state.replicas.of(row.volume) is not None and has_no_host(state, row.volume),
        meta=row.volume.meta or UNSET,
        modify_index=row.modify_index,
        name=row.volume.name,
        namespace=row.namespace,
        only_listed=only_lists(state.plugin_row(row.volume.plugin_id)),
        operation_id=destruction.id if destruction is not None else "",
        plugin_id=row.volume.plugin_id,
        protected=protects(state, row.volume, row.facts),
        time=row.date,
        time_in_bin=keep,
        used_bytes=used,
        why=row.why,
    )


KEPT = Resource[KeptVolume](
    kind=KEPT_VOLUME,
    rows=lambda state: state.kept,
    id=attrgetter("id"),
    namespace=attrgetter("namespace"),
    right=_READS,
    view=_view,
    schema=schema_of(KeptVolumeView, "KeptVolume"),
    missing_id=MISSING_ID,
    not_found="volume not found",
    events=Events(
        topic="KeptVolume",
        right=_READS,
        keys=lambda row: (row.volume.id,),
        summary=lambda event: "gone" if event.new is None else "in the bin" if event.new.in_bin else "kept",
    ),
    search=None,
)


def _list(call: http.Call) -> http.Query:
    volume_id, disk = call.query.text("volume_id"), (call.query.text("plugin"), call.query.text("external_id"))
    if any(disk) and not all(disk):
        raise ApiError(400, "validation: give both plugin and external_id, because each plugin names its own disks")

    def visible(state: State) -> Iterator[KeptVolume]:
        """Only a management token sees the volumes of a namespace that was deleted, because a new
        namespace may be somebody else's."""
        sees_all = call.caller.rights(state).acl.management
        rows = state.kept.on_disk(*disk) if all(disk) else state.kept
        return iter([row for row in rows if sees_all or not in_remade_namespace(state, row)])

    deletes = cache(lifecycle_volumes.plugin_deletes)  # It looks at all controllers, and rows share few plugins.
    measured = replaced(KEPT, view=lambda state, row: _view(state, row, used_bytes(call, row.volume), deletes))
    if call.query.flag("by_time"):
        measured = replaced(measured, order=by_index_and(attrgetter("id")))
    terms = Terms.of(call.query.text(SEARCH.name))

    def is_wanted(row: KeptVolume) -> bool:
        return volume_id in ("", row.volume.id) and (not terms.words or terms.are_in(row.volume))

    return measured.list_where(call, is_wanted, visible)


async def _completed(call: http.Call, command: kept_commands.DeletingKept) -> kept_commands.DeletingKept:
    """Add to the command what the state machine can't find out by itself: on which host the disk lies, and whether the
    plugin keeps the disk's snapshots."""
    await call.barrier()
    state = call.service.registry.state
    row = kept_commands.meant_by(state, command)
    if not isinstance(row, KeptVolume) or deleting.in_use(state, row.volume) or bin.destruction_of(state, *row.disk):
        return command
    volume = replace(row.volume, secrets={**row.volume.secrets, **row.secrets, **command.secrets})
    return replace(
        command,
        external_id=volume.external_id,
        home=row.home or await learning.home_for_delete(call, volume),
        despite_snapshots=command.despite_snapshots or snapshots_survive(state, volume),
    )


async def _destroy(call: http.Call, kind: type[kept_commands.DeletingKept]) -> http.Reply:
    waiting, query = OperationWaiter(call), call.query
    command = kind(
        query.namespace,
        call.path_id(MISSING_ID),
        query.text("external_id"),
        header_secrets(call),
        despite_snapshots=query.flag("despite_snapshots"),
    )
    ids = operations_in((await http.commit(call, command, _completed)).outcome)
    await waiting.succeeded(ids)
    return lifecycle_volumes.answer(call, lifecycle_volumes.BegunView(waiting.views(ids)))


async def _forget(call: http.Call) -> http.Reply:
    command = kept_commands.ForgetKept(call.query.namespace, call.path_id(MISSING_ID), call.query.text("external_id"))
    return (await http.commit(call, command)).reply()


class _Revert(Struct, frozen=True):
    snapshot: str = ""
    disk: str = ""


_REVERT: http.Object[_Revert] = http.Object(
    _Revert, {"Snapshot": ("snapshot", NAME), "ExternalID": ("disk", http.Text(longest=4096))}, passed=http.REQUESTS
)


def _check_source(call: http.Call, volume: Volume, snapshot: VolumeSnapshot, *, by_id: bool) -> None:
    """Warn if the snapshot is of another disk than the volume has now. If the snapshot is of an earlier volume of this
    ID, whose disk has become another volume, the snapshot's name isn't enough, and ApiError is raised."""
    state = call.service.registry.state
    now = snapshot_sources.volume_id(state, snapshot)
    if now != volume.id and not by_id and snapshot.create_index < volume.create_index:
        raise ApiError(
            409,
            f"validation: snapshot {quoted(snapshot.name)} is of the disk {quoted(snapshot.external_id)}, which is "
            f"volume {now} now. To give volume {volume.id} that content all the same, name the snapshot by its ID, "
            f"{quoted(snapshot.id)}",
        )
    if snapshot.external_id != volume.external_id or not lives.has_source(state, snapshot):
        disk = quoted(snapshot.external_id)
        call.remarks.append(f"snapshot {quoted(snapshot.name)} is of an earlier disk of volume {volume.id}, {disk}")


async def _knowing_the_plugin(call: http.Call, command: kept_commands.RevertVolume) -> kept_commands.RevertVolume:
    await call.barrier()
    await make_way(call, command.namespace, command.id, for_good=True)
    state = call.service.registry.state
    volume = state.volume(command.namespace, command.id)
    if volume is None:
        return command
    if snapshot := kept_commands.named_snapshot(state, volume, command.snapshot):
        _check_source(call, volume, snapshot, by_id=snapshot.id == command.snapshot)
    return replace(
        command, snapshots_survive=snapshots_survive(state, volume), copy_parameters=independent_copy_parameters(volume)
    )


async def _before_swap(call: http.Call, command: kept_commands.RevertToKept) -> kept_commands.RevertToKept:
    await call.barrier()
    state = call.service.registry.state
    volume, row = state.volume(command.namespace, command.id), kept_commands.meant_by(state, command)
    if volume is None or not isinstance(row, KeptVolume):
        return command
    if isinstance(row, DamagedVolume):
        call.remarks.append(f"files may be missing, because operation {row.operation_id} had begun to delete that disk")
    if 0 < (size := lives.known_size(state, row.volume)) < lives.known_size(state, volume):
        call.remarks.append(f"that disk has only {bytes_text(size)}, which is less than volume {volume.id} had")
    await make_way(call, command.namespace, command.id, for_good=True)
    return replace(command, snapshots_survive=snapshots_survive(state, volume))


async def _revert(call: http.Call) -> http.Reply:
    waiting, asked = OperationWaiter(call), http.read_json(call.body, _REVERT)
    if not (asked.snapshot or asked.disk):
        raise ApiError(400, "validation: missing Snapshot: the name or ID of the snapshot to go back to")
    if asked.snapshot and asked.disk:
        raise ApiError(400, "validation: give a Snapshot, or the ExternalID of a disk in the bin, but not both")
    key = call.query.namespace, call.path_id(MISSING_ID)
    if asked.disk:
        await http.commit(call, kept_commands.RevertToKept(*key, asked.disk), _before_swap)
        return await lifecycle_volumes.finished(call, waiting, (), [key])
    done = await http.commit(call, kept_commands.RevertVolume(*key, asked.snapshot), _knowing_the_plugin)
    return await lifecycle_volumes.finished(call, waiting, operations_in(done.outcome), [key])


LIST = http.Read(
    route="GET /v1/volumes/kept",
    name="listKeptVolumes",
    need=_READS,
    summary="List the volumes that aren't registered and whose disks still exist, those in the bin too",
    answer=list[KeptVolumeView],
    parameters=(
        http.NAMESPACE,
        http.Parameter("volume_id", "Only those that had this ID."),
        http.Parameter("plugin", "The plugin of the disk that external_id names."),
        http.Parameter("external_id", "Only those of exactly this disk. It needs plugin too."),
        SEARCH,
        http.Parameter("by_time", "List them in the order in which they left the registry.", http.BOOLEAN),
        *http.LISTING,
        *http.BLOCKING,
    ),
    ask=_list,
)
DELETE = http.Write(
    route="DELETE /v1/volume/csi/{id}/kept",
    name="deleteKeptVolume",
    before_body=lifecycle_volumes.may_change,
    denial=lifecycle_volumes.WRITES,
    summary="Delete the disk of a kept volume, by way of the bin if its class has one",
    answer=lifecycle_volumes.BegunView,
    parameters=(
        http.IF,
        http.NAMESPACE,
        EXTERNAL_ID,
        lifecycle_volumes.DESPITE_SNAPSHOTS,
        DETACH,
        http.WAIT,
        *http.READS,
    ),
    statuses=(404, 501, 502),
    takes_secrets=True,
    reply=lambda call: _destroy(call, kept_commands.DeleteKept),
)
EMPTY_BIN = replaced(
    DELETE,
    route="DELETE /v1/volume/csi/{id}/bin",
    name="emptyBin",
    summary="Destroy the disk of a volume in the bin now",
    reply=lambda call: _destroy(call, kept_commands.EmptyBin),
)
FORGET = http.Write(
    route="PUT /v1/volume/csi/{id}/forget",
    name="forgetKeptVolume",
    before_body=lifecycle_volumes.may_change,
    denial=f"{lifecycle_volumes.WRITES}, and csi-mount-volume if the volume has secrets",
    summary="Drop a kept volume, or one in the bin, and leave its disk at the plugin",
    parameters=(http.NAMESPACE, EXTERNAL_ID),
    statuses=(404,),
    reply=_forget,
)
REVERT = http.Write(
    route="PUT /v1/volume/csi/{id}/revert",
    name="revertVolume",
    before_body=lifecycle_volumes.may_change,
    denial=lifecycle_volumes.WRITES,
    summary="Give a volume a copy of one of its snapshots, or a disk from the bin; the former disk goes to the bin",
    answer=lifecycle_volumes.CreatedView,
    parameters=(http.IF, http.NAMESPACE, DETACH, http.WAIT),
    statuses=(404, 501, 502),
    body=_REVERT,
    reply=_revert,
)
