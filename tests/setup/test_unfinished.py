"""Commands that can't finish change nothing, or say what they leave: real processes under `volstore setup --dir`."""

import re
import tomllib
from unittest import mock

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.process.sites import a_site, remove, restart
from volstore.client import HttpError, SyncClient
from volstore.protocol import refusals
from volstore.setup import services

pytestmark = pytest.mark.timeout(600)
NODE = "/v1/node/00000001-1111-2222-3333-000000000001"


def removal_is_refused(refusal):
    ask = SyncClient.ask

    def refusing(client, method, path, *rest, **options):
        if path.endswith("/remove"):
            raise refusal
        return ask(client, method, path, *rest, **options)

    return mock.patch.object(SyncClient, "ask", refusing)


def tokens_of_servers(site):
    return sorted(token["Name"] for token in site.client().get("/v1/acl/tokens") if token["Type"] == "management")


def test_servers_join_and_leave_and_no_stop_on_the_way_leaves_a_token():
    with a_site() as site:
        with mock.patch.object(services, "_QUIET_SECONDS", 0):
            said = site.done(*site.server("s1"))
        assert ("doesn't answer at" in said, "is the server running" in said) == (True, False), said
        assert "this token: volstore-server-" in site.done(*site.server("s1"))  # Nothing has joined yet.
        (backups := site.folder / "backups").mkdir()
        restart(site, "s1", f'backup_to = "{backups}"\nheartbeat_interval = "80ms"\nfollow_moves = false\n')

        backups.rename(site.folder / "away")
        joining = site.server("s2", "--join", site.token("server"))
        assert "mount that shared folder" in site.run(*joining, on="s2")[1]
        assert tokens_of_servers(site) == ["server s1"]
        (site.folder / "away").rename(backups)
        site.done(*joining, on="s2")
        settings = tomllib.loads((site.folder / "s2/volstore.toml").read_text())
        assert (settings["heartbeat_interval"], settings["follow_moves"]) == ("80ms", False)
        repeated = site.done(*site.server("s1"))
        assert ("this token" in repeated, "volstore setup token create" in repeated) == (False, True)

        site.done("server", "remove", "s2")
        until((site.folder / "s2/data/removed").exists, "s2 hears of its removal")
        for _ in ("it knows", "it was off at its removal"):
            code, said = site.run(*site.server("s2", "--join", site.token("server")), on="s2")
            assert (code, "run `volstore setup remove` here first" in said) == (1, True), said
            (site.folder / "s2/data/removed").unlink(missing_ok=True)


def test_setup_remove_ends_the_token_of_a_server_that_waited_for_its_certificate():
    with a_site() as site:
        site.done(*site.server("s1"))
        own = site.folder / "s1"
        (own / "volstore.toml").write_text(re.sub(r"tls_ca_key_file.*\n", "", (own / "volstore.toml").read_text()))
        restart(site, "s1")
        assert "kept offline" in site.run(*site.server("s2", "--join", site.token("server")), on="s2")[1]
        assert tokens_of_servers(site) == ["server s1", "server s2"]
        code, said = remove(site, "s2", "--yes")
        assert (code, tokens_of_servers(site)) == (0, ["server s1"]), said


def test_a_removal_that_would_be_refused_changes_nothing():
    with a_site() as site:
        site.done(*site.server("s1"))
        client = site.client()
        client.put(NODE, {"Name": "n1"})
        rules = 'node { policy = "write" }\noperator { policy = "write" }\nnamespace "*" { policy = "read" }'
        client.put("/v1/acl/policy/ops", {"Name": "ops", "Rules": rules})
        secret = client.put("/v1/acl/token", {"Type": "client", "Policies": ["ops"]})["SecretID"]
        code, said = site.run("node", "remove", "--token", secret, "n1")
        assert (code, "only a management token" in said, "Nothing was changed" in said) == (1, True, True), said
        assert site.run("server", "remove", "--token", secret, "s1")[0] == 1

        assert client.get(NODE)["SchedulingEligibility"] == "eligible"

        put = SyncClient.put

        def failing_removal(self, path, *more, **parameters):
            if path.endswith("/remove"):
                raise HttpError(503, "No cluster leader")
            return put(self, path, *more, **parameters)

        with mock.patch.object(SyncClient, "put", failing_removal):
            said = site.run("node", "remove", "n1")[1]
        assert ("is drained, but not removed" in said, "node drain --disable" in said) == (True, True), said
        site.done("node", "remove", "n1")


@needs_root
def test_not_even_force_removes_a_node_that_has_the_last_copy_of_a_volume():
    """A real copy needs DRBD, so the refusal is played. tests/registry/core/replicas/test_access.py shows when it
    comes."""
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.node("h1", "--join", site.token("node")))
        own = site.folder / "h1"
        files = [own / name for name in ("node.toml", "ca.pem", "node/node-id", "node/node-secret", "node/token")]
        before = [file.read_bytes() for file in files]

        with removal_is_refused(HttpError(409, "the last copy", refusals.LAST_COPY)):
            for force in ((), ("--force",)):
                code, said = remove(site, "h1", "--yes", *force)
                assert (code, said.splitlines()[-1]) == (1, "Error: the last copy (409). Nothing was changed"), said
                assert [file.read_bytes() for file in files] == before
                assert services.Processes(own).running("volstore-node") is not None

        with removal_is_refused(HttpError(409, "another reason")):
            code, said = remove(site, "h1", "--yes", "--force")
        assert (code, [file for file in files if file.exists()]) == (0, []), said
