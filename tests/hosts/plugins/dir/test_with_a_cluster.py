"""The marks and the refusals of the real directory plugin reach its users, through a node agent and a server."""

import json
import os
import shutil
from contextlib import contextmanager

import pytest

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.small_storage import DirHost, done, volstore
from tests.hosts.csi.world import PLUGIN, needs_root, until
from tests.hosts.plugins.dir.small import MIB, file_system, free
from volstore.linux.process.proc_stat import life_of

pytestmark = needs_root
PATIENCE = 120


@contextmanager
def cluster_on(tmp_path):
    """Yields the cluster, the plugin's folder, and the directory of the volume `db`."""
    (tmp_path / "disk").mkdir()
    with file_system(tmp_path / "disk", "ext4") as folder, fleet_of(tmp_path, 1) as fleet:
        host = DirHost(fleet, "a", folder)
        host.start()
        host.ready()
        fleet.ask("PUT", "/v1/class/small", {"PluginID": PLUGIN})
        done(fleet, "volume create db --class small")
        yield fleet, folder, folder / fleet.shown("db")["ExternalID"]


def replace_cp(folder, monkeypatch, script):
    (folder / "cp").write_text(f"#!/bin/sh\n{script}\n")
    (folder / "cp").chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


def operations(fleet):
    return json.loads(done(fleet, "volume operation list --json"))


def test_the_mark_is_shown_wherever_the_copy_is_used(tmp_path, monkeypatch):
    # While `log` leads into the volume, a file there changes during each try of a copy.
    log = tmp_path / "log"
    replace_cp(tmp_path, monkeypatch, f'echo >> {log}; exec {shutil.which("cp")} "$@"')
    with cluster_on(tmp_path) as (fleet, _, disk):
        assert "nconsistent" not in "".join(volstore(fleet, "volume snapshot create db quiet")[1:])
        log.unlink()
        log.symlink_to(disk / "log")
        taken = volstore(fleet, "volume snapshot create db busy")
        cloned = volstore(fleet, "volume create copy --clone db")
        log.unlink()
        assert (taken[0], 'snapshot "busy" is inconsistent' in taken[2]) == (0, True)
        assert (cloned[0], 'volume "copy" is an inconsistent copy' in cloned[2]) == (0, True)
        assert "Inconsistent Copy" in done(fleet, "volume status copy")
        rows = [line.split() for line in done(fleet, "volume snapshot list db").splitlines()]
        assert [(row[0], row[-1]) for row in rows] == [("Name", "Inconsistent"), ("quiet", "false"), ("busy", "true")]
        at_plugin = json.loads(done(fleet, f"volume snapshot list --json --plugin {PLUGIN}"))
        assert {row["Name"]: row["Inconsistent"] for row in at_plugin} == {"quiet": False, "busy": True}
        assert "inconsistent copy" in volstore(fleet, "volume create restored --from-snapshot busy")[2]

        for snapshot, is_marked in (("busy", True), ("quiet", False)):
            code, _, said = volstore(fleet, f"volume revert db {snapshot}")
            assert (code, "is inconsistent" in said) == (0, is_marked)
            assert fleet.ask("GET", "/v1/volume/csi/db/overview")["Overview"]["Inconsistent"] == is_marked


def test_a_copy_that_cant_fit_is_refused_and_nothing_leaks(tmp_path):
    with cluster_on(tmp_path) as (fleet, folder, disk):
        (disk / "data").write_bytes(b"x" * (free(folder) // 2 + MIB))
        for command in ("volume snapshot create db large", "volume create large --clone db"):
            code, _, said = volstore(fleet, command)
            assert (code, "the copy needs" in said) == (1, True)
        until(lambda: all(row["State"] in ("done", "failed") for row in operations(fleet)), "all has ended", PATIENCE)
        assert [row["State"] for row in operations(fleet) if row["Kind"] == "clean-up"] == ["done", "done"]


@pytest.mark.parametrize("command", ["snapshot create db stopped", "create stopped --clone db"])
def test_a_cancelled_copy_stops_and_its_clean_up_copies_nothing(tmp_path, monkeypatch, command):
    started = tmp_path / "started"
    replace_cp(tmp_path, monkeypatch, f'mkdir "$5"; echo $$ >> {started}; exec sleep 500')
    with cluster_on(tmp_path) as (fleet, folder, _):
        id = done(fleet, f"volume {command} --detach").strip()
        pid = until(lambda: started.exists() and started.read_text(), "the copy has begun", PATIENCE)
        done(fleet, f"volume operation cancel {id}")
        until(lambda: life_of(int(pid)) is None, "the copy has stopped", PATIENCE)

        def has_looked():
            return any((row["Kind"], row["State"]) == ("clean-up", "done") for row in operations(fleet))

        until(has_looked, lambda: str(operations(fleet)), PATIENCE)
        assert (started.read_text(), list(folder.glob(".[pd]*"))) == (pid, [])
        assert "leaked" not in {row["State"] for row in operations(fleet)}
