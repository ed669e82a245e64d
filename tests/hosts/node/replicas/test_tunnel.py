"""The node agent's part for the tunnel, beside a stand-in for WireGuard. tests/machines/ has the real kernel."""

import asyncio
import contextlib
import hashlib
import socket
import stat
from functools import partial
from types import SimpleNamespace

import pytest

from tests.hosts.node.replicas import scripted
from tests.registry.core.replicas.cluster import tunnel_of
from tests.waiting import eventually
from volstore.hosts.node import doctor
from volstore.hosts.node.replicas import tunnel as part
from volstore.hosts.node.replicas import tunnel_proof
from volstore.hosts.node.replicas.copies import unlisted_partners
from volstore.linux import wireguard
from volstore.protocol import tunnel
from volstore.protocol.replicas import PORTS, RetiredCopy
from volstore.protocol.tunnel import BLOCKED, ENDPOINT, FAULT, KEY, WORKS, Peer, Peers, proof_attribute
from volstore.protocol.work import Work
from volstore.setup.tunnel import show_tunnel

TO_B = proof_attribute("b")


def peer(name, **fields):
    usual = {"endpoint": "127.0.0.2", "is_up": True, "key": tunnel_of(name)[KEY]}
    return Peer(node_id=name, name=name, **usual | fields)


class Host:
    """`failure` is what each proof raises, and `broken` is what the interface raises."""

    def __init__(self, folder):
        self.folder, self.declared, self.addresses = folder, "127.0.0.1", {"127.0.0.1"}
        self.mtu = self.failure = self.broken = None
        self.routes, self.moved, self.silent, self.proofs = [], set(), set(), 0
        self.copies = SimpleNamespace(node_id="a", notes=SimpleNamespace(all={}), pairs=SimpleNamespace(pairs={}))

    def is_up(self, mtu):
        return mtu == self.mtu

    async def configure(self, private_key, mtu, routes, *, moved, silent):
        if self.broken:
            raise self.broken
        self.mtu, self.routes, self.moved, self.silent = mtu, routes, self.moved | moved, self.silent | silent
        return hashlib.sha256(private_key.encode()).hexdigest()

    async def prove(self, node_id, peer_id):
        self.proofs += 1
        if self.failure:
            raise self.failure

    def has_peers(self, names):
        return [route.addresses for route in self.routes] == list(map(tunnel.addresses_of, names))

    @contextlib.asynccontextmanager
    async def agent(self, node_id="a"):
        kept = partial(unlisted_partners, self.copies)
        self.part = part.Tunnel(node_id, self.folder, lambda: self.declared, lambda: "10.0.1.2", kept, lambda: None)
        running = asyncio.create_task(self.part.run())
        try:
            yield self.part
        finally:
            running.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await running

    async def hears(self, *peers, is_complete=True, **more):
        await self.part.take_work(Work(index=1, tunnel=Peers(peers=list(peers), is_complete=is_complete), **more), 0)

    async def says(self, name, value):
        await eventually(lambda: self.part.attributes().get(name) == value)


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Host(tmp_path)
    monkeypatch.setattr(wireguard, "Interface", lambda *arguments: host)
    monkeypatch.setattr(wireguard, "mtu_towards", lambda endpoints: 1420)
    monkeypatch.setattr(part.routes, "has_address", host.addresses.__contains__)
    monkeypatch.setattr(tunnel_proof, "Listener", lambda node_id: SimpleNamespace(close=lambda: None))
    monkeypatch.setattr(tunnel_proof, "prove", host.prove)
    monkeypatch.setattr(part, "PROOF_SECONDS", dict.fromkeys(part.PROOF_SECONDS, 0.001))
    for name in ("LOOK_SECONDS", "RETRY_SECONDS", "BLOCKED_SECONDS"):
        monkeypatch.setattr(part, name, 0.005)
    return host


async def test_a_host_without_replicated_storage_gets_no_tunnel(host):
    host.declared = ""
    async with host.agent() as agent:
        await asyncio.sleep(0)
        assert (host.mtu, agent.attributes(), agent.status(), list(host.folder.iterdir())) == (None, {}, None, [])


