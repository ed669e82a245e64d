"""One command makes a machine both a server and a node."""

import re

import pytest

from tests.csi.world import needs_root
from tests.process.sites import a_site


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
        printed = re.search(r"setup server (--join .*)", said)[1]
        site.done(*site.server("s2", *printed.split()), on="s2")

        client = site.client()
        assert sorted(node["Name"] for node in client.get("/v1/nodes")) == ["s1", "s2"]
        assert len(client.get("/v1/operator/raft/configuration")["Servers"]) == 2
        types = sorted(token["Type"] for token in client.get("/v1/acl/tokens") if token["Type"].startswith("join"))
        assert types == ["join-node", "join-server"]
        assert "--join volstore-server-" not in site.done(*first)
