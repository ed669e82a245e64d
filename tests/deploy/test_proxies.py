"""HAProxy and Caddy, with the files of deploy/proxy, let no client wait for a silent server, and break no request
without need. All proxies stand before one cluster, so each fault tries them all. volstore's own client
leaves a silent server too, with or without a proxy."""

import asyncio
import itertools
import json
import re
import shutil
import socket
import ssl
import subprocess
import time
from collections import Counter, defaultdict
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress

import aiohttp
import pytest
from aiohttp import web

from tests.deploy.application import Application
from tests.deploy.machines import ROOT, Machines, NoMachines
from tests.process.agents import PLUGIN, until, volume
from volstore.client import Connection
from volstore.drill.targets.namespaces import missing

# One process runs all these tests. Several busy clusters at once would starve one another on two cores, and HAProxy
# would then take their servers for silent.
pytestmark = pytest.mark.xdist_group("proxies")

LONGEST_WAIT = 10.0
SERVERS = {f"s{number}": f"10.0.0.{number}" for number in (1, 2, 3)}
PORTS = {"haproxy": 8646, "haproxy that prefers the leader": 8647, "caddy": 8648}
_OWN = "10.0.0.100"
_EACH = 6
"""So many clients of each kind use each proxy, so that every server has some of them."""
_FAILURES = (aiohttp.ClientError, ssl.SSLError)


def _commands(folder, edit):
    """Writes each proxy's file, with this test's ports and certificates, and yields the command that runs it."""
    ca, pem = folder / "cluster/tls/ca.pem", folder / "proxy.pem"
    pem.write_bytes(b"".join(file.read_bytes() for file in sorted(ca.parent.glob("server-proxy*.pem"), reverse=True)))
    for name, port in PORTS.items():
        file = folder / f"{port}.conf"
        text = (ROOT / "deploy/proxy" / ("Caddyfile" if name == "caddy" else "haproxy.cfg")).read_text()
        text = text.replace("/etc/volstore/tls/ca.pem", str(ca)).replace("/etc/haproxy/volstore.pem", str(pem))
        text = text.replace("volstore.example.com:8646 {", f"{_OWN}:8646 {{\ntls {pem} {pem}").replace(
            "8646", str(port)
        )
        if "leader" in name:
            text, count = re.subn(r"# (acl|use-server) ", r"\1 ", text)
            assert count == 4
        file.write_text(edit(text))
        yield (
            ["caddy", "run", "--adapter", "caddyfile", "--config", file] if name == "caddy" else ["haproxy", "-f", file]
        )


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Three servers from `volstore init`."""
    if why := missing() or next((f"there is no {name}" for name in ("haproxy", "caddy") if not shutil.which(name)), ""):
        pytest.skip(why)
    folder = tmp_path_factory.mktemp("proxies")
    with ExitStack() as stack:
        try:
            machines = stack.enter_context(Machines(folder, _OWN, list(SERVERS.values())))
        except NoMachines as error:
            pytest.skip(str(error))
        printed = machines.sh(f"volstore init cluster --dir cluster --host {' --host '.join(SERVERS.values())}")
        machines.sh(f"make deb; for host in {' '.join(SERVERS.values())}; do ssh -n root@$host apt-get; done")
        steps = [line for line in printed.splitlines() if line.startswith("  ") and "health" not in line]
        machines.sh("\n".join([*steps, f"volstore plugin register {PLUGIN}"]))
        machines.sh(f"volstore tls cert create --server --name proxy --host {_OWN} --dir cluster/tls")
        yield machines


@asynccontextmanager
async def proxies(site, edit=str):
    """Each test gets new proxies, because an earlier test's blocking queries would unbalance them."""
    with ExitStack() as stack, (site.folder / "proxies.log").open("w") as log:
        for command in _commands(site.folder, edit):
            proxy = subprocess.Popen([*site.here(), *command], env=site.environment, stdout=log, stderr=log)  # noqa: ASYNC220
            stack.enter_context(proxy)
            stack.callback(proxy.kill)
        yield


async def _only_once(request, send):
    """aiohttp would hide a broken request by repeating it."""
    try:
        return await send(request)
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise aiohttp.ClientError(repr(error)) from None


