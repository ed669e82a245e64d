"""Lets a release back up volumes into a folder, and describes what a restore of each backup must bring."""

import hashlib
import json
import os
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from tests.releases.site import running

_LASTING = ("ID", "Name", "Namespace", "SourceVolumeID", "Folder", "Class", "Files", "SizeBytes", "State", "Time")
"""The fields of a listed backup that are the same in every cluster."""


def set_up(site, folder, flags=""):
    # The nightly backups must not begin among those that are recorded or restored.
    flags += time.strftime(" --at %H:%M", time.localtime(time.time() + 12 * 3600))
    site.ask("PUT", "/v1/class/files", {"PluginID": "dir"})
    site.node.done(site.tree, f"volume backup setup {folder}/target --password-file {folder}/password {flags}")


def listed(site):
    rows = json.loads(site.node.done(site.tree, "volume backup list --json"))
    return [{name: row[name] for name in _LASTING} | {"Cluster": row.get("Cluster")} for row in rows]


@contextmanager
def mounted(site, volume):
    node = site.node
    node.done(site.tree, f"mount {node.socket} {volume} {node.path}")
    yield node.path
    node.done(site.tree, f"unmount {node.socket} {node.path}")


def files_below(top):
    found = {}
    for path in (top, *top.rglob("*")):
        status = path.lstat()
        facts = found[str(path.relative_to(top))] = [status.st_mode, status.st_uid, status.st_gid]
        if path.is_symlink():
            facts.append(str(path.readlink()))
        elif path.is_file():
            facts += [status.st_nlink, status.st_mtime_ns, hashlib.sha256(path.read_bytes()).hexdigest()]
    return found


def _add_files(top, name):
    (top / name).mkdir(mode=0o750)
    (top / name / "rows ü").write_text(name * 1000)
    (top / name / "hard link").hardlink_to(top / name / "rows ü")
    (top / name / "link").symlink_to("missing")
    for path in (top, top / name / "rows ü"):
        os.chown(path, 70, 71)


def write(tree, folder):
    """Make `folder`/target with two backups of one volume and a backup of another. Return their rows and files."""
    (folder / "target").mkdir()
    (folder / "password").write_text("a throw-away password\n")
    backups = {}
    with tempfile.TemporaryDirectory() as scratch, running(tree, Path(scratch)) as site:
        set_up(site, folder, "--new")
        # Since 0.5.0, the target stores who owns each repository, and other clusters list its backups under that name.
        owner = {"Cluster": site.ask("GET", "/v1/volumes/backups/target").get("Cluster")}
        for volume, days in (("db", ("monday", "tuesday")), ("größe,1", ("friday",))):
            site.node.done(tree, f"volume create {volume} --class files --size 64MiB")
            site.node.done(tree, f"volume protect {volume}")  # Since 0.6.0, a recovery brings such a setting back.
            for day in days:
                with mounted(site, volume) as path:
                    _add_files(path, day)
                    files = files_below(path)
                site.node.done(tree, f"volume backup create {volume}")
                (row,) = (row for row in listed(site) if row["ID"] not in backups)
                backups[row["ID"]] = {"listed": row | owner, "files": files}
    (folder / "target/volstore/reserve").unlink()  # This large file only holds room for a prune.
    return list(backups.values())
