"""The query string: parses its parameters, and describes them for the OpenAPI document."""

from __future__ import annotations

import re
from typing import Any
from urllib.parse import parse_qsl

from msgspec import Struct

from volstore.common.units import parse_duration
from volstore.core.model import DEFAULT_NAMESPACE
from volstore.core.store.errors import ApiError
from volstore.formats.filter.literals import Unconvertible, parse_bool
from volstore.http.json.schema import printable

WAIT_DEFAULT = 300.0
WAIT_LONGEST = 600.0
WAIT_JITTER = 1 / 16
"""Jitter: a wait is longer by up to this share of it, so that waiters that came together don't leave together."""

MOST_PARAMETERS = 64
_UINT64_MAX = 2**64 - 1
_INT32_MAX = 2**31 - 1
_DIGITS = re.compile(r"[0-9]{1,10}")


class Parameters:
    """A decoded query string. Only `topic` may be repeated with different values."""

    __slots__ = ("_members", "_topics")

    def __init__(self, raw: str) -> None:
        self._members: dict[str, str] = {}
        self._topics: list[str] = []
        if not raw:
            return
        try:
            raw.encode()
            pairs = parse_qsl(raw, keep_blank_values=True, errors="strict", max_num_fields=MOST_PARAMETERS)
        except UnicodeError:
            raise ApiError(400, "validation: the query is not UTF-8") from None
        except ValueError:
            raise ApiError(400, f"validation: the query has more than {MOST_PARAMETERS} parameters") from None
        for name, value in pairs:
            if name == "topic":
                self._topics.append(value)
            elif self._members.get(name, value) != value:
                raise ApiError(400, f"validation: the parameter {printable(name, 64)} is there twice")
            self._members.setdefault(name, value)

    def text(self, name: str) -> str:
        """The parameter's value; "" when it is absent."""
        return self._members.get(name, "")

    @property
    def topics(self) -> list[str]:
        """All values of `topic`, the only parameter that may be repeated."""
        return self._topics

    def given(self, name: str) -> bool:
        return name in self._members

    @property
    def pretty(self) -> bool:
        return self._members.get("pretty", "0") != "0"

    @property
    def namespace(self) -> str:
        return self._members.get("namespace") or DEFAULT_NAMESPACE

    @property
    def stale(self) -> bool:
        """Whether an answer of any age will do. If `consistent` is also given, it wins, as the safer one."""
        given = self._members.get("stale")
        try:
            wanted = given is not None and (not given or parse_bool(given))
        except Unconvertible:
            raise ApiError(400, "Expect `true` or `false` for `stale` query string parameter") from None
        return wanted and "consistent" not in self._members

    @property
    def max_stale(self) -> float | None:
        """The longest time since this node heard from the leader for which its own state will do, in seconds; None if
        not given."""
        if "max_stale" not in self._members or "consistent" in self._members:
            return None
        try:
            return parse_duration(self._members["max_stale"])
        except ValueError as error:
            raise ApiError(400, f"Invalid max_stale: {error}") from None

    @property
    def index(self) -> int:
        """The index to wait beyond; 0 for an answer at once."""
        text = self.text("index")
        if not text:
            return 0
        if not (text.isascii() and text.isdigit()) or len(text) > 20 or int(text) > _UINT64_MAX:
            raise ApiError(400, f'Invalid index: "{printable(text, 32)}"; expected a whole number from 0')
        return int(text)

    @property
    def wait(self) -> float:
        """The longest wait in seconds, without jitter. Absent and zero mean the default, as in Nomad."""
        text = self.text("wait")
        if not text:
            return WAIT_DEFAULT
        try:
            seconds = parse_duration(text)
        except ValueError as error:
            raise ApiError(400, f"Invalid wait time: {error}") from None
        return min(seconds, WAIT_LONGEST) or WAIT_DEFAULT

    @property
    def per_page(self) -> int:
        """Items per page; 0 for all of them."""
        text = self.text("per_page")
        if not text:
            return 0
        if not _DIGITS.fullmatch(text) or int(text) > _INT32_MAX:
            raise ApiError(400, "Expect a number for `per_page` query string parameter")
        return int(text)

    @property
    def offset(self) -> int:
        text = self.text("offset")
        if text and not _DIGITS.fullmatch(text):
            raise ApiError(400, f'Invalid offset: "{printable(text, 32)}"; expected a whole number from 0')
        return int(text or 0)

    @property
    def reverse(self) -> bool:
        """Whether to reverse the list. Nomad accepts only `true`; this accepts Go's other spellings, too, as
        python-nomad sends `True`."""
        text = self.text("reverse")
        try:
            return bool(text) and parse_bool(text)
        except Unconvertible:
            raise ApiError(400, "Expect `true` or `false` for `reverse` query string parameter") from None

    def flag(self, name: str) -> bool:
        """A boolean in Go's spellings; absent and empty are false."""
        text = self.text(name)
        if text in ("", "0", "f", "F", "false", "False", "FALSE"):
            return False
        if text in ("1", "t", "T", "true", "True", "TRUE"):
            return True
        raise ApiError(400, f'Invalid {name}: "{printable(text, 32)}"; expected true or false')

    def field_flag(self, name: str, absent: bool = False, doing: str = "") -> bool:
        """A boolean that selects fields. The error for an invalid value is Nomad's text, with `doing` before it."""
        text = self.text(name)
        try:
            return parse_bool(text) if text else absent
        except Unconvertible as error:
            raise ApiError(
                400, f'{doing}Failed to parse value of "{name}" ({printable(text, 32)}) as a bool: {error}'
            ) from None

    def assume_namespace(self, namespace: str) -> None:
        """Go on as if the query named this namespace."""
        self._members["namespace"] = namespace

    def keep(self, known: frozenset[str]) -> list[str]:
        """Drop the parameters that aren't `known`, and return their names. Names are case-sensitive, as in Go. Raises
        ApiError 400 for an invalid `stale`, even if the endpoint has no use for it.
        """
        unknown = [] if self._members.keys() <= known else sorted(self._members.keys() - known)
        for name in unknown:
            del self._members[name]
        if "stale" in self._members or "max_stale" in self._members:
            _ = self.stale, self.max_stale
        return unknown


