"""Reads of a node's agent (its work), and reads about it for people."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct

from volstore.core.attach.restored import call_waits, waits
from volstore.core.attach.rows import ASSIGNED, ATTACH, ATTACHED, ATTACHING, DETACHING, Attachment, ControllerCall
from volstore.core.host_volumes.rows import HostVolume
from volstore.core.logtime import MAX_STEP
from volstore.core.model import READ
from volstore.core.state import State
from volstore.core.wording import for_people
from volstore.http.endpoints.node_agent_views import (
    AssignedView,
    AttachmentStatusView,
    CallStatusView,
    HostAttachmentView,
    HostClaimView,
    HostStatusView,
    HostVolumeWorkView,
    RevokedView,
    TargetStatusView,
    UnexpectedBody,
    WorkView,
)
from volstore.http.endpoints.views import encode
from volstore.http.json.replies import Json, Reply
from volstore.http.json.shape import printable
from volstore.http.registry import Contact
from volstore.http.server.audited import NOT_AUDITED, AuditedRequest
from volstore.http.server.caller import HttpCaller
from volstore.http.server.declaration import Absent
from volstore.http.server.rights import READ_VOLUME
from volstore.http.server.watch_topics import Topic, WorkTopic


class ReadWork(Struct, frozen=True):
    """`now` is the loop's clock, in seconds; `log_now` is log time as measured by this node. `audited` gets the names
    of the volumes whose secrets are in the answer."""

    node_id: str
    asked_at: float
    now: Callable[[], float]
    log_now: Callable[[], int]
    audited: AuditedRequest = NOT_AUDITED

    def topic(self, state: State) -> tuple[Topic, str]:
        return WorkTopic(self.node_id), ""

    def moved_since(self, state: State, index: int) -> bool:
        """An index beyond this registry's comes from another registry: answer at once."""
        host = state.attachments.host(self.node_id)
        return host is None or host.work_index > index or index > state.index

    async def answer(self, state: State, contact: Contact) -> Reply:
        host = state.attachments.host(self.node_id)
        if host is None:
            raise Absent(f"node {printable(self.node_id)} is none that manages its volumes: report it so first")
        attached = state.attachments.on_node(host.id)
        calls = [call for call in state.attachments.assigned_to(host.id) if not call_waits(state, call)]
        view = WorkView(
            index=max(state.index, 1),
            held_ns=round((self.now() - self.asked_at) * 1e9),
            attachments=[_attachment(state, row) for row in attached],
            host_volumes=[_host_volume(row) for row in state.host_volumes.on_node(host.id)],
            operations=[_assigned(state, call, self.log_now()) for call in calls],
            restored_index=state.attachments.restored_at,
            revoked=[RevokedView(plugin_id=note.plugin_id, external_id=note.external_id) for note in host.revoked],
        )
        rows = [*attached, *(state.attachments.get(call.attachment_key) for call in calls)]
        secrets = [one.secrets for one in view.attachments] + [one.secrets for one in view.operations]
        shown = {
            f"{row.namespace}/{row.volume_id}"
            for row, secret in zip(rows, secrets, strict=True)
            if row and (secret or row.mount_flags or row.publish_context)
        }
        if shown:
            self.audited.concerns(sorted(shown))
            await self.audited.attempted()
        return Reply(json=Json(encode(view)), headers={"Cache-Control": "no-store"})


def _host_volume(row: HostVolume) -> HostVolumeWorkView:
    return HostVolumeWorkView(
        capacity_max_bytes=row.capacity_max,
        capacity_min_bytes=row.capacity_min,
        host_path=row.path,
        id=row.id,
        leaving=row.leaving,
        name=row.name,
        namespace=row.namespace,
        node_pool=row.node_pool,
        parameters=row.parameters,
        plugin_id=row.plugin_id,
        registered=row.registered,
        todo=row.todo,
    )


def _attachment(state: State, row: Attachment) -> HostAttachmentView:
    why, call = waits(state, row), state.attachments.call(row.operation_id)
    return HostAttachmentView(
        namespace=row.namespace,
        volume_id=row.volume_id,
        awaits=_awaited(state, call) if call is not None else "",
        code=call.code if call is not None and call.state != ASSIGNED else "",
        plugin_id=row.plugin_id,
        external_id=row.external_id,
        state=ATTACHING if why and row.state == ATTACHED else row.state,
        epoch=row.epoch,
        staged=row.staged,
        access_mode=row.access_mode,
        attachment_mode=row.attachment_mode,
        fs_type=row.fs_type,
        mount_flags=list(row.mount_flags),
        volume_context=row.volume_context,
        publish_context=row.publish_context,
        secrets=_secrets(state, row) if row.live and row.state != DETACHING else {},
        claims=[
            HostClaimView(
                allocation_id=claim.allocation_id,
                namespace=claim.namespace,
                volume_id=claim.volume_id,
                mode="read" if claim.mode == READ else "write",
                path=claim.path,
                released=bool(claim.released),
                reported=claim.reported,
                force=claim.force,
                job_id=claim.job_id,
            )
            for claim in row.claims
        ],
        error=for_people(state, why or (row.error if row.operation_id else "")),
    )