async def test_a_boot_needs_neither_servers_nor_plugin_and_sends_nothing(host):
    async with host.agent() as agent:
        await host.hears(peer("b"))
        await host.says(TO_B, WORKS)
        await eventually((host.folder / "tunnel.json").exists)
        key = agent.attributes()[KEY]
    private = host.folder / "tunnel-key"
    assert (stat.S_IMODE(private.stat().st_mode), tunnel.is_key(private.read_text().strip())) == (0o600, True)
    host.mtu, host.routes, host.declared, host.proofs = None, [], "", 0
    async with host.agent() as agent:
        assert agent.attributes() == {KEY: key, ENDPOINT: "127.0.0.1"}
        await eventually(lambda: host.has_peers("b"))
        assert (host.proofs, host.moved) == (0, set())


@pytest.mark.parametrize("cause", ["another node", "lost key", "torn key"])
async def test_a_new_key_is_drawn_if_the_old_one_is_of_no_use(host, cause):
    async with host.agent() as agent:
        await eventually((host.folder / "tunnel.json").exists)
        old = agent.attributes()[KEY]
    if cause == "lost key":
        (host.folder / "tunnel-key").unlink()
    elif cause == "torn key":
        (host.folder / "tunnel-key").write_bytes(bytes(45))
    async with host.agent("c" if cause == "another node" else "a") as agent:
        await eventually(lambda: agent.attributes().get(KEY, old) != old)


async def test_a_newer_file_is_refused_and_a_damaged_file_is_written_anew(host):
    (file := host.folder / "tunnel.json").write_text('{"version": 2}')
    with pytest.raises(OSError, match="a newer release"):
        part.Tunnel("a", host.folder, str, str, print, print)
    file.write_bytes(bytes(9))
    async with host.agent():
        await eventually(lambda: b"127.0.0.1" in file.read_bytes())


async def test_only_a_complete_list_drops_a_peer_and_a_new_endpoint_ends_the_session(host):
    async with host.agent():
        await host.hears(peer("b"), peer("c"))
        await host.says(TO_B, WORKS)
        await host.hears(peer("c", endpoint="127.0.0.3"), is_complete=False)
        await eventually(lambda: host.moved == {peer("c").key})
        assert host.has_peers("bc")
        await host.hears(peer("c", endpoint="127.0.0.3"))
        await eventually(lambda: host.has_peers("c"))
        await host.says(TO_B, None)


@pytest.mark.parametrize("end", ["listed", "retired", "stopped"])
async def test_servers_that_do_not_know_a_running_copy_do_not_cut_its_link(host, end):
    listed = scripted.replica(scripted.orders())
    own, _ = listed.orders.pair.sides("a")
    host.copies.pairs.pairs[scripted.KEY] = listed.orders.pair
    host.copies.notes.all[scripted.KEY.external_id] = SimpleNamespace(copy_id=own.id)
    async with host.agent():
        await host.hears(peer("b"), peer("c"), replicas=[listed])
        await eventually(lambda: host.has_peers("bc"))
        await host.hears()
        await eventually(lambda: host.has_peers("b"))
        if end == "stopped":
            host.copies.notes.all.clear()
        retired = RetiredCopy(copy_id=own.id, plugin_id="p", external_id="db")
        await host.hears(replicas=[listed] * (end == "listed"), retired_copies=[retired] * (end == "retired"))
        await eventually(lambda: host.has_peers(""))


@pytest.mark.parametrize(
    ("failure", "is_silent", "mtu"),
    [
        (TimeoutError(), True, 1420),
        (ConnectionRefusedError(), False, 1420),
        (tunnel_proof.OnlySmallPackets(), False, 1280),
    ],
)
async def test_failed_proofs_block_a_peer_until_one_succeeds_or_the_peer_is_down(host, failure, is_silent, mtu):
    async with host.agent():
        await host.hears(peer("b"))
        for host.failure, proof in ((None, WORKS), (failure, BLOCKED), (None, WORKS), (failure, BLOCKED)):
            await host.says(TO_B, proof)
        await host.hears(peer("b", is_up=False))
        await host.says(TO_B, None)
        assert (bool(host.silent), host.mtu, host.has_peers("b")) == (is_silent, mtu, True)
    async with host.agent():
        host.routes = []
        await eventually(lambda: host.routes)
        assert host.mtu == mtu


