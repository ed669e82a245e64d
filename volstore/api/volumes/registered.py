"""The answer to a register."""

from __future__ import annotations

from functools import partial
from typing import cast

from volstore.api.common.large_views import AT_ONCE_BYTES
from volstore.api.common.paging import COPIED
from volstore.api.common.views import encode
from volstore.api.volumes import body as volume_body
from volstore.api.volumes import views
from volstore.core.acl.callers import Rights, sees_allocation
from volstore.core.volumes.commands import RegisterVolumes
from volstore.http import toolkit as http


class Registered:
    """Builds the answer to a register. It shows the volumes as reads do, and leaves out any that were removed
    meanwhile."""

    __slots__ = ("_call", "_commands", "_texts", "_views", "_weight")

    def __init__(self, call: http.Call, warnings: list[tuple[str, str]]) -> None:
        self._call, self._weight = call, 0
        self._views = bytearray()
        """The volumes' JSON, with commas between them."""
        self._texts = warnings
        self._commands: list[RegisterVolumes] = []

    def add(self, command: RegisterVolumes) -> None:
        """Add the volumes of a command that was just applied."""
        self._commands.append(command)

    def _show(self, command: RegisterVolumes, index: int) -> None:
        state, rights, texts = self._call.service.registry.state, caller_rights(self._call), self._texts
        sees: views.Sees = views.nobody if rights is None else partial(sees_allocation, state, rights)
        asked = self._call.query.text("namespace")

        def visible(namespace: str) -> bool:
            return rights is not None and rights.acl.allows_one(http.LIST_VOLUMES, namespace)

        for given in command.volumes:
            row = state.volume(given.namespace, given.id)
            if row is None:
                continue
            if row.in_use and self._weight <= AT_ONCE_BYTES:
                self._weight += views.weight_of_claims(state, row)
                if self._weight > AT_ONCE_BYTES:
                    texts.insert(0, (row.id, "from here on this answer has no room for claims: a read shows them"))
            if self._weight > AT_ONCE_BYTES and row.in_use:
                view = views.without_claims(state, row, state.plugin_row(row.plugin_id))
            else:
                view = views.volume_view(state, row, state.plugin_row(row.plugin_id), sees)
            if self._views:
                self._views += b","
            self._views += encode(view)
            if asked not in ("", http.EVERY, row.namespace):
                texts.append((row.id, volume_body.other_namespace(row.namespace, asked)))
            if existed := row.create_index < index:
                texts += [(row.id, text) for text in volume_body.unseen(self._call, given, row, index)]
            for text in volume_body.of(state, given, row, visible, view.schedulable, existed=existed):
                texts.append((row.id, text))

    def json(self, index: int, *, applied_at: int = 0) -> http.Json:
        """Complete the answer, which can be done only once. A long answer is completed in its buffer, because a copy
        would hold up the event loop. `applied_at` is the index of the register, if that isn't the answer's `index`."""
        for command in self._commands:
            self._show(command, applied_at or index)
        text = self._views
        text[:0] = b'{"Index":%d,"KnownLeader":true,"LastContact":0,"NextToken":"","Volumes":[' % index
        text += b'],"Warnings":%b}' % (encode(volume_body.listed(self._texts)) if self._texts else b'""')
        return http.Json(bytes(text) if len(text) <= COPIED else cast(bytes, text))


def caller_rights(call: http.Call) -> Rights | None:
    """Return the caller's rights, or None if its token was removed after the volumes were registered. The request isn't
    refused in that case, because it has taken effect."""
    try:
        return call.caller.rights(call.service.registry.state)
    except http.Denied:
        return None
