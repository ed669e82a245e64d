"""The registry over HTTP, through `volstore.client` and its failover.

All requests are about this node: its work, its reports, its claims. Its secret serves as its token; only the first
registration needs a token with the right to write nodes.
"""

from __future__ import annotations

import asyncio
import json
import socket
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import structlog
from aiohttp.abc import AbstractResolver, ResolveResult

from volstore.client import Answer, ClientError, Connection, segment
from volstore.client.exchange import CONNECTING, request_of
from volstore.client.members import Members
from volstore.client.over_aiohttp import OverAiohttp
from volstore.common.refusals import OPERATION_RUNS
from volstore.common.text_files import Unreadable, parse_token, read_text
from volstore.linux.children import TookTooLong, ask_child
from volstore.node.host.state_dir import Identity
from volstore.node.work import Expansion, HostReport, Measure, Outcome, RegistryUnavailable, Work

POLL_SECONDS = 60.0
"""Seconds for which the registry holds a poll without news."""
ANSWER_SECONDS = 15.0
"""The time limit for an answer, in seconds."""
HEARTBEAT_SECONDS = 5.0
"""That for a heartbeat's answer: another member must get it before the node counts as down."""
_TEXT = 2048
_NUMERIC = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV

log = structlog.get_logger()


class Refused(Exception):
    """The registry refused the request; `status` is HTTP's, and `reason` a code of common/refusals.py or ""."""

    def __init__(self, status: int, text: str, reason: str = "") -> None:
        super().__init__(text or f"status {status}")
        self.status = status
        self.reason = reason


class OperationRuns(RegistryUnavailable):
    """The request's operation has begun, and hasn't ended yet. Repeating the request waits for it again."""


class NotKnown(RegistryUnavailable):
    """The registry doesn't know this node, or not as one that manages its volumes."""


class _ResolverInChild(AbstractResolver):
    """Looks names up in a child process. aiohttp would use threads, and a process that forks must have only one."""

    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_UNSPEC) -> list[ResolveResult]:
        def look_up() -> bytes:
            try:
                found = socket.getaddrinfo(host, port, family, socket.SOCK_STREAM)
            except socket.gaierror as error:  # its number fits no exit code
                return json.dumps({"error": error.args}).encode()
            addresses = [(kind, socket.getnameinfo(address, _NUMERIC)[0]) for kind, _, _, _, address in found]
            return json.dumps({"addresses": addresses}).encode()

        try:
            answer = json.loads(await ask_child(look_up, timeout_seconds=CONNECTING, about=f"the name {host}"))
        except TookTooLong:
            raise socket.gaierror(socket.EAI_AGAIN, f"no name server has answered within {CONNECTING:g} s") from None
        if "error" in answer:
            raise socket.gaierror(*answer["error"])
        flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        return [
            ResolveResult(hostname=host, host=address, port=port, family=kind, proto=0, flags=flags)
            for kind, address in answer["addresses"]
        ]

    async def close(self) -> None:
        """No child outlives its lookup."""


