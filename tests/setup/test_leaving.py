"""Machines join with the cluster's safeguards, and leave again: real processes under `volstore setup --dir`."""

import re
import shutil
import time
import tomllib
from unittest import mock

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.process.sites import a_site, left_on, node_body, remove, restart, status_of
from volstore.protocol.join_token import parse_join_token
from volstore.setup.services import Processes, Service

pytestmark = pytest.mark.timeout(600)
PASSWORD = "a-password-that-must-not-lie-around"


def guarded_first_server(site):
    """As the manual says: set a server up, then turn each safeguard on."""
    site.done(*site.server("s1"))
    own, backups = site.folder / "s1", site.folder / "backups"
    backups.mkdir()
    Processes(own).stop("volstore")
    for name in ("data.keys", "backup.keys"):
        site.done("keys", "create", own / name)
    site.done("operator", "encrypt", "--encryption-key-file", own / "data.keys", own / "data")
    site.done("tls", "revoke", "--ca-cert", own / "ca.pem", "--ca-key", own / "tls/ca-key.pem", "--dir", own, "1234")
    files = {"encryption_key_file": "data.keys", "backup_key_file": "backup.keys", "tls_crl_file": "crl.pem"}
    settings = "".join(f'{key} = "{own / name}"\n' for key, name in (files | {"audit_file": "audit.jsonl"}).items())
    settings += f'audit_enforce = true\nmetrics_require_token = true\nbackup_to = "{backups}"\nbackup_keep = "0"\n'
    restart(site, "s1", settings)


def test_a_server_that_replaces_another_has_its_safeguards_and_the_old_one_leaves_nothing():
    with a_site() as site:
        guarded_first_server(site)
        plugins = {"p": {"PluginID": "p", "Healthy": True}}
        site.client().put("/v1/node/00000001-1111-2222-3333-000000000001", {"Name": "n1", "CSINodePlugins": plugins})
        modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
        volume = {"ID": "v", "ExternalID": "v", "PluginID": "p", "Secrets": {"key": PASSWORD}, **modes}
        site.client().put("/v1/volume/csi/v", volume)
        joining = site.server("s2", "--join", site.token("server"))

        (site.folder / "backups").rename(site.folder / "away")
        code, said = site.run(*joining)
        assert (code, "mount that shared folder" in said, (site.folder / "s2/data").exists()) == (1, True, False)
        (site.folder / "away").rename(site.folder / "backups")
        site.done(*joining)

        first, second = (tomllib.loads((site.folder / name / "volstore.toml").read_text()) for name in ("s1", "s2"))
        of_variables = {"heartbeat_interval", "election_timeout_min", "election_timeout_max"}
        assert (first.keys() | of_variables, second["raft_multiplier"]) == (second.keys(), 2)
        assert (site.folder / "s1/data.keys").read_text() != (site.folder / "s2/data.keys").read_text()
        assert not [problem for problem in site.problems("s2") if "differ" in problem]
        assert status_of(site.client("s2", secret=""), "GET", "/v1/metrics") == 403

        until((site.folder / "s1/data/other-servers").exists, "s1 has noted the new server")
        old_secret, before = (site.folder / "s1/admin-token").read_text().strip(), left_on(site, "s1")
        assert "Would remove the server s1 from the cluster" in remove(site, "s1", "--dry-run")[1]
        assert "give --yes" in remove(site, "s1")[1]
        assert left_on(site, "s1") == before
        said = site.done("server", "remove", "s1")  # by the token that it ends
        assert ("Ended the server's token" in said, "the TLS keys on s1 stay valid" in said) == (True, True)
        assert status_of(site.client("s2", secret=old_secret), "GET", "/v1/nodes") == 403
        until(lambda: Processes(site.folder / "s1").running("volstore") is None, "s1 stops")
        code, said = remove(site, "s1", "--yes")
        assert (code, left_on(site, "s1")) == (0, ["audit.jsonl", "backup.keys"]), said

        site.done("operator", "snapshot", "save", site.folder / "saved.snap", on="s2")
        files = [path for path in site.folder.rglob("*") if path.is_file()]
        assert not [path for path in files if PASSWORD.encode() in path.read_bytes()]

        assert "the nodes n1 need it" in remove(site, "s2", "--yes")[1]
        site.done("node", "remove", "n1", on="s2")
        code, said = remove(site, "s2", "--yes")
        assert (code, left_on(site, "s2")) == (0, ["audit.jsonl", "backup.keys"]), said


