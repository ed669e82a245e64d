"""One command makes a machine both a server and a node."""

import re
import shlex

import pytest

from tests.hosts.csi.world import needs_root
from tests.invitations import with_tokens
from tests.process.sites import a_site
from volstore.setup.services import Processes


@pytest.mark.parametrize("options", [("--replicated", "1KiB"), ("--replicate-on", "10.0.0.1"), ("--plugin", "x")])
def test_wrong_storage_is_refused_before_there_is_a_server(options):
    with a_site() as site:
        code, said = site.run(*site.server("s1", *options))
        assert (code, options[0] in said, list(site.folder.iterdir())) == (2, True, []), said


@needs_root
def test_storage_that_cannot_work_is_refused_before_there_is_a_server():
    with a_site() as site:
        code, said = site.run(*site.server("s1", "--replicated", "50GiB"))
        assert (code, "other hosts can't replicate" in said, list(site.folder.iterdir())) == (1, True, []), said


@pytest.mark.timeout(600)
@needs_root
def test_the_printed_line_adds_a_second_such_machine():
    with a_site() as site:
        for name in ("s1", "s2"):
            site.node(name)  # The site then removes that node's mounts at the end.
        first = site.server("s1", "--plugin", "dir")
        assert "Would also make this machine the node s1" in site.done(*first, "--dry-run")
        said = site.done(*first)
        assert "volstore class init - | volstore class apply -" in said
        printed = re.search(r"setup server (--join .*)", with_tokens(said))[1]
        site.done(*site.server("s2", *printed.split()), on="s2")

        client = site.client()
        assert sorted(node["Name"] for node in client.get("/v1/nodes")) == ["s1", "s2"]
        assert len(client.get("/v1/operator/raft/configuration")["Servers"]) == 2
        types = sorted(token["Type"] for token in client.get("/v1/acl/tokens") if token["Type"].startswith("join"))
        assert types == ["join-node", "join-server"]
        assert "volstore-server-" not in site.done(*first)


@pytest.mark.timeout(600)
@needs_root
def test_the_line_that_replace_prints_gives_a_fresh_host_the_storage_of_the_lost_host(tmp_path):
    (shared := tmp_path / "the nas").mkdir()
    with a_site() as site:
        for name in ("s1", "n1", "fresh"):
            site.node(name)  # The site then removes that node's mounts at the end.
        site.done(*site.server("s1"))
        storage = ["--plugin", "dir", "--shared-dir", f"nas={shared}"]
        site.done(*site.node("n1", "--join", site.token("node"), *storage), on="n1")
        site.done("node", "fence-device", "set", "n1", "fence_ipmilan", "password=hunter2")
        Processes(site.folder / "n1").stop("volstore-node")
        site.done("node", "fence", "--force", "--yes", "n1")  # Only the owner knows that the stopped host is gone.
        code, said = site.run("node", "replace", "--yes", "n1")
        assert (code, "this drops the fence device of n1" in said, "hunter2" in said) == (0, True, False), said
        assert "volstore node fence-device set -- n1 fence_ipmilan" in said
        printed = shlex.split(re.search("volstore setup node (--join .*)", with_tokens(said))[1])
        assert printed[2:] == ["--name", "n1", *storage]
        assert "Plugin nas is healthy" in site.done(*site.node("fresh", *printed), on="fresh")
