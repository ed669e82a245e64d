"""The console with TLS behind HAProxy, which runs the shipped file with this test's addresses and certificates."""

import re
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.hosts.csi.world import until
from tests.process.agents import free_ports
from tests.process.certificates import authority, issue, secured
from tests.registry.ui.outages import FLAGS, MANAGEMENT, Cluster, kill, open_volumes, says, shows, silence, tab
from volstore.tls.certificates import Role

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(not shutil.which("haproxy"), reason="there is no haproxy")]

SHIPPED = Path(__file__).parents[3] / "deploy/proxy/haproxy.cfg"


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("proxy")


@pytest.fixture(scope="module")
def cluster(folder, browser):
    ca = authority(folder / "ca")
    issue(ca, Role.SERVER, "proxy", folder / "proxy")
    (folder / "proxy.pem").write_text("".join((folder / f"proxy/{name}.pem").read_text() for name in ("cert", "key")))
    with secured(folder, 3, ca) as servers:
        for server in servers:
            server.flags += FLAGS
        yield Cluster(servers, cacert=str(ca))


@pytest.fixture
def page(browser, cluster, folder):
    (port,) = free_ports(1)
    text = SHIPPED.read_text().replace(":8646", f"127.0.0.1:{port}")
    text = text.replace("/etc/haproxy/volstore.pem", f"{folder}/proxy.pem")
    text = text.replace("/etc/volstore/tls/ca.pem", f"{folder}/ca/ca.pem")
    for number, server in enumerate(cluster.servers, 1):
        text = text.replace(f"10.0.0.{number}:4646", server.http)
    assert "10.0.0." not in text
    (folder / "haproxy.cfg").write_text(text)
    with (
        (folder / "haproxy.log").open("w") as log,
        subprocess.Popen(["haproxy", "-f", folder / "haproxy.cfg"], stdout=log, stderr=log) as proxy,
    ):
        try:
            until(lambda: listens(port), (folder / "haproxy.log").read_text)
            # The browser doesn't know the test's authority. HAProxy does verify the servers.
            with tab(browser, cluster, f"https://127.0.0.1:{port}", ignore_https_errors=True) as opened:
                until(lambda: loads(opened), (folder / "haproxy.log").read_text, 120)
                yield opened
        finally:
            proxy.kill()


def listens(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


def loads(page):
    """A new HAProxy drops a server at its first late check, so on busy cores it may refuse some of the page's files."""
    page.goto("about:blank")
    page.goto("#/volumes")
    return page.get_by_role("link", name="Volumes").count() > 0


def server_of_the_page(cluster, folder):
    log = folder / "haproxy.log"
    found = until(lambda: re.findall(r'ready/(s\d) \S+ 200 .*"GET \S*/ui/ HTTP', log.read_text()), log.read_text)
    return next(server for server in cluster.servers if server.name == found[-1])


@pytest.mark.parametrize("fault", [kill, silence])
def test_the_page_outlasts_its_server_and_then_the_majority(page, cluster, folder, fault):
    open_volumes(page, MANAGEMENT)
    page.evaluate("window.isTheSamePage = true")
    first = server_of_the_page(cluster, folder)
    others = [server for server in cluster.servers if server is not first]
    fault(first)
    cluster.register(f"after-{fault.__name__}", at=others)
    shows(page, f"after-{fault.__name__}")
    expect(page.locator(".strip li.bad")).to_contain_text(first.name)

    fault(others[0])
    says(page, "The proxy has no server that is ready, as when the cluster has no leader")
    expect(page.locator(".banner a")).to_have_text([f"Open it at {others[1].name}"])
    expect(page.get_by_role("main")).not_to_contain_text("<html>")
    shows(page, "db")

    cluster.mend()
    expect(page.locator(".banner")).to_have_count(0)
    page.goto("#/events")
    cluster.register(f"mended-{fault.__name__}")
    expect(page.locator(".events")).to_contain_text(f"mended-{fault.__name__}")
    assert page.evaluate("isTheSamePage")
