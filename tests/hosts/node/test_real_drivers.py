"""Recorded calls and answers of real drivers, replayed over a socket: calls, codes and texts arrive unchanged."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from grpclib.server import Server

from tests.hosts.node.helpers import EXCHANGES, Family
from volstore.hosts.csi import messages
from volstore.hosts.csi.calls import CODEC, CallFailed, Driver, secrets_in, shown
from volstore.hosts.csi.serving import Answer, Refusal, Served, listen
from volstore.hosts.node.plugins.plugins import take_fingerprint
from volstore.hosts.node.reconcile.operations import _request
from volstore.protocol.work import Operation


class Recorded:
    """Answers as a driver did; `next` is the exchange that comes now."""

    next: dict[str, Any]

    def answers(self) -> dict[str, Answer]:
        return dict.fromkeys(messages.CALLS, self._answer)

    async def _answer(self, request: dict[str, Any]) -> dict[str, Any]:
        assert request == self.next["request"]
        if self.next["code"] != "OK":
            raise Refusal(self.next["code"], self.next.get("message", ""))
        response: dict[str, Any] = self.next["response"]
        return response


async def ask(driver: Driver, exchange: dict[str, Any]) -> tuple[str, str, dict[str, Any] | None]:
    """Code, text and answer."""
    try:
        return "OK", "", await driver.call(exchange["call"], exchange["request"], timeout_seconds=60)
    except CallFailed as failed:
        return failed.code, failed.text, None


async def play(path: Path) -> None:
    recorded, driver = Recorded(), Driver(str(path))
    server = Server([Served(recorded.answers())], codec=CODEC)
    await server.start(sock=listen(path))
    for exchange in EXCHANGES:
        recorded.next = exchange
        assert await ask(driver, exchange) == (
            exchange["code"],
            shown(exchange.get("message", "")),
            exchange.get("response"),
        )
    driver.close()
    server.close()
    await server.wait_closed()


def test_real_drivers_are_understood(tmp_path: Path) -> None:
    assert len(EXCHANGES) > 150
    asyncio.run(play(tmp_path / "csi.sock"))


@pytest.mark.parametrize(
    ("family", "attaches", "stages"),
    [
        ("hostpath", False, True),
        ("mock", True, True),
        ("democratic", False, True),
        ("nfs", False, False),
        ("smb", False, True),
    ],
)
def test_real_drivers_are_known_by_what_they_say(family: str, attaches: bool, stages: bool) -> None:
    fingerprint = asyncio.run(take_fingerprint(Family(family)))
    assert (fingerprint.controller, fingerprint.node) == (True, True)
    assert (fingerprint.attaches, fingerprint.stages) == (attaches, stages)


def test_a_service_that_is_not_advertised_is_not_called() -> None:
    family = Family("democratic")
    family._said["GetPluginCapabilities"] = {"response": {}}
    del family._said["ControllerGetCapabilities"]
    assert not asyncio.run(take_fingerprint(family)).controller


@pytest.mark.parametrize("spelled", [json.dumps, repr, quote, str.strip])
def test_a_quoted_secret_is_blanked_out(spelled: Callable[[str], str]) -> None:
    secret = 'horse "ä" \\ staple\n'
    assert "horse" not in shown(spelled(secret), secrets_in({"secrets": {"key": secret}}))


@pytest.mark.parametrize("rpcs", [frozenset(), frozenset({"PUBLISH_READONLY"})])
@pytest.mark.parametrize(("mode", "reads"), [("MULTI_NODE_READER_ONLY", True), ("MULTI_NODE_SINGLE_WRITER", False)])
def test_a_volume_for_readers_is_attached_read_only(mode: str, reads: bool, rpcs: frozenset[str]) -> None:
    args = {"readonly": False, "volume_capability": {"access_mode": {"mode": mode}}}
    attach = Operation(id="op", attempt=1, kind="attach", plugin_id="p", lease_ns=1, args=args)
    assert _request(attach, rpcs)["readonly"] == (reads and bool(rpcs))
