"""Real servers on loopback: a dead host is replaced under its name, and servers restart in turn."""

import re
import shlex
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.csi.world import needs_root
from tests.invitations import with_tokens
from tests.process.builds import PREVIOUS_RELEASE
from tests.process.sites import node_body, three_servers
from tests.releases.trees import check_out
from volstore.cli.operator import host_restart
from volstore.client import Unreachable
from volstore.setup.members import without
from volstore.setup.services import Processes
from volstore.terminal.output import Failed


@pytest.fixture(scope="module")
def site():
    with three_servers() as site:
        yield site


@pytest.fixture
def older_site(tmp_path):
    """Its servers run the previous release until they are restarted."""
    with three_servers(PYTHONPATH=str(check_out(PREVIOUS_RELEASE, tmp_path, "volstore", "cluster"))) as site:
        del site.variables["PYTHONPATH"]
        yield site


@pytest.mark.timeout(600)
def test_servers_that_are_upgraded_at_once_restart_in_turn(older_site, monkeypatch):
    site, alone = older_site, threading.Lock()
    ahead, failures = host_restart._ahead, [Unreachable("it is restarting")]

    def fails_once(client, place):
        if place["Name"].endswith("s2") and failures:
            raise failures.pop()
        return ahead(client, place)

    monkeypatch.setattr(host_restart, "_ahead", fails_once)

    def upgrade(name):
        def restart():
            assert alone.acquire(blocking=False), "two servers restart at once"
            Processes(site.folder / name).stop("volstore")
            site.done(*site.server(name), on=name)
            alone.release()

        host_restart.restart_in_turn(clients[name], name, restart)

    def starts():
        return {server["Node"]["started"] for server in site.client().get("/v1/operator/health")["Nodes"]}

    clients, before = {name: without(site.client(name), name) for name in ("s1", "s2", "s3")}, starts()
    with ThreadPoolExecutor() as pool:
        list(pool.map(upgrade, clients))
    assert not before & starts()
    assert [token for token in site.client().get("/v1/acl/tokens") if "restart" in token["Name"]] == []


@pytest.mark.timeout(600)
@needs_root
def test_the_name_of_another_node_is_refused_before_there_is_a_server(site):
    site.client().put("/v1/join/node", node_body("taken"))
    code, said = site.run(*site.server("taken", "--join", site.token("server"), "--plugin", "dir"), on="taken")
    assert (code, "`volstore node replace -- taken`" in said) == (1, True), said
    assert not (site.folder / "taken/volstore.toml").exists()
    assert "setup node --join" in site.done("node", "replace", "--yes", "taken")
    assert [token for token in site.client().get("/v1/acl/tokens") if "taken" in token["Name"]] == []


@pytest.mark.timeout(600)
def test_a_server_that_has_lost_its_disk_joins_again_after_server_remove(site):
    site.kill("s2")
    shutil.rmtree(site.folder / "s2/data")
    (site.folder / "s2/volstore.toml").unlink()
    site.done("server", "remove", "s2")
    site.done(*site.server("s2", "--join", site.token("server")), on="s2")
    assert "s2" in site.done("server", "members", on="s2")


@pytest.mark.timeout(600)
def test_beside_a_dead_server_no_other_restarts_and_one_command_retires_it(site, monkeypatch):
    monkeypatch.setattr(host_restart, "_SAFE_SECONDS", 0)
    assert "the server s3 answers" in site.run("node", "replace", "--yes", "s3")[1]
    # A login to the console has the name of the server's token, and ends with that token.
    once = site.client("s3").put("/v1/acl/token/onetime", None)["OneTimeToken"]["OneTimeSecretID"]
    site.client("s3", secret="").put("/v1/acl/token/onetime/exchange", {"OneTimeSecretID": once})
    site.done("operator", "raft", "transfer-leadership", "--peer-id", "s1")
    site.kill("s3")
    with pytest.raises(Failed, match="without s2 there would be 1 of 3 voters"):
        host_restart.restart_in_turn(site.client(), "s2", pytest.fail)

    line = re.search("volstore setup server (--join .*)", with_tokens(site.done("node", "replace", "--yes", "s3")))[1]
    assert "`volstore setup token create --role server`" in " ".join(site.problems("s1"))
    with pytest.raises(Failed, match="can't do without it"):
        host_restart.restart_in_turn(site.client(), "s2", pytest.fail)
    site.done(*site.server("fresh", *shlex.split(line)), on="fresh")
    names = sorted(token["Name"] for token in site.client().get("/v1/acl/tokens") if token["Type"] == "management")
    assert names == ["server s1", "server s2", "server s3"]
