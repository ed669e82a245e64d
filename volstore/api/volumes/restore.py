"""`/v1/volume/csi/ID/restore`: registers a removed volume again as it last was.

A volume's history has no secrets. So the volume is taken from the state before its removal, which the log gives.
"""

from __future__ import annotations

import asyncio

from msgspec.structs import astuple, replace

from volstore.api.common.views import View, encode
from volstore.api.operator.cluster_admin import ClusterAdmin
from volstore.api.volumes.endpoints import MISSING_ID
from volstore.core.acl.callers import MOUNT, WRITE_VOLUME, Rights
from volstore.core.history.reading import own_changes
from volstore.core.history.table import RESTORES
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.core.store.frozen import NOTHING
from volstore.core.volumes.commands import RegisterVolumesV4
from volstore.core.volumes.rows import Volume, dates, given_empty, is_top_level, registered_modes
from volstore.http.auth.caller import permission_denied
from volstore.http.json.parameters import NAMESPACE
from volstore.http.json.replies import Json, Reply
from volstore.http.server.call import Call
from volstore.http.server.commit import (
    Refused,
    commit,
    further,
)
from volstore.http.server.declaration import Admin

_EXISTS = 412


class RestoredVolumeView(View):
    """The volume is as it was at `FromIndex`, without its claims."""

    from_index: int
    id: str
    index: int
    namespace: str


def _may_register(call: Call, state: State, rights: Rights) -> bool:
    return rights.acl.allows(WRITE_VOLUME, call.query.namespace) and rights.acl.allows_area("plugin", "read")


def restore_volume(admin: ClusterAdmin) -> Admin:
    async def reply(call: Call) -> Reply:
        namespace, id = call.query.namespace, call.path_id(MISSING_ID)
        call.audited.concerns((f"{namespace}/{id}",))
        await call.barrier()
        row, index = await _last_row(admin, call.service.registry.state, namespace, id)
        if call.caller.restricted:
            _check_caller(call, row)
        try:
            done = await commit(further(call), _registering(row))
        except Refused as refused:
            if refused.status == _EXISTS:
                raise _exists(id) from None
            raise
        return done.reply(Json(encode(RestoredVolumeView(index, id, done.index, namespace))), index_only=True)

    return Admin(
        route="PUT /v1/volume/csi/{id}/restore",
        name="restoreVolume",
        need=_may_register,
        denial=(
            'csi-write-volume in {namespace} with plugin { policy = "read" }, and csi-mount-volume if '
            "it had secrets or mount flags"
        ),
        summary="Register a removed volume again, with its secrets",
        answer=RestoredVolumeView,
        parameters=(NAMESPACE,),
        statuses=(404, 409, 410, 413, 503),
        reply=reply,
    )


def _exists(id: str) -> ApiError:
    return ApiError(409, f"volume exists: {id} is registered, and a restore never changes a registered volume")


async def _last_row(admin: ClusterAdmin, state: State, namespace: str, id: str) -> tuple[Volume, int]:
    """The volume before it was last removed, and that state's index. Raises ApiError.

    The history doesn't say which volumes a restore removed, so the states before later restores are looked at first.
    """
    if state.volume(namespace, id) is not None:
        raise _exists(id)
    gone = [change for change in own_changes(state, (namespace, id)) if change.gone][-1:]
    later = [one for one in state.recorder.table.changes(RESTORES) if not gone or one.index > gone[0].index]
    for removal in (*reversed(later), *gone):
        try:
            past = await admin.as_of(removal.index - 1, None)
        except ApiError as error:
            if error.status != 410 or gone:
                raise
            raise ApiError(
                410, f"the history knows no such volume, and a restore may have removed it: {error.text}"
            ) from None
        row = (await asyncio.to_thread(State.restored, [past.state])).volume(namespace, id)
        # A history that came with another cluster's backup has that cluster's indexes.
        if row is not None and (removal.row is None or dates(removal.row) == dates(row)):
            return row, past.index
    raise ApiError(404, "volume not found: this cluster's history has no removed volume with this ID in this namespace")


def _registering(row: Volume) -> RegisterVolumesV4:
    """The register that gives this row, in the form in which it was given."""
    given = replace(
        Volume(*astuple(row)[: len(Volume.__struct_fields__)]),
        access_mode="",
        attachment_mode="",
        read_claims=NOTHING,
        write_claims=NOTHING,
        past_claims=NOTHING,
    )
    modes = registered_modes(row)
    # Modes that aren't the first capability are the only ones in which the volume is used.
    first, *others = row.requested_capabilities
    if is_top_level(row) and not (others and modes == (first.access_mode, first.attachment_mode)):
        access_mode, attachment_mode = modes
        given = replace(given, access_mode=access_mode, attachment_mode=attachment_mode, requested_capabilities=())
    return RegisterVolumesV4((given,), if_exists=_EXISTS, empty={(row.namespace, row.id): given_empty(row)})


def _check_caller(call: Call, row: Volume) -> None:
    """Raises ApiError. The caller may never have known the secrets and mount flags, so it needs the right to use them.
    A namespace that was made again may be somebody else's."""
    state = call.service.registry.state
    acl, namespace = call.caller.rights(state).acl, state.namespace(row.namespace)
    if (row.secrets or (row.mount_options and row.mount_options.mount_flags)) and not acl.allows(MOUNT, row.namespace):
        raise permission_denied()
    if namespace is not None and namespace.create_index > row.create_index and not acl.management:
        raise ApiError(403, "Permission denied: the namespace was made again since, so this needs a management token")
