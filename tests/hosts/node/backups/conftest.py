"""The jobs of backups with the real restic. Plain directories stand in for volumes, and the test plays the servers."""

import asyncio
import contextlib
import os
import shutil
import stat
import subprocess

import msgspec
import pytest

from tests.hosts.node.backups.keys import cheapen
from tests.hosts.node.backups.servers import program
from volstore.hosts.node.backups import reserve
from volstore.hosts.node.backups.jobs import BackupJobs
from volstore.hosts.node.lifecycle.jobs import Job
from volstore.hosts.node.moments.passes import UNCHANGED, Pass, Reading
from volstore.protocol import backup_jobs
from volstore.protocol.backup_jobs import Catalogue, Check, Prune, Report, Restore, Save, Setup, Source
from volstore.protocol.work import Operation

PASSWORD = "planted-password"
FOLDER = "db1-0a"
_KINDS = {
    Setup: backup_jobs.SETUP,
    Save: backup_jobs.SAVE,
    Restore: backup_jobs.RESTORE,
    Prune: backup_jobs.PRUNE,
    Check: backup_jobs.CHECK,
}


class Node:
    """`volume` has the files of db1. `passes` has what each pass over it gave, and `after_pass` may raise."""

    def __init__(self, folder):
        self.folder, self.volume, self.place = folder, folder / "db1", folder / "target"
        self.volume.mkdir(exist_ok=True)
        self.target, self.secrets = str(self.place), {"RESTIC_PASSWORD": PASSWORD}
        self.repository = self.place / FOLDER
        self.jobs = BackupJobs(self, folder / "home", "a")
        self.passes, self.progress, self.after_pass = [], [], lambda: None

    async def read(self, namespace, volume, one_pass, *, pause_seconds, exclude):
        self.passes.append(await one_pass(Pass(str(self.volume))))
        self.after_pass()
        if pause_seconds:
            self.passes.append(await one_pass(Pass(str(self.volume), self.passes[-1])))
        return Reading(self.passes[-1], UNCHANGED)

    @contextlib.asynccontextmanager
    async def held(self, namespace, volume):
        (self.folder / volume).mkdir(exist_ok=True)
        yield str(self.folder / volume)

    async def attempt(self, shape, **fields):
        given = msgspec.to_builtins(shape(**{"target": self.target, "namespace": "default", **fields}))
        operation = Operation(
            id=fields.get("mount", "o"),
            attempt=1,
            kind=_KINDS[shape],
            plugin_id="",
            lease_ns=1,
            args={"job": given},
            secrets=self.secrets,
        )
        result = await self.jobs.functions[operation.kind](Job(operation, lambda *told: self.progress.append(told)))
        return msgspec.json.decode(result["report"], type=Catalogue if shape is Setup else Report)

    def do(self, shape, **fields):
        return asyncio.run(self.attempt(shape, **fields))

    def save(self, **fields):
        return self.do(
            Save, **{"folder": FOLDER, "source": Source(volume="db1"), "definition": {"id": "db1"}, **fields}
        )

    def restore(self, id, mount="new"):
        return self.do(Restore, folder=FOLDER, id=id, mount=mount)

    def must_restore(self, id):
        """The backup comes back as the volume is now."""
        assert self.restore(id, f"new-{id}") == Report()
        assert described(self.folder / f"new-{id}") == described(self.volume)

    def by_hand(self, *arguments):
        """The command and the environment of a user who runs restic on db1's repository."""
        variables = {**self.secrets, "PATH": os.environ["PATH"], "RESTIC_REPOSITORY": f"{self.target}/{FOLDER}"}
        return {"args": ["restic", "--no-cache", *arguments], "env": variables}

    def restic(self, *arguments):
        return subprocess.run(**self.by_hand(*arguments), capture_output=True, text=True, check=True).stdout


def described(top):
    """All that a restore must bring back of a tree."""
    found = {}
    for path in (top, *top.rglob("*")):
        facts = path.lstat()
        is_file = stat.S_ISREG(facts.st_mode)
        content = path.read_bytes() if is_file else path.readlink() if path.is_symlink() else None
        attributes = {} if path.is_symlink() else {name: os.getxattr(path, name) for name in os.listxattr(path)}
        times_and_links = is_file and (facts.st_mtime_ns, facts.st_nlink)
        found[path.relative_to(top)] = facts.st_mode, facts.st_uid, facts.st_gid, times_and_links, content, attributes
    return found


@contextlib.contextmanager
def on_small_disk(node, size):
    """Move the target onto a file system of its own. Gives a function that fills that to the last byte."""

    def fill():
        with pytest.raises(OSError, match="No space left"), (node.place / "filler").open("ab") as file:
            file.write(bytes(shutil.disk_usage(node.place).total))

    aside = node.place.rename(node.folder / "aside")
    node.place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", node.place], check=True)
    try:
        shutil.copytree(aside, node.place, dirs_exist_ok=True)
        yield fill
    finally:
        subprocess.run(["umount", node.place], check=True)


@pytest.fixture(scope="session")
def first_backup(tmp_path_factory):
    """A target with one backup of db1. Making a repository takes seconds, so the tests copy this target."""
    program("restic")
    node = Node(tmp_path_factory.mktemp("first"))
    node.place.mkdir()
    (node.volume / "rows").write_bytes(os.urandom(300_000))
    assert node.do(Setup, may_create=True) == Catalogue(created=True)
    made = node.save(may_create=True).made
    (node.place / "volstore/reserve").unlink()
    for key in list(node.place.glob("*/keys/*")):
        cheapen(key, PASSWORD)
    return node.folder, made


@pytest.fixture
def node(first_backup, tmp_path, monkeypatch):
    """A node whose target has the backup `first`."""
    monkeypatch.setattr(reserve, "SIZE", 64 << 10)
    folder, made = first_backup
    for name in ("db1", "target"):
        shutil.copytree(folder / name, tmp_path / name)
    node = Node(tmp_path)
    node.first = made
    return node
