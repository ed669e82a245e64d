"""The endpoint of `volume restore`, which registers a removed volume again as it last was.

A kept volume, which includes those in the bin, is still in the state and is taken from there. For any other volume, the
server rebuilds the state from just before the removal out of its log. The volume's history wouldn't do, because it has
no secrets.
"""

import asyncio

from msgspec.structs import astuple, replace

from volstore.protocol.refusals import VOLUME_EXISTS
from volstore.protocol.volume_facts import FAILOVER
from volstore.registry.api.common.views import View, encode
from volstore.registry.api.lifecycle import registering
from volstore.registry.api.operator.cluster_admin import ClusterAdmin
from volstore.registry.api.volumes.endpoints import MISSING_ID
from volstore.registry.api.volumes.histories import own_changes
from volstore.registry.api.volumes.other_disks import refuse_to_guess
from volstore.registry.core.acl.callers import MOUNT, WRITE_VOLUME, Rights
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.facts.values import advice, own_facts
from volstore.registry.core.history.changes import BINNED, DELETED
from volstore.registry.core.history.table import RESTORES
from volstore.registry.core.kept.commands import RestoreVolume, has_secrets, meant_by
from volstore.registry.core.kept.rows import DamagedVolume, KeptVolume
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.store.frozen import NOTHING
from volstore.registry.core.volumes import labels
from volstore.registry.core.volumes.commands import (
    RegisterVolumes,
)
from volstore.registry.core.volumes.merging import second_id_refusal
from volstore.registry.core.volumes.registration import NO_OTHER_ID
from volstore.registry.core.volumes.rows import Volume, dates, given_empty, is_top_level, registered_modes
from volstore.registry.health.volumes.ways_back import can_swap, ways_back
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

EXTERNAL_ID = http.Parameter("external_id", "Which disk is meant, if several have had the volume's ID.")
_EXISTS = 412


class RestoredVolumeView(View):
    """The answer to the restore of a volume. The volume is defined as it was at `FromIndex`, and has no claims.
    The answer to a repeated request may have 0 there."""

    from_index: int
    id: str
    index: int
    namespace: str


def _may_register(call: http.Call, state: State, rights: Rights) -> bool:
    return rights.acl.allows(WRITE_VOLUME, call.query.namespace) and rights.acl.allows_area("plugin", "read")


def restore_volume(admin: ClusterAdmin) -> http.Admin:
    async def reply(call: http.Call) -> http.Reply:
        query = call.query
        command = RestoreVolume(
            query.namespace, call.path_id(MISSING_ID), query.text("external_id"), query.text("new_id")
        )
        call.audited.concerns((f"{command.namespace}/{command.id}",))
        await call.barrier()
        try:
            view = await _restore_once(call, admin, command)
        except ApiError as error:
            if error.status in (404, 409, 410):
                error.text += _other_ways(call, command, error.text)
            raise
        return http.Reply(json=http.Json(encode(view)), headers={"X-Nomad-Index": str(view.index)})

    return http.Admin(
        route="PUT /v1/volume/csi/{id}/restore",
        name="restoreVolume",
        need=_may_register,
        denial=(
            'csi-write-volume in {namespace} and in the namespace that owns the disk, plugin { policy = "read" }, and '
            "csi-mount-volume if the volume had secrets, also in its mount flags"
        ),
        summary="Register a removed volume again, also from the bin, with its secrets and its facts",
        answer=RestoredVolumeView,
        parameters=(http.NAMESPACE, EXTERNAL_ID, http.Parameter("new_id", "Register a kept volume under this ID.")),
        statuses=(404, 409, 410, 413, 503),
        takes_key=True,
        reply=reply,
    )


async def _restore_once(call: http.Call, admin: ClusterAdmin, command: RestoreVolume) -> RestoredVolumeView:
    """Restore the volume, unless a copy of the request with the same Idempotency-Key has come first."""
    refusal = None
    try:
        if not http.repeats(call):
            return await _restore(call, admin, command)
    except http.Refused:
        raise  # The log has decided this refusal, and remembers it.
    except ApiError as error:
        refusal = error
    try:
        first = await http.settle(call, refusal)
    except http.Refused as refused:
        if refused.status == _EXISTS:
            raise _exists(command.id) from None
        raise
    return RestoredVolumeView(0, command.new_id or command.id, first.index, command.namespace)


def _with_its_key(call: http.Call) -> http.Call:
    """Derive the call for the command that registers the volume. The request has its audit entry already."""
    return replace(http.further(call), idempotency=call.idempotency)


