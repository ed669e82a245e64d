"""What `wg` is told, and when. tests/machines/test_replicas_tunnel.py has the real kernel."""

import base64
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from volstore.linux import wireguard
from volstore.linux.wireguard import QUIET_SECONDS, Route

RAW_KEY = base64.b64encode(b"\xff" * 31 + b"\xbf").decode()
ROUTES = [Route("B", "10.0.0.2", ("fe80::2",)), Route("C", "10.0.0.3", ("fe80::3",))]
SET_C = "peer C allowed-ips fe80::3 endpoint 10.0.0.3:7800"


class Wg:
    def __init__(self):
        self.now, self.received = 0.0, {"B": 500, "C": 500}
        self.interface = wireguard.Interface("lo", 1, 7800, [])
        self.interface.is_up = lambda mtu: True

    async def run(self, program, verb, name, *arguments, text=""):
        if verb == "set":
            self.arguments, self.input = " ".join(arguments), text
        answers = {
            "endpoints": "B\t10.0.0.2:7800\nC\t10.0.0.3:7800\n",
            "transfer": "".join(f"{key}\t{count}\t{int(self.now)}\n" for key, count in self.received.items()),
        }
        return answers.get(arguments[0], "")

    async def after_silence_of_c(self, seconds):
        """Return what `wg` is told about the peers."""
        self.now += seconds
        await self.interface.configure(RAW_KEY, 1420, ROUTES, moved=(), silent={"C"})
        return self.arguments.partition("7800 ")[2]


@pytest.fixture
def wg(monkeypatch):
    wg = Wg()
    monkeypatch.setattr(wireguard, "_run", wg.run)
    monkeypatch.setattr(wireguard, "why_unfit", str)
    monkeypatch.setattr(wireguard, "time", SimpleNamespace(monotonic=lambda: wg.now))
    return wg


async def test_wg_gets_the_clamped_key_on_its_input_and_nothing_about_a_healthy_peer(wg):
    await wg.after_silence_of_c(0)
    assert wg.arguments == f"private-key /dev/stdin listen-port 7800 {SET_C}"
    assert base64.b64decode(wg.input) == b"\xf8" + b"\xff" * 30 + b"\x7f"


def test_clamping_keeps_the_public_key():
    keys = RAW_KEY, wireguard.clamped(RAW_KEY)
    first, second = (X25519PrivateKey.from_private_bytes(base64.b64decode(key)).public_key() for key in keys)
    assert first == second


async def test_a_silent_peer_is_added_anew_each_time_that_it_has_sent_something_and_fallen_quiet(wg):
    for _ in range(2):
        wg.received["C"] = 500
        told = [await wg.after_silence_of_c(seconds) for seconds in (60, QUIET_SECONDS - 1, 1)]
        assert told == [SET_C, SET_C, f"peer C remove {SET_C}"]
    wg.received["C"] = 0
    assert [await wg.after_silence_of_c(60) for _ in range(3)] == [SET_C] * 3


async def test_a_peer_whose_packets_arrive_keeps_its_session_although_its_proofs_fail(wg):
    for _ in range(3):
        wg.received["C"] += 32
        assert await wg.after_silence_of_c(60) == SET_C