class Clients:
    """Writers, readers, blocking queries and event streams, each of which tries again after a failure."""

    def __init__(self, session):
        self.session = session
        self.failures = []
        self.waiting_since = {}
        """When each client has last got an answer, a line of its stream or an error."""
        self.longest_waits = defaultdict(float)
        self.successes = Counter()
        self.seen = {}
        """The name of the volume `watched`, as each blocking query and each stream knows it."""
        self.changes = itertools.count()

    async def ask(self, method, url, body=None):
        async with self.session.request(method, url, json=body, raise_for_status=True) as answer:
            return json.loads(await answer.text() or "null")

    async def keep(self, client):
        proxy, kind, _ = client
        self.waiting_since[client] = time.monotonic()
        while True:
            try:
                await getattr(self, kind)(client, f"https://{_OWN}:{PORTS[proxy]}/v1")
            except _FAILURES as error:
                self.failures.append((proxy, kind, repr(error)[-200:]))
                self._heard(client)
            await asyncio.sleep(0.2)

    def _heard(self, client):
        now = time.monotonic()
        self.longest_waits[client[:2]] = max(self.longest_waits[client[:2]], now - self.waiting_since[client])
        self.waiting_since[client] = now

    def _succeeded(self, client):
        self._heard(client)
        self.successes[client] += 1

    async def writer(self, client, url):
        name = f"v{PORTS[client[0]]}-{client[2]}"
        await self.ask("PUT", f"{url}/volume/csi/{name}", {"Volumes": [volume(name, Name=str(next(self.changes)))]})
        self._succeeded(client)

    async def reader(self, client, url):
        await self.ask("GET", f"{url}/volume/csi/watched")
        self._succeeded(client)

    async def query(self, client, url):
        index = 0
        while True:
            found = await self.ask("GET", f"{url}/volume/csi/watched?index={index}&wait=5m")
            index, self.seen[client] = found["ModifyIndex"], found["Name"]
            self._succeeded(client)

    async def stream(self, client, url):
        async with self.session.get(f"{url}/event/stream?topic=CSIVolume:watched", raise_for_status=True) as answer:
            async for line in answer.content:
                for event in json.loads(line).get("Events", ()):
                    self.seen[client] = event["Payload"]["Volume"]["Name"]
                self._succeeded(client)
        raise aiohttp.ClientPayloadError("the stream has ended")

    async def rename(self, server):
        """Changes the watched volume, and returns its new name."""
        name, path = f"name-{time.monotonic()}", f"{_url(server)}/volume/csi/watched"

        async def is_done():
            with suppress(*_FAILURES):
                return await self.ask("PUT", path, {"Volumes": [volume("watched", Name=name)]})

        await until(is_done, what="a write")
        return name

    async def all_go_on(self, server):
        """Returns once every client has succeeded again, and every watcher has seen a new change."""
        before, name = self.successes.copy(), await self.rename(server)

        def behind():
            return [
                client
                for client in self.waiting_since
                if self.successes[client] == before[client] or self.seen.get(client, name) != name
            ]

        with suppress(AssertionError):
            await until(lambda: not behind(), 30)
        assert behind() == []

    def forget_the_past(self):
        self.failures.clear()
        self.longest_waits.clear()
        self.waiting_since = dict.fromkeys(self.waiting_since, time.monotonic())

    async def leader(self):
        address = await self.ask("GET", f"{_url('s1')}/status/leader")
        return next(name for name, host in SERVERS.items() if address == f"{host}:4647")


def _url(server):
    return f"https://{SERVERS[server]}:4646/v1"


@asynccontextmanager
async def connected(site):
    """Clients that haven't begun, once all servers are ready and every proxy knows that."""
    trusting = ssl.create_default_context(cafile=site.folder / "cluster/tls/ca.pem")
    headers = {"X-Nomad-Token": (site.folder / "cluster/token").read_text().strip()}
    connector = aiohttp.TCPConnector(ssl=trusting, limit=0)
    async with (
        proxies(site),
        aiohttp.ClientSession(connector=connector, headers=headers, middlewares=[_only_once]) as session,
    ):
        clients = Clients(session)

        async def reaches_all(port):
            with suppress(*_FAILURES):
                found = [await clients.ask("GET", f"https://{_OWN}:{port}/v1/agent/members") for _ in range(12)]
                return {one["ServerName"] for one in found} == SERVERS.keys()

        for port in PORTS.values():
            await until(lambda port=port: reaches_all(port), what=f"the proxy at {port} uses all servers")
        await clients.rename("s1")
        yield clients


