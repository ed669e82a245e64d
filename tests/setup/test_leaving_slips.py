"""Hosts leave or change in the untidy ways of real life, and no data is lost: real processes under `setup --dir`."""

import io
import subprocess
from contextlib import contextmanager
from unittest import mock

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.process.sites import a_site, left_on, remove, restart
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.setup.services import Processes
from volstore.terminal import questions

pytestmark = pytest.mark.timeout(600)


def test_backups_audit_logs_and_keys_among_a_servers_data_stay():
    with a_site() as site:
        site.done(*site.server("s1"))
        own = site.folder / "s1"
        (own / "data/backups").mkdir()
        site.done("keys", "create", own / "tls/mine.keys")
        files = {"backup_to": "data/backups", "audit_file": "data/audit.jsonl", "backup_key_file": "tls/mine.keys"}
        restart(site, "s1", "".join(f'{setting} = "{own / name}"\n' for setting, name in files.items()))
        until(lambda: list((own / "data/backups").glob("volstore-*.snap")), "the leader has saved a backup")
        until((own / "data/last-backup").exists, "the server has noted the backup")
        (backup,) = (own / "data/backups").glob("volstore-*.snap")
        (own / "data/audit.jsonl.1").write_text("rotated\n")

        before = left_on(site, "s1")
        for typed in ("n\n", ""):
            with terminal(typed):
                code, said = remove(site, "s1")
            assert (code, "Nothing was changed" in said, left_on(site, "s1")) == (1, True, before), said
        with terminal("y\n"):
            code, said = remove(site, "s1")
        assert code == 0, said
        audit_logs = ["data/audit.jsonl", "data/audit.jsonl.1"]
        backups = ["data/backups", f"data/backups/{backup.name}"]
        assert left_on(site, "s1") == ["data", *audit_logs, *backups, "tls", "tls/mine.keys"]


@contextmanager
def terminal(typed):
    with mock.patch("sys.stdin", io.StringIO(typed)), mock.patch.object(questions, "has_terminal", return_value=True):
        yield


def test_a_member_changes_its_address_only_if_the_others_are_a_majority():
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.server("s2", "--join", site.token("server")))
        code, said = site.run(*site.server("s2", "--host", "127.0.0.2"))
        assert (code, "the cluster would stop" in said) == (1, True), said
        site.done(*site.server("s3", "--join", site.token("server")))
        site.done(*site.server("s2", "--host", "127.0.0.2"))
        assert f"127.0.0.2:{site.ports['s2'] + 1}" in site.done("operator", "raft", "list-peers")


def test_the_only_key_of_the_backups_outlives_its_server():
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.server("s2", "--join", site.token("server")))
        own = site.folder / "s1"
        site.done("keys", "create", own / "backup.keys")
        Processes(own).stop("volstore")
        (own / "data").rename(site.folder / "bigger-disk")
        (own / "data").symlink_to(site.folder / "bigger-disk")
        restart(site, "s1", f'backup_key_file = "{own}/backup.keys"\n')
        only_key = (own / "backup.keys").read_text()
        site.done("server", "remove", "s1", on="s2")
        until(lambda: Processes(own).running("volstore") is None, "s1 stops")
        code, said = remove(site, "s1", "--yes")
        assert (code, left_on(site, "s1")) == (0, ["backup.keys"]), said
        assert "bigger-disk stays" in said

        # The machine joins again, after the cluster has got another key.
        site.done("keys", "create", theirs := site.folder / "s2/backup.keys")
        restart(site, "s2", f'backup_key_file = "{theirs}"\n')
        token = site.token("server", on="s2")
        assert "backup.keys.1" in site.done(*site.server("s1", "--join", token))
        assert (own / "backup.keys.1").read_text() == only_key
        assert not [problem for problem in site.problems("s2") if "differ" in problem]


def test_a_server_joins_only_with_the_variables_of_the_clusters_bucket():
    with a_site() as site:
        # Nothing listens at this port, so no backup leaves the machine.
        bucket = {"AWS_ENDPOINT_URL": "http://127.0.0.1:1", "AWS_EC2_METADATA_DISABLED": "true"}
        plain, site.variables = site.variables, site.variables | bucket
        site.done(*site.server("s1"))
        restart(site, "s1", 'backup_to = "s3://backups/volstore"\n')
        site.variables = plain
        code, said = site.run(*site.server("s2", "--join", site.token("server")))
        assert (code, "set the AWS_* variables" in said, (site.folder / "s2/data").exists()) == (1, True, False), said


@needs_root
def test_a_busy_node_and_a_dead_one_are_removed_only_without_volumes_and_the_shared_folder_stays():
    with a_site() as site:
        site.done(*site.server("s1"))
        own, path = site.folder / "h1", site.folder / "mounted"
        (own / "shared").mkdir(parents=True)
        site.done(*site.node("h1", "--join", site.token("node"), "--shared-dir", own / "shared"))
        (listed,) = site.client().get("/v1/nodes")
        assert site.run("node", "remove", listed["ID"][:2])[0] != 0  # as a mistyped name
        assert site.client().get(f"/v1/node/{listed['ID']}")["SchedulingEligibility"] == "eligible"

        socket = f"--socket={own}/node.sock"
        site.done("mount", socket, "--class", "shared", "db", path)
        try:
            (path / "file").write_text("data")
            with (path / "file").open():  # A drain unmounts only what nobody uses.
                code, said = site.run("node", "remove", "h1", "--timeout", "2s")
                assert (code, "still has default/db" in said) == (1, True), said
                site.kill("h1", "volstore-node")
            until(lambda: site.client().get("/v1/nodes")[0]["Status"] == "down", "the node is down", seconds=120)
            code, said = site.run("node", "remove", "h1")
            assert (code, "run `volstore node fence" in said) == (1, True), said
        finally:
            site.kill("h1", "volstore-node")
            unmount_below(path, own / "csi")
        site.done("node", "fence", "--yes", "h1")
        assert "no other node reaches" in site.done("node", "remove", "h1")  # It was the folder's only node.
        assert site.client().get("/v1/nodes") == []

        code, said = remove(site, "h1", "--yes")
        assert code == 0, said
        assert [name for name in left_on(site, "h1") if not name.startswith("shared")] == []
        assert [file.read_text() for file in (own / "shared").rglob("file")] == ["data"]


def unmount_below(path, base):
    """As a power cut does."""
    table = mountinfo.read()
    for point in (*(str(path) for _ in table.at(str(path))), *reversed(table.below(str(base)))):
        syscalls.unmount(point)
    subprocess.run(["chattr", "-i", path], check=False)
