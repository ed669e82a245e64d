"""The jobs of backups with real servers as targets. Each server, and restic with it, has a network of its own."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.backups import refusing_server, servers
from tests.hosts.node.backups.conftest import FOLDER, PASSWORD, Node, on_small_disk
from tests.hosts.node.backups.far_target import add_history, far_away
from tests.hosts.node.backups.helpers import flip_a_byte, largest, refusal
from tests.hosts.node.backups.servers import REST_PORT, REST_SECRETS, S3_PORT, S3_SECRETS
from volstore.hosts.node.backups import process, repository, restic, target
from volstore.protocol.backup_jobs import Check, Prune, Report, Restore, Setup

pytestmark = needs_root
LOOPBACK = "127.0.0.1"


@contextlib.contextmanager
def serving(command, port, node, monkeypatch):
    """Run a server in a new network namespace, and put a restic on the PATH that runs there."""
    alone = ["unshare", "--net", "setpriv", "--pdeathsig=KILL", "sh", "-ec", 'ip link set lo up; exec "$@"', "-"]
    with (
        (node.folder / "server.log").open("w") as log,
        subprocess.Popen([*alone, *command], cwd=node.place, stdout=log, stderr=log) as server,
    ):
        try:
            ours = os.readlink("/proc/self/ns/net")  # noqa: PTH115
            until(lambda: os.readlink(f"/proc/{server.pid}/ns/net") != ours, "it has its network")  # noqa: PTH115
            inside = [shutil.which("nsenter"), f"--net=/proc/{server.pid}/ns/net"]
            asking = [*inside, "curl", "-s", "--noproxy", "*", "-m", "10", "-o", os.devnull, f"{LOOPBACK}:{port}"]
            until(lambda: subprocess.run(asking, check=False).returncode == 0, "the server answers", 120)
            (wrapper := node.folder / "bin/restic").parent.mkdir()
            wrapper.write_text(f'#!/bin/sh\nexec {" ".join(inside)} {servers.program("restic")} "$@"\n')
            wrapper.chmod(0o755)
            monkeypatch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
            yield server
        finally:
            server.kill()


def over_rest(node, monkeypatch, *flags):
    node.target, node.secrets = f"rest:http://{LOOPBACK}:{REST_PORT}", node.secrets | REST_SECRETS
    return serving(servers.rest_server(node.place, LOOPBACK, *flags), REST_PORT, node, monkeypatch)


def test_s3_keeps_prunes_and_gives_back_backups(tmp_path, monkeypatch):
    node = Node(tmp_path)
    node.target = f"s3:http://{LOOPBACK}:{S3_PORT}/backups/cluster"
    (node.volume / "rows").write_bytes(os.urandom(300_000))
    with serving(servers.s3_server(node.place, LOOPBACK), S3_PORT, node, monkeypatch):
        node.secrets |= S3_SECRETS
        assert node.do(Setup, may_create=True).created
        old = node.save(may_create=True).made.id
        (node.volume / "rows").write_bytes(os.urandom(300_000))
        new = node.save(parent=old).made
        assert node.do(Prune, folder=FOLDER, known=(old, new.id), forget=(old,)) == Report(gone=(old,))
        assert node.do(Check, folder=FOLDER, known=(new.id,)) == Report()

        shutil.rmtree(node.folder / "home")
        assert node.do(Setup, may_create=False).repositories[0].backups == (new,)
        node.must_restore(new.id)

        node.secrets["AWS_SECRET_ACCESS_KEY"] = "a-wrong-key"
        text = refusal(node.do, Setup, may_create=True)
        assert text.startswith(f"FAILED_PRECONDITION: on node a: can't use {node.target}")


def test_an_append_only_server_takes_backups_and_keeps_what_a_prune_names(node, monkeypatch):
    with over_rest(node, monkeypatch, "--append-only"):
        known = (node.first.id, node.save().made.id)
        assert node.do(Prune, folder=FOLDER, known=known, forget=known[:1]) == Report()
        node.must_restore(node.first.id)

        node.secrets["RESTIC_REST_PASSWORD"] = "a-wrong-password"
        assert "401" in refusal(node.do, Setup, may_create=True)


@pytest.mark.parametrize("harm", [flip_a_byte, os.unlink, lambda file: os.truncate(file, 1000)])
def test_damage_on_a_server_is_found(node, monkeypatch, harm):
    with over_rest(node, monkeypatch):
        harm(largest(node.repository / "data"))
        assert node.do(Check, folder=FOLDER).damage
        report = node.do(Restore, folder=FOLDER, id=node.first.id, mount="new", may_be_partial=True)
        assert (bool(report.damage), "'/rows'" in report.unrestored) == (True, True)


def test_a_pack_that_a_server_has_lost_is_noticed_in_spite_of_the_cache(node, monkeypatch):
    with over_rest(node, monkeypatch):
        parent = node.save().made.id
        largest(node.repository / "data").unlink()
        report = node.save(parent=parent)
        assert ("does not exist" in report.damage, report.made) == (True, None)


def test_a_backup_and_its_prune_download_no_old_snapshot_and_a_check_finds_a_bad_one(node):
    old = add_history(node, node.first, 50)
    with far_away(node, 0) as requests:
        parent = node.save().made.id
        requests.clear()
        assert len(node.save(parent=parent).unknown) == 52
        assert node.do(Prune, folder=FOLDER, forget=(old[0],), known=tuple(old)).gone == (old[0],)
        assert [request for request in requests if re.match(r"GET .*/snapshots/\w", request)] == []
        (node.repository / "snapshots" / old[1]).unlink()
        assert node.save(known=tuple(old[1:])).gone == (old[1],)
        flip_a_byte(node.repository / "snapshots" / old[2])
        assert node.do(Check, folder=FOLDER, subset="1/8").damage


def test_refused_downloads_are_no_damage_and_a_proxy_is_used(node, monkeypatch):
    node.target = "rest:http://backups.invalid"
    for name, value in (("http_proxy", f"http://{LOOPBACK}:{REST_PORT}"), ("no_proxy", "")):
        monkeypatch.setenv(name, value)
        monkeypatch.setenv(name.upper(), value)
    with serving([sys.executable, refusing_server.__file__, str(REST_PORT)], REST_PORT, node, monkeypatch):
        for refused in (node.first.id, "/index/", "/data/", largest(node.repository / "data").name):
            (node.place / "refused").write_text(refused)
            assert "403" in refusal(node.do, Check, folder=FOLDER, known=(node.first.id,))
        assert "403" in refusal(node.do, Restore, folder=FOLDER, id=node.first.id, mount="new", may_be_partial=True)


def test_a_full_server_fails_the_job_for_good_and_keeps_its_backups(node, monkeypatch):
    run = process.run

    def without_patience(*arguments, **options):
        """restic is given up at the first failed write, instead of after ten minutes."""
        return run(*arguments, **options | {"is_hopeless": options["on_error"].__self__.stores_nothing})

    monkeypatch.setattr(process, "run", without_patience)
    with on_small_disk(node, "1m") as fill, over_rest(node, monkeypatch):
        fill()
        text = refusal(node.save)
        assert (text.startswith("FAILED_PRECONDITION"), "is probably full" in text) == (True, True)
        report = node.do(Prune, folder=FOLDER, known=(node.first.id,), forget=(node.first.id,))
        assert (report.gone, "needs a few MiB of room" in report.refusal) == ((), True)
        node.must_restore(node.first.id)


def test_a_server_that_is_away_fails_the_job_and_is_no_damage(node, monkeypatch):
    with over_rest(node, monkeypatch) as server:

        def go_away():
            server.send_signal(signal.SIGSTOP)
            for module, name in ((restic, "PATIENCE"), (repository, "OPEN"), (target, "SETUP")):
                monkeypatch.setattr(module, f"{name}_SECONDS", 0.5)

        node.after_pass = go_away
        assert refusal(node.save) == "INTERNAL: restic check made no progress for 0.5 s"
        assert "made no progress" in refusal(node.do, Check, folder=FOLDER)
        assert refusal(node.do, Setup, may_create=True).startswith("FAILED_PRECONDITION: on node a: can't use rest:")

    monkeypatch.undo()
    node.target, node.secrets = str(node.place), {"RESTIC_PASSWORD": PASSWORD}
    assert node.do(Check, folder=FOLDER, known=(node.first.id,)) == Report()
