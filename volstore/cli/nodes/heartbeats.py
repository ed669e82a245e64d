"""Sends heartbeats for nodes, each within half of its TTL."""

from __future__ import annotations

import time
from collections.abc import Callable
from http import HTTPStatus

from volstore.cli.common.output import complain
from volstore.client import ClientError, HttpError, SyncClient, segment

_AGAIN = 2.0
"""Seconds until a failed heartbeat is repeated."""
_SHORTEST = 0.5


class Heartbeats:
    """`report` reports a node that the registry has forgotten, and returns its new TTL in seconds."""

    def __init__(self, client: SyncClient, report: Callable[[str], float]) -> None:
        self.paused = False
        """Whether nobody knows that the nodes are alive, so that no heartbeat may be sent."""
        self._client = client
        self._report = report
        self._due: dict[str, float] = {}

    def expect(self, id: str, ttl: float) -> None:
        """Schedule the next heartbeat of a node; `ttl` in seconds, 0 for a node without heartbeats."""
        if ttl:
            self._due[id] = time.monotonic() + max(_SHORTEST, ttl / 2)
        else:
            self.forget(id)

    def forget(self, id: str) -> None:
        self._due.pop(id, None)

    def seconds_left(self, most: float) -> float:
        """Seconds until the next heartbeat is due."""
        return max(0.0, min(most, min(self._due.values(), default=float("inf")) - time.monotonic()))

    def beat(self) -> None:
        """Send all due heartbeats. Failures are printed and repeated."""
        now = time.monotonic()
        for id in [id for id, due in self._due.items() if due <= now and not self.paused]:
            try:
                self.expect(id, self._heard(id))
            except ClientError as error:
                complain(f"Error: heartbeat of {id}: {error}")
                self.expect(id, 2 * _AGAIN)

    def _heard(self, id: str) -> float:
        try:
            answer = self._client.put(f"/v1/node/{segment(id)}/heartbeat", {})
        except HttpError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return self._report(id)
        return float(answer.get("HeartbeatTTL", 0)) / 1e9
