"""A host that runs on while a router drops all its packets: agents and server each have a network namespace."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.forked import Program
from tests.hosts.csi.fleet import SERVER_FLAGS, Fleet, Host
from tests.hosts.csi.world import needs_root, remove_sealed, until
from tests.process.agents import agents
from volstore.drill.targets.namespaces import CLIENTS, Network, missing

pytestmark = needs_root


class Remote(Host):
    """A host behind the router. The server is in the namespace CLIENTS, with the test."""

    def __init__(self, fleet: Fleet, name: str, network: Network) -> None:
        super().__init__(fleet, name)
        self._network = network
        self._links = [(name, CLIENTS), (CLIENTS, name)]

    def process(self, program: Program, argument: str, output: int = 2) -> subprocess.Popen[bytes]:
        command = [*self._network.inside(self.name), sys.executable, "-m", program.module, argument]
        return subprocess.Popen(command, stdout=output, stderr=output)

    def cut_off(self) -> None:
        asyncio.run(self._network.cut(self._links))
        until(lambda: self.fleet.node(self.id)["Status"] == "down", "it isn't heard")

    def reconnect(self) -> None:
        asyncio.run(self._network.join(self._links))


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[Remote, Host]]:
    if why := missing():
        pytest.skip(why)
    network = Network(["h1", "h2"])
    with agents(tmp_path, 1, *SERVER_FLAGS, "--insecure-bind") as (server,):
        server.http = f"{network.address(CLIENTS)}:4646"
        server.program = ["-m", "volstore"]  # A fork would be in the namespace of its parent.
        fleet = Fleet([server], attaches=True, needs_secret=True)
        try:
            asyncio.run(network.make())
            network.enter()
            fleet.serve()
            one, two = Remote(fleet, "h1", network), Remote(fleet, "h2", network)
            fleet.hosts += [one, two]
            for host in fleet.hosts:
                host.start()
            one.ready()
            fleet.volume()
            yield one, two.ready()
        finally:
            network.leave()
            fleet.close()
            network.remove()


def test_a_host_that_is_cut_off_keeps_its_volume_and_nobody_else_gets_it(hosts: tuple[Remote, Host]) -> None:
    one, two = hosts
    path = one.mount()
    one.cut_off()
    (path / "more").write_text("written while cut off")
    code, _, err = two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))
    assert code == 1
    assert f"volstore node fence -- {one.name}" in err
    one.reconnect()
    until(lambda: one.fleet.node(one.id)["Status"] == "ready", one.text)
    assert (path / "more").read_text() == "written while cut off"
    one.unmount()
    assert (two.mount() / "more").read_text() == "written while cut off"


def test_a_host_that_was_fenced_while_cut_off_gives_up_its_volume_once_it_hears(hosts: tuple[Remote, Host]) -> None:
    one, two = hosts
    one.mount()
    one.cut_off()
    one.fleet.ask("PUT", f"/v1/node/{one.id}/fence", {"Reason": "the storage shut it out"})
    path = two.mount()
    assert one.holds()
    one.reconnect()
    remove_sealed(one.user / "db1")
    until(lambda: not one.leftovers(), one.text)
    assert (path / "data").read_text() == "precious"
