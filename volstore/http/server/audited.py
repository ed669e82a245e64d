"""Makes the audit entries of one request."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime

import structlog

from volstore.core.errors import ApiError, NoLeader
from volstore.http.json.parameters import Query
from volstore.http.json.replies import Reply
from volstore.http.server.audit import AuditEntry, AuditFailed, AuditLog
from volstore.http.server.caller import HttpCaller
from volstore.text import shortened

LONGEST_NAME = 512
"""The most characters of a name in an entry."""

_DENIED = (401, 403)

_log = structlog.get_logger("volstore.audit")


class AuditedRequest:
    """One request, which may need an entry. `address` is its client's."""

    def __init__(self, log: AuditLog | None, request_id: str, method: str, address: str) -> None:
        self._log = log
        self._request_id = request_id
        self._method = method
        self._address = address
        self._caller: HttpCaller | None = None
        self._action = self._object = self._namespace = ""
        self._objects: tuple[str, ...] = ()
        self._always = False
        self._is_outside = False
        """Whether access control has yet to let the request do anything."""

    def begins(self, action: str, caller: HttpCaller, ids: tuple[str, ...], query: Query, *, always: bool) -> None:
        """`always`: the request gets an entry in any case; otherwise only if it is denied."""
        if self._log is None:
            return
        self._action, self._caller, self._always = action, caller, always
        self._is_outside = caller.restricted
        named = "/".join(ids) or query.text("id") or query.text("address")  # the query names members
        self._object, self._namespace = shortened(named, LONGEST_NAME), shortened(query.namespace, LONGEST_NAME)

    def concerns(self, names: Iterable[str]) -> None:
        """The request would change `names`, or show their secrets. So it gets an entry in any case."""
        if self._log is not None:
            self._objects = tuple(shortened(name, LONGEST_NAME) for name in names)
            self._always = True

    async def attempted(self) -> None:
        """Call this once the request is allowed, before it does anything. Raises ApiError 503 if its entry must be
        written first and can't be."""
        self._is_outside = False
        if self._log is None or not self._log.enforce or not self._always:
            return
        try:
            await self._log.write(self._entry("attempted"))
        except AuditFailed as error:
            _log.error("write_refused_unaudited", reason=str(error), request_id=self._request_id)
            raise ApiError(503, "the audit log can't be written, so nothing may be changed", retry_after=5) from None

    def ended(self, reply: Reply, error: Exception | None) -> None:
        """Write the entry with the outcome, for writes and denied requests."""
        if self._log is None or not (reply.status in _DENIED or self._always):
            return
        entry = self._entry(_outcome(reply.status, error))
        entry.status = reply.status
        entry.index = int(reply.headers.get("X-Nomad-Index", 0))
        if reply.status in _DENIED or (self._is_outside and reply.status >= 400):
            self._log.note_denied(entry)
        else:
            self._log.note(entry)

    def left(self) -> None:
        """The client hung up before the answer, so the outcome is unknown."""
        if self._log is not None and self._always:
            note = self._log.note_denied if self._is_outside else self._log.note
            note(self._entry("unknown"))

    def _entry(self, outcome: str) -> AuditEntry:
        caller = self._caller
        return AuditEntry(
            time=datetime.now(UTC).isoformat(timespec="microseconds").replace("+00:00", "Z"),
            request_id=self._request_id,
            accessor_id=caller.accessor_id if caller is not None else "",
            node_id=caller.node_id if caller is not None else "",
            address=self._address,
            action=self._action,
            method=self._method,
            namespace=self._namespace,
            object=self._object,
            objects=self._objects,
            outcome=outcome,
        )


NOT_AUDITED = AuditedRequest(None, "", "", "")
"""Used for all requests without an audit log. It does nothing."""


def _outcome(status: int, error: Exception | None) -> str:
    if status in _DENIED:
        return "denied"
    if isinstance(error, NoLeader) and error.may_happen:
        return "unknown"
    if status >= 500:
        return "failed"
    return "refused" if status >= 400 else "done"
