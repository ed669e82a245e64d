"""Helpers that the tests of whole node agents share."""

from __future__ import annotations

import json
from typing import Any

from tests.replay import REFERENCE

EXCHANGES = [json.loads(line) for line in (REFERENCE / "csi-exchanges.jsonl").read_text().splitlines()]


class Family:
    """Drivers of one name as `take_fingerprint` asks them."""

    def __init__(self, name: str) -> None:
        self._said = {one["call"]: one for one in reversed(EXCHANGES) if one["driver"].startswith(name)}

    async def call(self, name: str, request: dict[str, Any], *, timeout_seconds: float) -> dict[str, Any]:
        response: dict[str, Any] = self._said[name]["response"]
        return response