class Parameter(Struct, frozen=True):
    """A parameter in the OpenAPI document. `required`: the endpoint needs it."""

    describe: str
    schema: dict[str, Any]
    required: bool = False


_TEXT = {"type": "string"}
_DURATION = {"type": "string", "pattern": r"^(0|([0-9]+(\.[0-9]*)?(ns|us|ms|s|m|h))+)$"}
_NUMBER = {"type": "integer", "minimum": 0, "maximum": _INT32_MAX}

EVERYWHERE = ("region", "pretty", "namespace")
"""Parameters of all endpoints. Clients send their namespace with every request, even if it has no meaning there."""
READS = ("stale", "consistent", "max_stale")
BLOCKING = (*READS, "index", "wait")
LISTING = ("filter", "per_page", "next_token", "reverse")
WRITING = ("idempotency_token",)
NARROWING = (
    *("filter", "prefix", "search", "per_page", "next_token", "offset", "since", "topic", "state", "status", "name"),
    *("plugin_id", "node", "node_id", "node_pool", "job", "job_id", "task_group", "allocation_id", "alloc_id"),
    *("volume", "volume_id", "volume_name", "snapshot_id", "access_mode", "policy", "role", "global"),
)
"""Parameters that select some of the rows. A list or a change that lacks one can't ignore it."""

