"""The endpoints of task groups' claims on sticky host volumes."""

from __future__ import annotations

from msgspec import Struct

from volstore.api.common.filters import shape_of
from volstore.api.common.paging import Asked, answer, wanted
from volstore.api.common.views import View
from volstore.api.host_volumes.endpoints import by_namespace_and_id
from volstore.core.acl.callers import HOST_VOLUME_READ
from volstore.core.host_volumes.commands import DeleteGroupClaim
from volstore.core.host_volumes.rows import GroupClaim
from volstore.core.state import State
from volstore.core.store.errors import ApiError
from volstore.http.auth.caller import HttpCaller
from volstore.http.auth.rights import EVERY, nothing
from volstore.http.json.parameters import BLOCKING, LISTING, NAMESPACE, PREFIX, Parameter
from volstore.http.json.replies import Reply
from volstore.http.server.call import Call
from volstore.http.server.commit import (
    commit,
)
from volstore.http.server.declaration import Query, Read, Write
from volstore.http.server.registry import Contact
from volstore.http.watch.topics import GroupClaimsTopic, Topic


class GroupClaimView(View):
    """A task group's claim on a sticky host volume, made by this allocation."""

    alloc_id: str
    create_index: int
    id: str
    job_id: str
    modify_index: int
    namespace: str
    task_group_name: str
    volume_id: str
    volume_name: str


_ORDER = by_namespace_and_id()
CLAIM = shape_of(GroupClaimView, "structs.TaskGroupHostVolumeClaim")


class ListGroupClaims(Struct, frozen=True):
    """The filters are exact, except `prefix`, which is a prefix of the ID. "" is no filter."""

    namespace: str
    prefix: str
    job_id: str
    group: str
    volume_name: str
    want: Asked
    caller: HttpCaller

    def topic(self, state: State) -> tuple[Topic, str]:
        return GroupClaimsTopic(), ""

    def moved_since(self, state: State, index: int) -> bool:
        return state.host_volumes.claims_moved_since(index)

    async def answer(self, state: State, contact: Contact) -> Reply:
        acl = self.caller.rights(state).acl

        def is_listed(claim: GroupClaim) -> bool:
            return (
                self.namespace in (EVERY, claim.namespace)
                and claim.id.startswith(self.prefix)
                and self.job_id in ("", claim.job_id)
                and self.group in ("", claim.group)
                and self.volume_name in ("", claim.volume_name)
                and acl.allows(HOST_VOLUME_READ, claim.namespace)
            )

        return await answer(state.host_volumes.claims, self.want, _ORDER, claim_view, CLAIM, only=is_listed)


def claim_view(claim: GroupClaim) -> GroupClaimView:
    return GroupClaimView(
        alloc_id=claim.allocation_id,
        create_index=claim.create_index,
        id=claim.id,
        job_id=claim.job_id,
        modify_index=claim.modify_index,
        namespace=claim.namespace,
        task_group_name=claim.group,
        volume_id=claim.volume_id,
        volume_name=claim.volume_name,
    )


def _list(call: Call) -> Query:
    query = call.query
    return ListGroupClaims(
        query.namespace,
        query.text("prefix"),
        query.text("job_id"),
        query.text("task_group"),
        query.text("volume_name"),
        wanted(query, CLAIM),
        call.caller,
    )


async def _delete(call: Call) -> Reply:
    done = await commit(call, DeleteGroupClaim(call.path_id("missing claim ID")), _in_its_namespace)
    return done.reply()


async def _in_its_namespace(call: Call, command: DeleteGroupClaim) -> DeleteGroupClaim:
    """Raises ApiError 404 if the request names another namespace than the claim's."""
    await call.barrier()
    claim = call.service.registry.state.host_volumes.claims.get(command.id)
    if claim is not None and call.query.given("namespace") and call.query.namespace not in (EVERY, claim.namespace):
        raise ApiError(404, "task group volume claim does not exist")
    return command


LIST = Read(
    route="GET /v1/volumes/claims",
    name="listGroupClaims",
    need=nothing,
    summary="List task groups' claims on host volumes",
    answer=list[GroupClaimView],
    parameters=(
        NAMESPACE,
        PREFIX,
        Parameter("job_id", "Only claims of this job's groups."),
        Parameter("task_group", "Only claims of groups of this name."),
        Parameter("volume_name", "Only claims of volumes of this name."),
        *LISTING,
        *BLOCKING,
    ),
    ask=_list,
)
DELETE = Write(
    route="DELETE /v1/volumes/claim/{id}",
    name="deleteGroupClaim",
    denial="host-volume-delete in its namespace",
    summary="Delete a task group's claim on a host volume",
    statuses=(404,),
    reply=_delete,
)
