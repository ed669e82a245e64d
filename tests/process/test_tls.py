"""Real nodes over TLS: accepted certificates, and replacing all certificates and their authority during writes."""

import asyncio
import shutil
import signal
import socket
import ssl
from functools import partial
from pathlib import Path

import aiohttp
import pytest
import structlog

from cluster.disk import RealDisk
from cluster.net.transport import Identity, Transport
from cluster.network import TcpNetwork
from cluster.storage.identity import held
from tests import chance
from tests.process.agents import Agent, add_plugin, formed, free_ports, get, leader, until, volume
from tests.process.certificates import NOW, authority, context, issue, secured
from volstore.registry.core.store.levels import LEVEL, META
from volstore.registry.server.config.tls import TlsFiles, load_tls
from volstore.tls.certificates import Role
from volstore.tls.revocation import Revocations, revoke


async def reload(nodes: list[Agent], event: str = "reloaded") -> None:
    for node in nodes:
        told = partial(_count, node, event, node.output().count(event) + 1)
        node.send(signal.SIGHUP)
        await until(told, what=event)


def _count(node: Agent, event: str, wanted: int) -> bool:
    return node.output().count(event) >= wanted


class Writer:
    """Registers volumes through one node, on one connection that it keeps; every refusal is a failure."""

    def __init__(self, node: Agent, trust: ssl.SSLContext) -> None:
        self.node, self.trust = node, trust
        self.written = 0
        self.stopping = False
        self.connections = 0

    async def run(self) -> None:
        async def connected(*_: object) -> None:
            self.connections += 1

        trace = aiohttp.TraceConfig()
        trace.on_connection_create_end.append(connected)
        connector = aiohttp.TCPConnector(ssl=self.trust, limit=1)
        async with aiohttp.ClientSession(connector=connector, trace_configs=[trace]) as session:
            while not self.stopping:
                volume_id = f"{self.node.name}-{self.written}"
                body = {"Volumes": [volume(volume_id)]}
                async with session.put(f"{self.node.url}/v1/volume/csi/{volume_id}", json=body) as response:
                    assert response.status == 200, await response.text()
                    await response.read()
                self.written += 1


def knock(address: str, own: ssl.SSLContext) -> bytes:
    """The answer of a raft port to a client with this certificate: none, or a reset connection."""
    host, port = address.split(":")
    own.check_hostname = False
    try:
        with (
            socket.create_connection((host, int(port)), 10) as plain,
            own.wrap_socket(plain) as stream,
        ):
            return stream.recv(100)
    except OSError:
        return b""


async def test_all_certificates_and_their_authority_are_replaced_while_writes_go_on(tmp_path: Path) -> None:
    old, new = authority(tmp_path / "old"), authority(tmp_path / "new")
    both = tmp_path / "both.pem"
    both.write_bytes(old.read_bytes() + new.read_bytes())
    with secured(tmp_path, 3, old) as nodes:
        for node in nodes:
            node.flags = [*node.flags, "--raft-multiplier", "5"]  # With 1, a busy disk's sync of 0.3 s is an error.
            node.start()
        trust = context(old)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trust)) as session:
            await formed(session, nodes)
            await add_plugin(session, nodes[0].url)
        writers = [Writer(node, trust) for node in nodes]
        tasks = [asyncio.create_task(writer.run()) for writer in writers]

        async def more() -> None:
            before = [writer.written for writer in writers]
            await until(
                lambda: (
                    any(t.done() for t in tasks)
                    or all(w.written > b + 20 for w, b in zip(writers, before, strict=True))
                ),
                what="writes through every node",
            )

        await more()
        for node in nodes:
            shutil.copy(both, tmp_path / f"tls-{node.name}" / "ca.pem")
        await reload(nodes)
        await more()
        for node in nodes:
            issue(new, Role.SERVER, node.name, tmp_path / f"tls-{node.name}")
        await reload(nodes)
        await more()
        for node in nodes:
            shutil.copy(new, tmp_path / f"tls-{node.name}" / "ca.pem")
        await reload(nodes)
        await more()
        for writer in writers:
            writer.stopping = True
        await asyncio.gather(*tasks)
        assert [writer.connections for writer in writers] == [1, 1, 1]

        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(old))) as session:
            with pytest.raises(aiohttp.ClientConnectorCertificateError):
                await get(session, f"{nodes[0].url}/v1/regions")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(new))) as session:
            for node in nodes:  # one by one, each joins the others under the new authority alone
                assert node.stop() == 0
                node.start()
                await formed(session, nodes)
                await until_served(session, node)
            for node in nodes:
                status, volumes = await get(session, f"{node.url}/v1/volumes?type=csi")
                assert (status, len(volumes)) == (200, sum(writer.written for writer in writers))
        for node in nodes:
            assert '"level": "error"' not in node.output()
            assert "[error" not in node.output()