def test_a_server_without_a_safeguard_does_not_join_and_one_that_differs_is_a_problem():
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.server("s2", "--join", site.token("server")))
        restart(site, "s2", f'audit_file = "{site.folder}/s2/audit.jsonl"\n')
        expected = "the servers differ in audit_file, which protects only if all agree: not set on s1; set on s2"
        until(lambda: expected in site.problems("s1"), "health names the difference")

        code, said = site.run(*site.server("s3", "--join", site.token("server")))  # s1 answers, and hands nothing on
        assert (code, "set audit_file (as on s2)" in said, (site.folder / "s3/data").exists()) == (1, True, False)

        restart(site, "s1", f'audit_file = "{site.folder}/s1/audit.jsonl"\n')
        by_hand = ("agent", "--config", str(site.folder / "s3/volstore.toml"))
        Processes(site.folder / "s3").start(Service("volstore", by_hand, site.folder / "s3/join.env"))
        until(lambda: "lacks safeguards" in (site.folder / "s3/volstore.log").read_text(), "the server itself refuses")
        assert not (site.folder / "s3/data").exists()

        site.kill("s2")
        code, said = remove(site, "s1", "--yes")
        assert (code, "majority" in said) == (1, True), said
        assert Processes(site.folder / "s1").running("volstore")


def test_an_address_is_corrected_and_a_wiped_machine_starts_over():
    with a_site() as site:
        site.done(*site.server("s1"))
        assert "at https://127.0.0.2:" in site.done(*site.server("s1", "--host", "127.0.0.2"))
        assert f"127.0.0.2:{site.ports['s1'] + 1}" in site.done("operator", "raft", "list-peers")
        assert parse_join_token(site.token("node")).servers == (f"127.0.0.2:{site.ports['s1']}",)

        site.kill("s1")
        assert "start the servers" in remove(site, "s1", "--yes")[1]
        contexts = site.folder / "s1/volstore/contexts.json"
        stale = contexts.read_text()
        assert remove(site, "s1", "--yes", "--force")[0] == 0
        assert left_on(site, "s1") == []
        contexts.parent.mkdir(parents=True)
        contexts.write_text(stale)  # as after a wipe by hand
        site.done(*site.server("s1"))
        site.done("acl", "token", "list")


def test_a_join_token_ends_with_its_authority_and_withholds_what_it_says():
    with a_site() as site:
        site.done(*site.server("s1"))
        for without, rules in (
            ("controller", ""),
            ("fencing", 'plugin { policy = "write" }\nnode { policy = "deny" }\n'),
        ):
            body, token = node_body(without), parse_join_token(site.token("node", "--without", without))
            site.client(secret=token.secret).put("/v1/join/node", body)
            assert site.client().get(f"/v1/acl/policy/node-{body['NodeID']}")["Rules"].partition("\n")[2] == rules
        assert "node-no-fencing" in site.done("setup", "token", "list")
        site.done("node", "remove", "fencing")  # It has never registered.

        with mock.patch("time.time", return_value=time.time() - 3 * 3600):
            assert "clock is 3h behind" in site.run(*site.server("late", "--join", site.token("server")))[1]

        old, own, new = parse_join_token(site.token("server")), site.folder / "s1", site.folder / "new"
        site.done("tls", "ca", "create", "--dir", new)
        (own / "ca.pem").write_bytes((own / "ca.pem").read_bytes() + (new / "ca.pem").read_bytes())
        (own / "tls/ca-key.pem").write_bytes((new / "ca-key.pem").read_bytes())
        body = {"Name": "s9", "SecretID": node_body()["SecretID"]}
        assert status_of(site.client(secret=old.secret), "PUT", "/v1/join/server", {}, body) == 403
        fresh = parse_join_token(site.token("server"))
        assert site.client(secret=fresh.secret).put("/v1/join/server", body)["AuthorityKey"]