async def _restore(call: http.Call, admin: ClusterAdmin, command: RestoreVolume) -> RestoredVolumeView:
    refuse_to_guess(call, command)
    kept = meant_by(call.service.registry.state, command)
    is_chosen = bool(command.external_id or command.new_id)
    if isinstance(kept, Refusal):
        if is_chosen:
            raise ApiError(*kept)
        return await _from_the_log(call, admin, command)
    if not (kept.is_whole or is_chosen):
        try:
            return await _from_the_log(call, admin, command, kept.volume.external_id)
        except ApiError as error:
            if error.status not in (404, 410):
                raise
    return await _from_the_state(call, command, kept)


def _other_ways(call: http.Call, command: RestoreVolume, refusal: str) -> str:
    """The lines that follow a refusal. They leave out the commands that the refusal has given already."""
    state = call.service.registry.state
    ways = ways_back(state, command.namespace, command.id, sees_all=call.caller.rights(state).acl.management)
    lines = "".join(f"\n* {way}" for way in ways if way.command not in refusal)
    return f"\nData of this name is in these places:{lines}" if lines else ""


async def _from_the_state(call: http.Call, command: RestoreVolume, kept: KeptVolume) -> RestoredVolumeView:
    if call.caller.restricted:
        _check_caller(call, kept.volume)
    id = command.new_id or command.id
    if call.service.registry.state.volume(command.namespace, id) is None:
        await _ask_for_the_disk(call, _registering(replace(kept.volume, id=id)))
    try:
        done = await http.commit(_with_its_key(call), replace(command, external_id=kept.volume.external_id))
    except http.Refused as refused:
        if refused.status == 404 and call.service.registry.state.volume(command.namespace, id) is not None:
            raise _exists(id) from None  # Another request has restored the volume meanwhile.
        if refused.reason == VOLUME_EXISTS and not (command.new_id or can_swap(call.service.registry.state, kept)):
            refused.text += (
                f". To get it in place of the registered one, first run {advice('volume deregister', kept.volume)}"
            )
        raise
    state = call.service.registry.state
    if isinstance(kept, DamagedVolume):
        call.remarks.append(f"files may be missing, because operation {kept.operation_id} had begun to delete its disk")
    disk = state.lifecycle.disks.get(kept.disk)
    if disk is not None and disk.class_name and state.classes.get(disk.class_name) is None:
        call.remarks.append(f"its class {disk.class_name} doesn't exist: apply it again, for its schedule and its bin")
    if not kept.is_whole:
        call.remarks.append(
            "an older version removed it, so it may lack secrets and settings: compare it with its file"
        )
    return RestoredVolumeView(kept.create_index - 1, id, done.index, command.namespace)


async def _ask_for_the_disk(call: http.Call, register: RegisterVolumes) -> None:
    """Ask the driver whether the disk still exists, because somebody may have deleted it at the storage. Raises
    ApiError if the driver says that it is gone."""
    if registering.asks_plugins(call.service.registry.state, register):
        call.remarks.extend(text for _, text in await registering.validate(call, register))


async def _from_the_log(
    call: http.Call, admin: ClusterAdmin, asked: RestoreVolume, external_id: str = ""
) -> RestoredVolumeView:
    """Restore the volume from an earlier state. If `external_id` is given, the volume must have had that disk."""
    key, state = (asked.namespace, asked.id), call.service.registry.state
    row, facts, index = await _last_row(admin, state, *key, external_id)
    if call.caller.restricted:
        _check_caller(call, row)
    if (deletion := state.deletions.disks.get((row.plugin_id, row.external_id))) and deletion.index > index:
        raise _deleted(asked.id)
    failover = facts.pop(FAILOVER.name, "")
    if row.meta:
        facts[labels.FACT] = labels.as_text(row.meta)
    register = replace(_registering(row), failover={key: failover} if failover else {})
    await _ask_for_the_disk(call, register)
    _refuse_a_second_id(call.service.registry.state, row)
    # Another restore or a register may take the disk before this command is applied.
    register = replace(register, empty={key: (*given_empty(row), NO_OTHER_ID)})
    try:
        done = await http.commit(_with_its_key(call), RegisterWithFacts(register, {key: facts}) if facts else register)
    except http.Refused as refused:
        if refused.status == _EXISTS:
            raise _exists(asked.id) from None
        raise
    return RestoredVolumeView(index, asked.id, done.index, asked.namespace)