async def until_served(session: aiohttp.ClientSession, node: Agent) -> None:
    async def served() -> bool:
        try:
            return (await get(session, f"{node.url}/v1/volumes?type=csi"))[0] == 200
        except aiohttp.ClientError:
            return False

    await until(served, what=f"a read through {node.name}")


async def test_members_ask_each_other_over_https_and_a_new_one_joins_so(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    with secured(tmp_path, 4, ca) as (*nodes, new):
        for node in nodes:
            node.servers = [server for server in node.servers if not server.startswith(f"{new.name}=")]
            node.flags.append("--tls-verify-https-client")
            node.start()
        mine = tmp_path / "mine"
        issue(ca, Role.CLI, "me", mine)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca, mine))) as session:
            leads = await formed(session, nodes)
            follower = next(node for node in nodes if node is not leads)
            new.servers = []
            new.flags += ["--join", follower.url, "--tls-verify-https-client"]
            new.start()

            async def healthy() -> bool:
                try:
                    answers = [await get(session, f"{node.url}/v1/operator/health") for node in (*nodes, new)]
                except aiohttp.ClientError:
                    return False
                return all(status == 200 and len(found["Nodes"]) == 4 and found["Healthy"] for status, found in answers)

            await until(healthy, what="four members that hear each other")
            url = f"{follower.url}/v1/operator/raft/transfer-leadership?address={follower.raft}"
            async with session.put(url) as response:  # which is sent on to the leader
                assert response.status == 200, await response.text()
            assert await formed(session, nodes) is follower


async def test_a_peer_that_is_no_server_gets_no_further_than_the_handshake(tmp_path: Path) -> None:
    ca, other = authority(tmp_path / "ca"), authority(tmp_path / "other")
    for role in (Role.CLIENT, Role.CLI):
        issue(ca, role, "s2", tmp_path / role.value)
    issue(other, Role.SERVER, "s2", tmp_path / "foreign")
    issue(ca, Role.SERVER, "s2", tmp_path / "member")
    with secured(tmp_path, 1, ca) as (node,):
        node.flags.append("--tls-verify-https-client")
        node.start()
        mine = context(ca, tmp_path / "client")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=mine)) as session:
            await leader(session, [node])
            for name in ("client", "cli", "foreign"):
                assert await asyncio.to_thread(knock, node.raft, context(ca, tmp_path / name)) == b""
            assert await asyncio.to_thread(knock, node.raft, context(ca)) == b""
            await until(lambda: "it lacks the name server.global.volstore" in node.output())
            # A member is at least invited to say who it is.
            assert b"replicated-log" in await asyncio.to_thread(knock, node.raft, context(ca, tmp_path / "member"))
            assert (await get(session, f"{node.url}/v1/regions")) == (200, ["global"])
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca))) as session:
            with pytest.raises(aiohttp.ClientError):
                await get(session, f"{node.url}/v1/regions")


async def test_a_revoked_certificate_opens_no_port_and_its_connections_end(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    for role, name in ((Role.CLIENT, "good"), (Role.CLIENT, "stolen"), (Role.SERVER, "s2")):
        issue(ca, role, name, tmp_path / name)
    crl = tmp_path / "crl.pem"
    take_back = partial(revoke, crl, ca=ca, ca_key=ca.with_name("ca-key.pem"), now=NOW)
    take_back(["77"])
    with secured(tmp_path, 1, ca) as (node,):
        node.flags += ["--tls-verify-https-client", "--tls-crl-file", str(crl)]
        node.start()
        good, stolen = (
            aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca, tmp_path / name), limit=1))
            for name in ("good", "stolen")
        )
        async with good, stolen:
            await leader(good, [node])
            stream = await stolen.get(f"{node.url}/v1/event/stream")
            assert stream.status == 200
            assert b"replicated-log" in await asyncio.to_thread(knock, node.raft, context(ca, tmp_path / "s2"))

            take_back(str(tmp_path / name / "cert.pem") for name in ("stolen", "s2"))
            await reload([node])
            await add_plugin(good, node.url)  # an event, which it would be sent
            await stream.read()  # to its end
            with pytest.raises(aiohttp.ClientError):
                await get(stolen, f"{node.url}/v1/regions")
            assert await asyncio.to_thread(knock, node.raft, context(ca, tmp_path / "s2")) == b""
            assert (await get(good, f"{node.url}/v1/regions")) == (200, ["global"])
            _, health = await get(good, f"{node.url}/v1/operator/health")
            assert [problem for problem in health["Problems"] if "the disk of" not in problem] == [
                "s1 refused revoked certificates in the last hour, those of s2, stolen: find out who uses them"
            ]