class Registry:
    """`servers` are URLs. It is a `WorkSource` and the node agent's `Reports`. Open it with `async with`."""

    def __init__(
        self, servers: tuple[str, ...], identity: Identity, *, tls: ssl.SSLContext | None, token_file: Path | None
    ) -> None:
        self.identity = identity
        self._token_file = token_file
        self._transport = OverAiohttp(tls, resolver=_ResolverInChild())
        # Without patience: the node agent's loops have their own pauses, and say meanwhile why they wait.
        self._members = Members(Connection(",".join(servers)), self._transport, patience=0)
        self._given = self._known = servers
        self._answering = servers[0]
        self._poll_limit: asyncio.Timeout | None = None
        self.known, self.unknown = asyncio.Event(), asyncio.Event()
        """Whether the registry knows this node, according to its answers."""
        self.restored = asyncio.Event()
        """Set when the registry has gone back to a backup, and so to an earlier report of this node."""
        self._restored_index = 0

    async def __aenter__(self) -> Registry:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self._transport.close()

    async def ask(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        parameters: Mapping[str, str] | None = None,
        seconds: float = ANSWER_SECONDS,
        token: str | None = None,
    ) -> Answer:
        """The answer of the first member that gives one; 5xx and 429 don't count. Raises RegistryUnavailable.

        Each request of a node agent says what is or shall be, so it may be executed twice.
        """
        caller = Connection(token=self.identity.secret if token is None else token)
        request = request_of(caller, method, path, (parameters or {}).items(), msgspec.to_builtins(body), seconds)
        # aiohttp would ask for gzip, and the server would compress each node's work at each change.
        request = request._replace(headers={**request.headers, "Accept-Encoding": "identity"})
        try:
            answer = await self._members.repeat(request, harmless=True)
        except ClientError as error:
            raise RegistryUnavailable(str(error)) from None
        if answer.status >= 500 or answer.status == 429:
            unavailable = OperationRuns if answer.reason == OPERATION_RUNS else RegistryUnavailable
            raise unavailable(f"{answer.server}: {answer.text[:_TEXT] or answer.status}")
        self._follow(answer.server)
        return answer

    def also_ask(self, servers: tuple[str, ...]) -> None:
        """Use these servers besides those of the settings."""
        self._members.also_ask(servers)
        self._known = (*self._given, *servers)

    @property
    def servers(self) -> tuple[str, ...]:
        """All known servers, beginning with the one that answered last."""
        return tuple(dict.fromkeys((self._answering, *self._known)))

    def _follow(self, server: str) -> None:
        """End the poll when another member answers: it can't tell a silent member from one without news."""
        if server != self._answering and self._poll_limit is not None and not self._poll_limit.expired():
            self._poll_limit.reschedule(0)
        self._answering = server

    async def done(self, method: str, path: str, body: Any = None, **options: Any) -> Answer:
        """As `ask`, but also raises Refused."""
        answer = await self.ask(method, path, body, **options)
        if answer.status >= 300:
            raise Refused(answer.status, answer.text.strip()[:_TEXT], answer.reason)
        return answer

    # The node agent's ports.

    async def poll(self, index: int) -> Work:
        await self.known.wait()
        parameters = {"index": str(index), "wait": f"{POLL_SECONDS:g}s"} if index else {}
        try:
            async with asyncio.timeout(None) as self._poll_limit:
                answer = await self.ask(
                    "GET", self._own("work"), parameters=parameters, seconds=POLL_SECONDS * 1.2 + ANSWER_SECONDS
                )
        except TimeoutError:
            raise RegistryUnavailable(f"its member has failed; {self._answering} answers now") from None
        finally:
            self._poll_limit = None
        self._must_be_known(answer)
        try:
            work = msgspec.json.decode(answer.text, type=Work)
        except msgspec.DecodeError as error:
            raise RegistryUnavailable(f"its work can't be read: {error}") from None
        if work.restored_index != self._restored_index:
            self._restored_index = work.restored_index
            self.restored.set()
        return work

    async def attachments(self, report: HostReport) -> None:
        self._must_be_known(await self.ask("PUT", self._own("attachments"), report))

    async def outcome(self, operation_id: str, outcome: Outcome) -> bool:
        answer = await self.ask("PUT", f"/v1/operation/{segment(operation_id)}/outcome", outcome)
        if answer.status in (400, 413) and outcome.result:
            # Repeating it can't help. With this code the registry knows that the call may have had its effect.
            message = f"the registry refuses the driver's answer: {answer.text.strip()[:_TEXT]}"
            code = "RESOURCE_EXHAUSTED" if "entries" in outcome.result else "INTERNAL"  # a list has no effect
            return await self.outcome(operation_id, Outcome(attempt=outcome.attempt, code=code, message=message))
        if answer.status == 409:
            log.info("outcome_superseded", operation=operation_id, reason=answer.text.strip()[:_TEXT])
            return False
        self._must_be_known(answer)
        return True

    async def renew(self, operation_id: str, attempt: int) -> float | None:
        answer = await self.ask("PUT", f"/v1/operation/{segment(operation_id)}/lease", {"Attempt": attempt})
        if answer.status == 409:
            return None
        self._must_be_known(answer)
        return float(answer.json["LeaseNs"]) / 1e9

    async def expansion(self, result: Expansion) -> None:
        answer = await self.ask("PUT", self._own("expansion"), result)
        if answer.status != 409:  # which says that it isn't asked for any more
            self._must_be_known(answer)

    async def usage(self, measures: list[Measure]) -> None:
        answer = await self.ask("PUT", self._own("usage"), {"Volumes": measures})
        if answer.status == 200 and answer.json["ConditionsDiffer"]:
            answer = await self.ask("PUT", self._own("conditions"), {"Volumes": measures})
        if answer.status != 200:  # from an older server, for example: it doesn't say that this node is unknown
            raise RegistryUnavailable(answer.text.strip()[:_TEXT])

    async def host_volume(self, id: str, **outcome: Any) -> None:
        """Report the result for a host volume. Raises Refused and RegistryUnavailable."""
        await self.done("PUT", self._own("host-volume"), {"ID": id, **outcome})

    def _own(self, what: str) -> str:
        return f"/v1/node/{segment(self.identity.id)}/{what}"

    def _must_be_known(self, answer: Answer) -> None:
        if answer.status in (403, 404):
            self.known.clear()
            self.unknown.set()
            raise NotKnown(answer.text.strip()[:_TEXT])
        if answer.status >= 300:
            raise RegistryUnavailable(answer.text.strip()[:_TEXT] or f"status {answer.status}")

    # Registration and heartbeats of this node.

    async def register(self, node: Mapping[str, Any]) -> float:
        """Report this node. Returns the seconds within which to send a heartbeat. Raises Refused and
        RegistryUnavailable."""
        path = f"/v1/node/{segment(self.identity.id)}"
        answer = await self.ask("PUT", path, dict(node))
        if answer.status == 403 and (token := self._token()):
            answer = await self.ask("PUT", path, dict(node), token=token)
        if answer.status >= 300:
            raise Refused(answer.status, answer.text.strip()[:_TEXT], answer.reason)
        self.unknown.clear()
        self.known.set()
        return _seconds(answer)

    async def heartbeat(self, seconds: float = HEARTBEAT_SECONDS) -> float:
        """As `register`. `seconds`: the time limit for each member. Raises NotKnown, too."""
        answer = await self.ask("PUT", self._own("heartbeat"), seconds=seconds)
        self._must_be_known(answer)
        return _seconds(answer)

    def _token(self) -> str:
        """Read the token's file each time: it may be replaced, and removed once the node is registered."""
        if self._token_file is None:
            return ""
        try:
            return parse_token(read_text(self._token_file), self._token_file)
        except Unreadable as error:
            log.warning("token_file_unreadable", file=str(self._token_file), reason=str(error))
            return ""


def _seconds(answer: Answer) -> float:
    return float(answer.json.get("HeartbeatTTL", 0)) / 1e9