def _refuse_a_second_id(state: State, row: Volume) -> None:
    """Raise ApiError if the volume's disk has gone on under another ID, which is registered, kept or in the bin."""
    if not row.external_id or state.volume(row.namespace, row.id) is not None:
        return
    if refusal := second_id_refusal(state, row):
        raise ApiError(refusal.status, refusal.text)
    for kept in state.kept.on_disk(row.plugin_id, row.external_id):
        if kept.namespace == row.namespace and kept.volume.id != row.id:
            restore = advice("volume restore", kept.volume, **{"as": row.id, "disk": row.external_id})
            raise ApiError(409, f"the disk of volume {row.id} was last that of volume {kept.volume.id}: run {restore}")


def _deleted(id: str) -> ApiError:
    return ApiError(
        409, f"volume {id} was deleted with its disk: only a snapshot of it or a backup brings its data back"
    )


def _exists(id: str) -> ApiError:
    return ApiError(
        409, f"volume exists: {id} is registered, and a restore never changes a registered volume", VOLUME_EXISTS
    )


async def _last_row(
    admin: ClusterAdmin, state: State, namespace: str, id: str, external_id: str
) -> tuple[Volume, dict[str, str], int]:
    """Find the volume as it was before its last removal. Returns the volume, its facts, and the index of that earlier
    state. Raises ApiError.

    The restore of a backup may also have removed the volume, and the history doesn't say which volumes it removed. So
    the states before such restores are searched first, beginning with the latest.
    """
    if state.volume(namespace, id) is not None:
        raise _exists(id)
    gone = [change for change in own_changes(state, (namespace, id)) if change.gone][-1:]
    later = [restore for restore in state.recorder.table.changes(RESTORES) if not gone or restore.index > gone[0].index]
    if gone and not later and gone[0].cause == DELETED and not external_id:
        raise _deleted(id)
    if gone and not later and gone[0].cause == BINNED and not external_id:
        raise ApiError(
            409,
            f"volume {id} was deleted, and has left the bin: only a snapshot of it or a backup brings its data back",
        )
    for removal in (*reversed(later), *gone):
        try:
            past = await admin.as_of(removal.index - 1, None)
        except ApiError as error:
            if error.status != 410 or gone:
                raise
            raise ApiError(
                410, f"the history knows no such volume, and a restore may have removed it: {error.text}"
            ) from None
        earlier = await asyncio.to_thread(State.restored, [past.state])
        row = earlier.volume(namespace, id)
        # A history that came with another cluster's backup has that cluster's indexes, so the state at the index may
        # hold another volume. Comparing the dates rules that out.
        is_meant = row is not None and external_id in ("", row.external_id)
        if row is not None and is_meant and (removal.row is None or dates(removal.row) == dates(row)):
            return row, own_facts(earlier, row), past.index
    raise ApiError(404, "volume not found: this cluster's history has no removed volume with this ID in this namespace")


def _registering(row: Volume) -> RegisterVolumes:
    """Build the register that leads to this row, with the modes in the form in which the user once gave them."""
    given = replace(
        Volume(*astuple(row)[: len(Volume.__struct_fields__)]),
        access_mode="",
        attachment_mode="",
        read_claims=NOTHING,
        write_claims=NOTHING,
        past_claims=NOTHING,
    )
    modes = registered_modes(row)
    # Modes that were given at the top level, and not as a capability, are the only modes in which the volume may be
    # used. The register must give them in the same way to keep that limit.
    first, *others = row.requested_capabilities
    if is_top_level(row) and not (others and modes == (first.access_mode, first.attachment_mode)):
        access_mode, attachment_mode = modes
        given = replace(given, access_mode=access_mode, attachment_mode=attachment_mode, requested_capabilities=())
    return RegisterVolumes((given,), if_exists=_EXISTS, empty={(row.namespace, row.id): given_empty(row)})


def _check_caller(call: http.Call, row: Volume) -> None:
    """Refuse a restore that would give the caller more than it had. Raises ApiError.

    The caller may never have known the volume's secrets and mount flags, so it needs the right to mount. And a
    namespace that was deleted and made again may now be somebody else's.
    """
    state = call.service.registry.state
    acl, namespace = call.caller.rights(state).acl, state.namespace(row.namespace)
    if has_secrets(state, row) and not acl.allows(MOUNT, row.namespace):
        raise http.permission_denied()
    if namespace is not None and namespace.create_index > row.create_index and not acl.management:
        raise ApiError(403, "Permission denied: the namespace was made again since, so this needs a management token")
