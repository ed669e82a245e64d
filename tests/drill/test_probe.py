"""The probe fails a drill whose client or proxy stays with a silent server, even if the scenario's fault is short."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.process.agents import free_ports
from volstore.client import Client
from volstore.drill.checks.application import PROXY_MORE
from volstore.drill.progress import Progress
from volstore.drill.report.verdict import verdict
from volstore.drill.run import rehearse
from volstore.drill.scenario import LoadSettings, Objective, Scenario, Step
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import FaultKind, Proxy

pytestmark = pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine
SHIPPED = Path(__file__).parents[2] / "deploy/proxy/haproxy.cfg"
CLIENT, PROXY = "Outage of the application at most", "Outage of the application through the proxy"


async def drilled(target, objective, lasts):
    goal = Objective(None, None, None, "a test", application_outage=objective)
    load = LoadSettings(clients=1, volumes=5, pause=0.05)
    scenario = Scenario("own", "a test", goal, (Step(FaultKind.PAUSE, "s2", lasts),), load=load)
    return await rehearse(scenario, target, 1, Progress(None, ""))


def passed(result, name):
    (check,) = (check for check in result.checks if check.name.startswith(name))
    return check.passed


class BehindHaproxy(LocalTarget):
    """Three servers behind HAProxy with the shipped file, in which a comment begins at each text of `without`."""

    proxy = None

    def __init__(self, folder, without=()):
        if not shutil.which("haproxy"):
            pytest.skip("there is no haproxy")
        super().__init__(3, folder, own_network=False)
        self._without = without

    async def start(self):
        await super().start()
        self._start_proxy(self._servers["s1"].settings, *free_ports(1))

    def _start_proxy(self, tls, port):
        pem, file, text = self._logs / "proxy.pem", self._logs / "haproxy.cfg", SHIPPED.read_text()
        pem.write_text(Path(tls["tls_cert_file"]).read_text() + Path(tls["tls_key_file"]).read_text())
        changes = {f"10.0.0.{n}:4646": server.url.removeprefix("https://") for n, server in enumerate(self.nodes, 1)}
        changes |= {"/etc/volstore/tls/ca.pem": tls["tls_ca_file"], "/etc/haproxy/volstore.pem": str(pem)}
        changes |= dict.fromkeys(self._without, "#")
        for old, new in (changes | {"bind :8646": f"bind 127.0.0.1:{port}"}).items():
            assert old in text
            text = text.replace(old, new)
        file.write_text(text)
        # With -D, the command returns once the proxy listens.
        subprocess.run(["haproxy", "-D", "-p", self._logs / "pid", "-f", file], stdout=subprocess.DEVNULL, check=True)
        self._started(int((self._logs / "pid").read_text()))  # The target's `stop` kills that process.
        self.proxy = Proxy(f"https://127.0.0.1:{port}", self.access.tls)


async def test_a_client_that_knows_no_other_server_fails_the_drill(tmp_path, monkeypatch):
    def stubborn(connection, transport):
        return Client(replace(connection, address=connection.address.split(",")[0]), patience=0, transport=transport)

    monkeypatch.setattr("volstore.drill.probe.Client", stubborn)
    monkeypatch.setattr("volstore.drill.checks.application.WATCH_MORE", 0.0)
    result = await drilled(LocalTarget(3, tmp_path, own_network=False), 2.0, 0.1)
    assert not passed(result, CLIENT)
    assert {wait.call for wait in result.waits if wait.seconds > 2} == {"write", "read", "watch"}
    assert "might have been much longer" in verdict(result)[1]


async def test_the_shipped_client_and_the_shipped_proxy_go_on_while_a_server_is_silent(tmp_path):
    result = await drilled(BehindHaproxy(tmp_path), 30.0, 1.0)
    assert [check for check in result.checks if not check.passed] == []
    assert passed(result, PROXY)
    assert "too long" not in verdict(result)[1]
    assert result.facts.behind_proxy
    assert [(server.name, bool(server.version)) for server in result.facts.servers] == [
        (f"s{n}", True) for n in (1, 2, 3)
    ]


@pytest.mark.parametrize("without", [("server s1 ", "server s3 "), ("on-marked-down shutdown-sessions",)])
async def test_a_proxy_that_leaves_requests_at_a_silent_server_fails_the_drill(tmp_path, without):
    """The limit is longer than the shipped file needs, so only the broken file can explain the failure."""
    result = await drilled(BehindHaproxy(tmp_path, without), 0.1, 1.0)
    assert not passed(result, PROXY)
    assert max(wait.seconds for wait in result.waits if wait.way == "proxy") > PROXY_MORE
    assert result.facts.behind_proxy == ["s2"] or len(without) == 1