PARAMETERS: dict[str, Parameter] = {
    "region": Parameter("The cluster's region; another one is refused.", _TEXT),
    "pretty": Parameter("Indent the answer; 0 doesn't.", _TEXT),
    "namespace": Parameter("The namespace; default when absent.", _TEXT),
    "stale": Parameter(
        "Answer from this node's state, whatever its age; false: linearizable.",
        {"type": "string", "enum": ["", "true", "false", "True", "False", "1", "0"]},
    ),
    "consistent": Parameter("Linearizable, as without it.", _TEXT),
    "max_stale": Parameter(
        "Answer from this node's state if it heard from the leader within this time, otherwise linearizable.", _DURATION
    ),
    "index": Parameter("Wait until the answer changed after this index.", {"type": "integer", "minimum": 0}),
    "changes": Parameter("Only the changes and removals after `index`.", {"type": "boolean"}),
    "since": Parameter("Only changes after this index, or this time (RFC 3339).", _TEXT),
    "from_log": Parameter("First replay all of this node's log that is known to be committed.", {"type": "boolean"}),
    "as_of": Parameter("As it was after this index, or at this time (RFC 3339).", _TEXT),
    "topic": Parameter("TOPIC or TOPIC:KEY; repeat it for more. Absent: everything.", _TEXT),
    "wait": Parameter("Wait no longer than this (Go duration, at most 10m); default 5m.", _DURATION),
    "prefix": Parameter("Only IDs that begin with this.", _TEXT),
    "type": Parameter("csi or host; without it the list is empty.", _TEXT),
    "plugin_id": Parameter("Only volumes of plugins whose ID begins with this.", _TEXT),
    "node_id": Parameter("Only volumes claimed on nodes whose ID begins with this.", _TEXT),
    "per_page": Parameter("Items per page; 0 for all.", _NUMBER),
    "next_token": Parameter("X-Nomad-NextToken of the page before: the key of this one's first row.", _TEXT),
    "reverse": Parameter("From the last row to the first.", {"type": "boolean"}),
    "filter": Parameter("Only rows that match this expression (go-bexpr), over the fields of a read.", _TEXT),
    "search": Parameter("Only volumes with all these words in ID, name or external ID, in any case.", _TEXT),
    "state": Parameter(
        "Only volumes in all of these states: in-use, free, releasing, unschedulable; with commas.", _TEXT
    ),
    "allocation_id": Parameter("Only volumes that this allocation claims.", _TEXT),
    "access_mode": Parameter("Only volumes that may be used in this mode.", _TEXT),
    "sort": Parameter("id, name, plugin, claims, capacity, changed or created.", _TEXT),
    "offset": Parameter("How many rows to leave out before the first.", _NUMBER),
    "idempotency_token": Parameter("As the header Idempotency-Key.", _TEXT),
    "os": Parameter("Show each node's Attributes, as far as they were reported.", {"type": "boolean"}),
    "resources": Parameter("Show resources, as far as they were reported.", {"type": "boolean"}),
    "task_states": Parameter("Show TaskStates; true when absent.", {"type": "boolean"}),
    "enable": Parameter("Drain it at once, or end its drain; there is no body then.", {"type": "boolean"}),
    "cas": Parameter("The ModifyIndex that it was read with; it never moves.", {"type": "integer", "minimum": 0}),
    "node_pool": Parameter("Only host volumes of this node pool.", _TEXT),
    "job_id": Parameter("Only claims of this job's groups.", _TEXT),
    "task_group": Parameter("Only claims of groups of this name.", _TEXT),
    "volume_name": Parameter("Only claims of volumes of this name.", _TEXT),
    "snapshot_id": Parameter("The snapshot's ID at its provider.", _TEXT),
    "job": Parameter("Only rows of this job; there are none.", _TEXT),
    "status": Parameter("Only rows with this status; there are none.", _TEXT),
    "meta": Parameter("Show each job's Meta; there are none.", {"type": "boolean"}),
    "include_children": Parameter("List jobs that others dispatched; there are none.", {"type": "boolean"}),
    "node": Parameter("The node to detach from.", _TEXT, required=True),
    "id": Parameter("The server's ID, or its name.", _TEXT),
    "address": Parameter("The server's raft HOST:PORT.", _TEXT),
    "log_level": Parameter("Lines of this level and above: debug, info, warn, error.", _TEXT),
    "log_json": Parameter("Lines as JSON, where the node logs so.", {"type": "boolean"}),
    "log_include_location": Parameter("There are none.", {"type": "boolean"}),
    "plain": Parameter("Lines as they are, not in frames.", {"type": "boolean"}),
    "server_id": Parameter("The name of the server that is asked.", _TEXT),
    "format": Parameter("prometheus, or absent for JSON.", _TEXT),
    "accessor": Parameter("A token by its AccessorID; absent: the caller's own.", _TEXT),
    "capability": Parameter("A capability, or the level of an area, like plugin:read.", _TEXT, required=True),
    "volume": Parameter("A volume of that namespace; 404 if it isn't there.", _TEXT),
    "global": Parameter("Only global tokens.", {"type": "boolean"}),
    "keep_tokens": Parameter("Keep the present access control.", {"type": "boolean"}),
    "replace_tokens": Parameter("Take the backup's tokens even if nobody could manage them.", {"type": "boolean"}),
    "hosts_checked": Parameter("Each host that the backup lacks is off or reports here.", {"type": "boolean"}),
    "allow_unsealed": Parameter("Accept an unencrypted backup where backups are encrypted.", {"type": "boolean"}),
    "transient": Parameter("The caller won't keep it: it doesn't count as the last backup.", {"type": "boolean"}),
    "forget_past": Parameter("Also remove the data for backups of earlier moments.", {"type": "boolean"}),
    "keep_secrets": Parameter("An existing volume keeps its secrets if none are given.", {"type": "boolean"}),
    "force": Parameter("Deregister though claimed, if every claimant is gone.", {"type": "boolean"}),
}