def _awaited(state: State, call: ControllerCall) -> str:
    """The running call that holds a volume up: its own, or another of the plugin. "" while it rests after a failure."""
    if call.not_before > state.log_time:
        return ""
    running = next((one for one in state.attachments.calls_of(call.plugin_id) if one.state == ASSIGNED), None)
    if running is None:
        return f"a node with a healthy controller of plugin {call.plugin_id}, for operation {call.id}"
    name = "ControllerPublishVolume" if running.kind == ATTACH else "ControllerUnpublishVolume"
    node = state.node(running.executor)
    by = f"operation {running.id} on node {(node and node.name) or running.executor}"
    if running.id == call.id:
        return f"{name} of plugin {call.plugin_id} ({by})"
    return f"{name} of another volume ({by}), as plugin {call.plugin_id} gets one such call at a time"


def _secrets(state: State, row: Attachment) -> dict[str, str]:
    """The secrets of the volume for which the disk was attached. Other volumes of the same disk must have the same
    ones."""
    volume = state.volume(row.namespace, row.volume_id)
    return volume.secrets if volume is not None else {}


def _assigned(state: State, call: ControllerCall, log_now: int) -> AssignedView:
    row = state.attachments.get(call.attachment_key)
    args: dict[str, object] = {"volume_id": call.external_id}
    secrets: dict[str, str] = {}
    if row is not None:
        args["node_id"] = row.external_node_id
        secrets = _secrets(state, row)
        if call.kind == ATTACH:
            args |= {
                "volume_capability": _capability(row),
                "readonly": False,
                "volume_context": row.volume_context,
            }
    return AssignedView(
        id=call.id,
        attempt=call.attempt,
        kind=call.kind,
        plugin_id=call.plugin_id,
        # This node's log time may lag by a move that it hasn't applied yet.
        lease_ns=max(0, call.lease_until - MAX_STEP - log_now),
        args=args,
        secrets=secrets,
    )


def _capability(row: Attachment) -> dict[str, object]:
    """CSI's VolumeCapability."""
    mode = {"mode": row.access_mode.upper().replace("-", "_")}
    if row.attachment_mode == "block-device":
        return {"block": {}, "access_mode": mode}
    mount: dict[str, object] = {}
    if row.fs_type:
        mount["fs_type"] = row.fs_type
    if row.mount_flags:
        mount["mount_flags"] = list(row.mount_flags)
    return {"mount": mount, "access_mode": mode}


class ReadHost(Struct, frozen=True):
    """For people. It hides the details of volumes in namespaces that the caller may not read: a disk's external ID is
    enough to register it elsewhere."""

    node_id: str
    caller: HttpCaller

    def topic(self, state: State) -> tuple[Topic, str]:
        return WorkTopic(self.node_id), ""

    def moved_since(self, state: State, index: int) -> bool:
        host = state.attachments.host(self.node_id)
        return host is None or host.work_index > index

    async def answer(self, state: State, contact: Contact) -> Reply:
        host = state.attachments.host(self.node_id)
        if host is None:
            raise Absent(f"node {printable(self.node_id)} is none that manages its volumes")
        acl = self.caller.rights(state).acl

        def sees(namespace: str) -> bool:
            return acl.allows_one(READ_VOLUME, namespace)

        sees_all = all(sees(row.name) for row in state.namespaces())
        view = HostStatusView(
            node_id=host.id,
            fenced=host.fenced,
            reason=host.reason,
            draining=host.draining,
            attachments=[_status(state, row, sees) for row in state.attachments.on_node(host.id)],
            operations=[
                call_status(state, call, sees)
                for call in state.attachments.calls
                if host.id in (call.node_id, call.executor)
            ],
            revoked=[
                RevokedView(plugin_id=note.plugin_id, external_id=note.external_id if sees_all else "")
                for note in host.revoked
            ],
            unexpected=[
                UnexpectedBody(
                    path=one.path,
                    plugin_id=one.plugin_id,
                    external_id=one.external_id if sees_all else "",
                    allocation_id=one.allocation_id if sees_all else "",
                )
                for one in host.unexpected
            ],
        )
        return Reply(json=Json(encode(view)))


def call_status(state: State, call: ControllerCall, sees: Callable[[str], bool]) -> CallStatusView:
    row = state.attachments.get(call.attachment_key)
    seen = row is not None and _is_seen(row, sees)
    return CallStatusView(
        id=call.id,
        kind=call.kind,
        plugin_id=call.plugin_id,
        external_id=call.external_id if seen else "",
        node_id=call.node_id,
        state=call.state,
        attempt=call.attempt,
        executor=call.executor,
        code=call.code,
        error=call.error if seen else "",
    )


def _is_seen(row: Attachment, sees: Callable[[str], bool]) -> bool:
    return any(map(sees, (row.namespace, *(claim.namespace for claim in row.claims))))


def _status(state: State, row: Attachment, sees: Callable[[str], bool]) -> AttachmentStatusView:
    seen = _is_seen(row, sees)
    return AttachmentStatusView(
        namespace=row.namespace if sees(row.namespace) else "",
        volume_id=row.volume_id if sees(row.namespace) else "",
        plugin_id=row.plugin_id,
        external_id=row.external_id if seen else "",
        state=row.state,
        staged=row.staged,
        error=for_people(state, waits(state, row) or row.error) if seen else "",
        claims=[
            TargetStatusView(
                allocation_id=claim.allocation_id,
                namespace=claim.namespace,
                volume_id=claim.volume_id,
                mode="read" if claim.mode == READ else "write",
                path=claim.path,
                released=bool(claim.released),
                state=claim.target_state,
                error=claim.error,
            )
            for claim in row.claims
            if sees(claim.namespace)
        ],
    )