async def test_a_setting_that_puts_a_node_at_risk_is_told_at_each_start(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    with secured(tmp_path, 1, ca) as (node,):
        own = tmp_path / "tls-s1"
        issue(ca, Role.SERVER, "s1", own, days=10)
        node.flags += ["--http-addr", node.http.replace("127.0.0.1", "0.0.0.0"), "--insecure-bind"]
        for starts in (1, 2):
            node.start()
            async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca))) as session:
                await leader(session, [node])
            assert node.stop() == 0  # first: a thread writes its log
            assert node.output().count("certificate_expires_soon") == starts
            # Over TLS, but open to everybody: access control is off.
            assert node.output().count("listening_unprotected") == starts


async def test_files_that_cannot_be_used_stop_a_start_and_leave_a_running_node_as_it_was(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    with secured(tmp_path, 1, ca) as (node,):
        certificate = tmp_path / "tls-s1" / "cert.pem"
        good = certificate.read_bytes()
        certificate.write_text("nonsense")
        node.start()
        assert node.process is not None
        assert await asyncio.to_thread(node.process.wait, 30) == 2
        assert "cert.pem holds no certificate in PEM" in node.output()
        certificate.write_bytes(good)
        node.start()
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca))) as session:
            await leader(session, [node])
            certificate.write_text("nonsense")
            await reload([node], "reload_refused")
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca))) as session:
            assert (await get(session, f"{node.url}/v1/regions")) == (200, ["global"])


class Stranger:
    """Bears a server's certificate of the cluster's authority, and says that it knows a later configuration."""

    def __init__(self, name: str, own: Path, cluster: str) -> None:
        tls = load_tls(
            TlsFiles(own / "ca.pem", own / "cert.pem", own / "key.pem"),
            Revocations(),
            name=name,
            region="global",
            verify_https_client=False,
            now=NOW,
        )
        address = f"127.0.0.1:{free_ports(1)[0]}"
        meta = {"configuration": "999999", "raft": address, META: str(LEVEL)}
        self.refused: list[str] = []
        self.transport = Transport(
            network=TcpNetwork(structlog.get_logger("tests"), tls.raft),
            random=chance.generator(),
            me=Identity(name, b"a stranger's own", cluster, meta),
            bind=address,
            log=structlog.get_logger("tests"),
            admission=lambda: lambda *_: None,
            on_message=lambda _peer, _frame: None,
            on_peer=lambda _peer, _connected: None,
            on_failure=lambda _error: None,
            on_refused=lambda _peer, reason, _who: self.refused.append(reason),
        )

    async def refused_by(self, nodes: list[Agent]) -> None:
        before = len(self.refused)
        self.transport.set_peers({node.name: node.raft for node in nodes})
        await until(lambda: len(self.refused) >= before + 2 * len(nodes), what=f"{self.refused}")
        assert not self.transport.connected()


async def test_a_server_certificate_of_no_member_is_heard_neither_beside_a_leader_nor_by_a_node_alone(
    tmp_path: Path,
) -> None:
    ca = authority(tmp_path / "ca")
    own = tmp_path / "tls-s9"
    issue(ca, Role.SERVER, "s9", own)
    shutil.copy(ca, own / "ca.pem")
    with secured(tmp_path, 3, ca) as nodes:
        for node in nodes:
            node.start()
        trust = context(ca)
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=trust)) as session:
            await formed(session, nodes)
            known = held(RealDisk(tmp_path / nodes[0].name))
            assert known is not None
            stranger = Stranger("s9", own, known.cluster_id)
            await stranger.transport.start()
            try:
                await stranger.refused_by(nodes)
                for node in nodes[1:]:
                    node.kill()
                await until(lambda: any("vouched" in reason for reason in stranger.refused))
                await stranger.refused_by(nodes[:1])
                for node in nodes[1:]:
                    node.start()
                await formed(session, nodes)
                await stranger.refused_by(nodes)
            finally:
                await stranger.transport.stop()
            assert all(node.process is not None and node.process.poll() is None for node in nodes)