async def test_a_lost_interface_is_made_again_and_a_fault_takes_the_proofs_away(host):
    async with host.agent():
        await host.hears(peer("b"))
        await host.says(TO_B, WORKS)
        host.mtu, host.broken = None, OSError("no module")
        await host.says(FAULT, "the tunnel can't start: no module")
        await host.says(TO_B, None)
        host.broken = None
        await host.says(FAULT, None)
        await host.says(TO_B, WORKS)


async def test_the_tunnel_works_on_a_full_disk(host, monkeypatch):
    def fail(path, content):
        raise OSError(28, "No space left on device")

    async with host.agent():
        await eventually((host.folder / "tunnel.json").exists)
        monkeypatch.setattr("volstore.hosts.node.replicas.tunnel_store.replace_private", fail)
        await host.hears(peer("b"))
        await host.says(TO_B, WORKS)


async def test_the_endpoint_follows_the_host_and_returns_to_the_chosen_address(host):
    async with host.agent():
        for addresses in (["127.0.0.1"], ["10.0.1.2"], ["127.0.0.1", "10.0.1.2"]):
            host.addresses.clear()
            host.addresses.update(addresses)
            await host.says(ENDPOINT, addresses[0])


def test_a_firewall_that_opens_only_the_tunnels_port_for_tcp_too_passes_no_proof():
    assert tunnel_proof.PORT in set(PORTS[:100]) - {tunnel.PORT}


async def test_a_proof_needs_a_listener_that_sends_its_large_answer(monkeypatch):
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as cut_short:
        cut_short.setblocking(False)
        port, loop = cut_short.getsockname()[1], asyncio.get_running_loop()
        monkeypatch.setattr(tunnel_proof, "_end_of", lambda node_id, given: ("::1", given and port, 0, 0))
        proving = asyncio.create_task(tunnel_proof.prove("a", "b"))
        with (await loop.sock_accept(cut_short))[0] as connection:
            monkeypatch.setattr(tunnel_proof, "SECONDS", 0.01)
            connection.send(b"1")
            with pytest.raises(tunnel_proof.OnlySmallPackets):
                await proving
    monkeypatch.setattr(tunnel_proof, "SECONDS", 30)
    with pytest.raises(ConnectionRefusedError):
        await tunnel_proof.prove("a", "b")
    with contextlib.closing(tunnel_proof.Listener("b")):
        await tunnel_proof.prove("a", "b")


@pytest.mark.parametrize(
    ("own", "its", "said"),
    [
        (WORKS, WORKS, ""),
        (BLOCKED, WORKS, "on b (127.0.0.2), let the firewall"),
        (WORKS, BLOCKED, "on this host, let the firewall"),
        (BLOCKED, BLOCKED, "on b (127.0.0.2) and this host, let the firewall"),
    ],
)
def test_setup_and_doctor_name_the_host_whose_firewall_needs_the_rules(host, capsys, own, its, said):
    told = {"NodeID": "b", "Name": "b", "Key": "", "Endpoint": "127.0.0.2", "IsUp": True, "ItsProof": its}
    status = {"Fault": "", "Peers": [told | {"IsProven": not said}], "Proofs": {"b": own}}
    host.failure = TimeoutError() if own == BLOCKED else None
    (finding,) = doctor.tunnel("a", status)
    assert (finding.state, said in finding.remedy) == (doctor.PROBLEM if said else doctor.OK, True)
    show_tunnel(lambda: status)
    out, err = capsys.readouterr()
    assert (said in err, "tunnel to b works" in out) == (True, not said)


def test_setup_says_how_to_try_the_tunnel_if_the_servers_have_named_no_hosts(capsys, monkeypatch):
    monkeypatch.setattr("volstore.setup.tunnel._SECONDS", 0)
    show_tunnel(lambda: {"Fault": "", "Peers": None, "Proofs": {}})
    assert "try the tunnel later with `volstore node doctor`" in capsys.readouterr().err