@asynccontextmanager
async def busy(site):
    async with connected(site) as clients, asyncio.TaskGroup() as group:
        tasks = []
        for kind, proxy, number in itertools.product(("stream", "query", "reader", "writer"), PORTS, range(_EACH)):
            tasks.append(group.create_task(clients.keep(client := (proxy, kind, number))))
            await until(lambda client=client: clients.successes[client], what=f"{client} has begun")
        clients.forget_the_past()
        yield clients
        for task in tasks:
            task.cancel()


@pytest.mark.parametrize("silence", [Machines.paused, Machines.unplugged], ids=["paused", "unplugged"])
def test_no_client_waits_long_for_a_silent_leader(site, silence):
    async def main():
        async with busy(site) as clients:
            leader = await clients.leader()
            with silence(site, SERVERS[leader]):
                await clients.all_go_on(min(SERVERS.keys() - {leader}))
        return clients

    clients = site.run(main())
    assert {who: seconds for who, seconds in clients.longest_waits.items() if seconds > LONGEST_WAIT} == {}
    struck = {failure[:2] for failure in clients.failures}
    assert struck >= {(proxy, "stream") for proxy in PORTS}, "the fault met no client"
    assert (site.folder / "cluster/token").read_text().strip() not in (site.folder / "proxies.log").read_text()


def test_a_planned_transfer_of_leadership_breaks_no_request(site):
    async def main():
        async with busy(site) as clients:
            for _ in SERVERS:
                heir = min(SERVERS.keys() - {await clients.leader()})
                await clients.ask("PUT", f"{_url(heir)}/operator/raft/transfer-leadership?id={heir}")
                assert await clients.leader() == heir
                await asyncio.sleep(1)  # The proxies' checks must see the change.
                await clients.all_go_on(heir)
            await asyncio.sleep(LONGEST_WAIT)  # Nor may a proxy take quiet queries and streams for a silent server's.
        return clients.failures

    assert site.run(main()) == []


class StandIn:
    """Answers for all servers, so that a test can make an election last until Caddy's checks have seen it."""

    def __init__(self):
        self.has_leader, self.checks, self.writes = False, 0, []

    async def answer(self, request):
        if request.path == "/v1/agent/health/ready":
            self.checks += 1
            return web.Response(status=200 if self.has_leader else 503)
        self.writes.append(body := await request.text())
        if not body:  # Caddy could send only a write without a body again.
            request.transport.abort()
        return web.Response()


@pytest.mark.parametrize("path", ["volume/csi/db", "volume/csi/db/create"])
def test_caddy_holds_a_write_during_an_election_and_repeats_none_that_has_reached_a_server(site, path):
    """Caddy checks all servers at the same moment, so even a short election can fail them all."""
    servers = StandIn()

    def to_the_stand_in(text):
        return re.sub(r"https://10\.0\.0\.\d:4646", f"https://{_OWN}:4646", text)

    async def main():
        trusting = ssl.create_default_context(cafile=site.folder / "cluster/tls/ca.pem")
        serving = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(proxies(site, to_the_stand_in))
            serving.load_cert_chain(site.folder / "proxy.pem")
            await (runner := web.ServerRunner(web.Server(servers.answer))).setup()
            stack.push_async_callback(runner.cleanup)
            await web.TCPSite(runner, _OWN, 4646, ssl_context=serving).start()
            session = await stack.enter_async_context(aiohttp.ClientSession(middlewares=[_only_once]))

            async def write(text):
                async with session.put(f"https://{_OWN}:{PORTS['caddy']}/v1/{path}", data=text, ssl=trusting) as answer:
                    return answer.status

            a_round = 2 * len(SERVERS)  # Each of the file's two routes has its own checks.
            await until(lambda: servers.checks >= 2 * a_round, what="Caddy's checks")
            held, seen = asyncio.create_task(write("held")), servers.checks
            await until(lambda: servers.checks >= seen + a_round, what="Caddy's next checks")
            servers.has_leader = True
            return await held, await write("")

    assert site.run(main()) == (200, 502)
    assert servers.writes == ["held", ""]