def test_a_join_token_ends_by_the_calendar_while_the_cluster_is_off():
    with a_site() as site:
        site.done(*site.server("s1"))
        token = site.token("server", "--ttl", "4s")
        site.kill("s1")
        assert "make a new token on a server that runs" in site.run(*site.server("s2", "--join", token))[1]
        time.sleep(4)  # Log time stands still meanwhile.
        site.done(*site.server("s1"))
        client = site.client(secret=parse_join_token(token).secret)
        assert (
            status_of(client, "PUT", "/v1/join/server", {}, {"Name": "s2", "SecretID": node_body()["SecretID"]}) == 403
        )


@needs_root
def test_a_node_reports_again_after_a_restore_and_leaves_only_without_mounts():
    with a_site() as site:
        site.done(*site.server("s1"))
        joining = site.node("h1", "--join", site.token("node"), "--plugin", "dir")
        site.done(*joining)
        (listed,) = site.client().get("/v1/nodes")

        def plugin_is_healthy():
            return site.client().get(f"/v1/node/{listed['ID']}")["CSINodePlugins"]["dir"]["Healthy"]

        site.kill("h1", "volstore-dir")
        until(lambda: not plugin_is_healthy(), "the plugin is reported as gone")
        site.done("operator", "snapshot", "save", site.folder / "saved.snap")
        site.done(*joining)
        until(plugin_is_healthy, "the plugin is back")
        site.done("operator", "snapshot", "restore", "--yes", site.folder / "saved.snap")
        until(plugin_is_healthy, "the node has reported again")

        site.client().put("/v1/class/plain", {"Name": "plain", "PluginID": "dir"})
        socket, path = f"--socket={site.folder}/h1/node.sock", site.folder / "mounted"
        site.done("mount", socket, "--class", "plain", "db", path)
        try:
            (path / "file").write_text("data")
            code, said = remove(site, "h1", "--yes", "--force")
            assert (code, "volumes are mounted" in said) == (1, True)
        finally:
            site.done("unmount", socket, "db")
        site.done("run", socket, "db", path, "--", "true")  # For a service, the node agent makes further files.
        code, said = remove(site, "h1", "--yes")
        assert code == 0, said
        assert [name for name in left_on(site, "h1") if not name.startswith("volumes")] == []
        assert [file.read_text() for file in (site.folder / "h1/volumes").rglob("file")] == ["data"]
        assert not re.search(
            r"node h1|node-[0-9a-f]{8}-", site.done("acl", "token", "list") + site.done("acl", "policy", "list")
        )

        site.done(*joining)  # the same name again
        site.done("node", "remove", "h1")
        assert site.client().get("/v1/nodes") == []
        assert remove(site, "h1", "--yes")[0] == 0


@needs_root
def test_a_clone_that_leaves_takes_neither_the_node_nor_the_server_of_its_host_along():
    """A copy of the folder with another boot ID stands for the clone."""
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.node("s1", "--join", site.token("node"), "--plugin", "dir"))
        without = shutil.ignore_patterns("*.pid", "*.sock", "csi")
        original, clone = site.folder / "s1", site.folder / "clone"
        shutil.copytree(original, clone, ignore=without)
        for settings in clone.glob("*.toml"):
            settings.write_text(settings.read_text().replace(str(original), str(clone)))
        with (
            mock.patch("volstore.setup.leaving.read_boot_id", return_value="clone"),
            mock.patch("volstore.hosts.node.registry.read_boot_id", return_value="clone"),
        ):
            code, said = remove(site, "clone", "--yes")
        assert (code, "Change nothing in the cluster" in said, (clone / "node.toml").exists()) == (0, True, False), said
        assert [node["Status"] for node in site.client().get("/v1/nodes")] == ["ready"]