@pytest.mark.parametrize("silence", [Machines.paused, Machines.unplugged, Machines.cut_off], ids=lambda f: f.__name__)
def test_our_client_leaves_a_silent_leader_repeats_no_write_and_misses_no_event(site, silence, monkeypatch):
    shared_name, look_up = "server.global.volstore", socket.getaddrinfo

    async def main():
        async with connected(site) as clients, AsyncExitStack() as stack:
            leader = await clients.leader()
            hosts = sorted(SERVERS.values(), key=lambda host: host != SERVERS[leader])

            def all_servers(host, *rest, **named):
                meant = hosts if host == shared_name else [host]
                return [found for one in meant for found in look_up(one, *rest, **named)]

            monkeypatch.setattr(socket, "getaddrinfo", all_servers)
            # Without the right to list the members, a client has only the addresses that it is given.
            rules = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'
            await clients.ask("PUT", f"{_url(leader)}/acl/policy/app", {"Name": "app", "Rules": rules})
            made = await clients.ask("PUT", f"{_url(leader)}/acl/token", {"Type": "client", "Policies": ["app"]})
            addresses = {"list": ",".join(hosts), "name": shared_name, "proxy": f"{_OWN}:{PORTS['haproxy']}"}
            applications = [
                Application(
                    f"{silence.__name__}-{way}-{blocks}",
                    Connection(address, made["SecretID"], cacert=str(site.folder / "cluster/tls/ca.pem")),
                    blocks=blocks,
                )
                for way, address in addresses.items()
                for blocks in (False, True)
            ]
            for application in applications:
                await stack.enter_async_context(application.running())
            await asyncio.gather(*(one.goes_on() for one in applications))
            with silence(site, SERVERS[leader]):
                await asyncio.gather(*(one.goes_on() for one in applications))
            await asyncio.gather(*(one.goes_on() for one in applications))

    site.run(main())


def test_caddy_shortens_long_blocking_queries_and_lets_a_slow_request_be_quiet(site):
    async def main():
        async with connected(site) as clients:
            url = f"https://{_OWN}:{PORTS['caddy']}/v1"
            index = (await clients.ask("GET", f"{url}/volume/csi/watched"))["ModifyIndex"]
            log = asyncio.create_task(clients.ask("GET", f"{url}/agent/monitor?log_level=error"))
            quiet = asyncio.create_task(asyncio.wait([log], timeout=LONGEST_WAIT))
            listing = f'{url}/volumes?type=csi&filter=ID == "watched" and Name != "a%26b"&index={index}'
            with pytest.raises(aiohttp.ClientResponseError, match=r"^400,"):
                await clients.ask("GET", f"{listing}&wait=30")
            queries = [asyncio.create_task(clients.ask("GET", listing + wait)) for wait in ("", "&wait=1m", "&wait=1s")]
            done, _ = await asyncio.wait(queries, return_when=asyncio.FIRST_COMPLETED)
            assert done == {queries[2]}
            assert await quiet == (set(), {log})
            log.cancel()
            return [[row["ID"] for row in rows] for rows in await asyncio.gather(*queries)]

    assert site.run(main()) == [["watched"]] * 3


def test_a_browser_at_the_proxys_own_address_is_no_stranger(site):
    """The servers' certificates don't have that address, and a browser before 2023 sends no Sec-Fetch-Site."""

    async def main():
        async with connected(site) as clients:
            statuses = {}
            for name, port in PORTS.items():
                origin = f"https://{_OWN}:{port}"
                headers = {"X-Nomad-Token": "", "Origin": origin}
                async with clients.session.get(f"{origin}/v1/status/leader", headers=headers) as answer:
                    statuses[name] = answer.status
            return statuses

    assert site.run(main()) == dict.fromkeys(PORTS, 200)


def test_caddy_doesnt_log_the_secrets_of_a_request_that_fails(site):
    log = site.folder / "proxies.log"

    async def main():
        async with connected(site) as clients:
            with ExitStack() as stack:
                for address in SERVERS.values():
                    stack.enter_context(site.paused(address))
                url = f"https://{_OWN}:{PORTS['caddy']}/v1/volume/csi/unanswered"
                async with clients.session.get(url, headers={"X-Nomad-CSI-Secrets": "key=hunter2"}) as answer:
                    assert answer.status >= 500
                await until(lambda: "unanswered" in log.read_text(), what="the failure in Caddy's log")

    site.run(main())
    assert "hunter2" not in log.read_text()
