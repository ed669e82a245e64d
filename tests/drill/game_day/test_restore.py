"""A game day fails unless the latest backup restores to what the real registry had. The cluster has TLS and tokens."""

import os
import re
import socket
import subprocess
import sys
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from tests.drill.helpers import left_of
from tests.registry.backup.storage import bucket
from volstore.drill.exchange import Exchange
from volstore.drill.game_day import report, restore, sandbox
from volstore.drill.game_day.run import is_recent, play
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import Backups, run
from volstore.registry.backup.archive import pack, unpack
from volstore.registry.backup.destinations import destination_at
from volstore.registry.server.config.keys import create_keys

pytestmark = pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine
NAME = "volstore-20270101T000000Z.snap"
VOLUME = '{{"ID": "{}", "Name": "db", "PluginID": "p", "Secrets": {{"password": "hunter2"}}, "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}}'  # noqa: E501


class Owned(LocalTarget):
    """One server with a volume before its backup, and another after it. `store` gets both states' files."""

    backups = None

    def __init__(self, folder, backups, store, **settings):
        super().__init__(1, folder, settings=settings, own_network=False)
        self.backups, self._store = backups, store

    async def start(self):
        await super().start()
        exchange = Exchange(self.access)

        async def ask(method, path, body=""):
            answer = await exchange.ask(method, self.nodes[0].url, path, body=body.encode() or None, within=60)
            assert answer.status == 200, answer.text
            return answer.body

        await ask("PUT", "/v1/plugin/csi/p", "{}")
        files = []
        for id in ("early", "late"):
            await ask("PUT", f"/v1/volume/csi/{id}", VOLUME.format(id))
            files.append(await ask("GET", "/v1/operator/snapshot"))
        await exchange.close()
        self._store(*files)


async def played(folder, backups=None, change=lambda early, late: early, **settings):
    if why := await restore.why_not_isolated():
        pytest.skip(why)
    for name in ("report", "backups"):
        (folder / name).mkdir()
    backups = replace(Backups(str(folder / "backups")), **backups or {})

    def store(*files):
        if (content := change(*files)) is not None:
            destination_at(backups.place).write(NAME, content)

    target = Owned(folder / "report", backups, store, **settings)
    day = await play([], target, 1, folder / "report", None, print, is_throw_away=False, impossible={})
    assert left_of(os.getpid()) == []
    assert "hunter2" not in report.html(day) + "".join(file.read_text() for file in (folder / "report").iterdir())
    return day


@pytest.mark.parametrize(
    ("limit", "check"),
    [("max_age", "The latest backup is recent enough"), ("max_restore_time", "The restore is quick enough")],
)
async def test_a_missed_objective_of_the_backup_fails_the_game_day(tmp_path, limit, check):
    day = await played(tmp_path, {limit: 1e-6})
    assert [one.name for part in day.parts for one in part.checks if not one.passed] == [check]


@pytest.mark.parametrize(("minutes", "passes"), [(119, True), (121, False)])
def test_a_backup_is_recent_for_two_hours(minutes, passes):
    check = is_recent("1970-01-01T00:00:00Z", minutes * 60, Backups("").max_age)
    assert (check.passed, check.detail) == (passes, f"it is {minutes} min old; the objective is 2h")


def failures(day):
    return " ".join(" ".join([c.detail, *c.history]) for part in day.parts for c in part.checks if not c.passed)


def under_another_header(content, **fields):
    meta, state = unpack(content)
    return pack(replace(meta, **fields), [state])


async def test_the_backup_is_compared_at_its_own_index_although_the_owner_has_written_since(tmp_path):
    day = await played(
        tmp_path, {"through": {"s0": ["false"], "s1": ["env", f"PATH={Path(sys.executable).parent}:/bin"]}}
    )
    assert day.passed, failures(day)
    assert (day.restored.volumes, day.own.before, day.restored.address) == (1, 2, f"{tmp_path}/backups/{NAME} on s1")
    assert "the backups on s0 can't be listed" in report.html(day)
    assert re.search(r"was restored in \d.* and matched the real registry", report.verdict(day)[2])


async def test_an_encrypted_backup_in_a_bucket(tmp_path, monkeypatch):
    create_keys(key := tmp_path / "keys")
    with bucket(monkeypatch) as name:
        day = await played(tmp_path, {"place": f"s3://{name}/main", "key_file": key}, backup_key_file=str(key))
    assert day.passed, failures(day)
    assert day.restored.address == f"s3://{name}/main/{NAME}"


@pytest.mark.parametrize(("has_key", "said"), [(False, "name your stored copy"), (True, "other lacks")])
async def test_without_the_right_key_nothing_is_broken(tmp_path, has_key, said):
    for name in ("keys", "other"):
        create_keys(tmp_path / name)
    day = await played(
        tmp_path, {"key_file": tmp_path / "other" if has_key else None}, backup_key_file=str(tmp_path / "keys")
    )
    assert [part.outcome for part in day.parts] == ["failed", "not run", "passed"]
    assert said in failures(day)


BROKEN = {
    "there is no registry backup": lambda early, late: None,
    "it is cut off": lambda early, late: early[:-200],
    "is from the cluster other": lambda early, late: under_another_header(early, cluster_id="other"),
    "no server can rebuild the registry": lambda early, late: under_another_header(early, index=10**6),
    "volume default/late: removed": lambda early, late: under_another_header(early, index=unpack(late)[0].index),
}


@pytest.mark.parametrize("said", BROKEN)
async def test_a_broken_backup_fails_the_game_day(tmp_path, said):
    day = await played(tmp_path, change=BROKEN[said])
    assert not day.passed
    assert said in failures(day)
    assert "restored and matched" not in " ".join(report.verdict(day))


@pytest.mark.parametrize(
    ("kind", "name", "change", "is_expected"),
    [
        ("setting", "failover", "changed", True),
        ("setting", "history", "changed", True),
        ("setting", "bootstrap", "changed", False),
        ("node", "a", "changed", True),
        ("node", "a", "removed", False),
        ("volume", "default/a", "changed", False),
        ("token", "a", "removed", False),
    ],
)
def test_only_what_a_restore_changes_on_purpose_may_differ(kind, name, change, is_expected):
    assert restore.is_expected({"Kind": kind, "Name": name, "Change": change}) == is_expected


async def test_a_backup_with_nodes_fences_receivers_and_a_bin_restores_without_surprises(tmp_path):
    if why := await restore.why_not_isolated():
        pytest.skip(why)
    with tarfile.open(Path(__file__).parents[2] / "releases/recorded/8597ea1c/story.tar.xz") as story:
        story.extract("plain/backup.snap", tmp_path)
    backup, after = tmp_path / "plain/backup.snap", tmp_path / "after.snap"
    assert await run([*restore._SANDBOX, str(backup), str(after), str(tmp_path / "log")], 100) == "31"
    differences = await restore._differences(backup, after, None, "")
    assert {row["Kind"] for row in differences} == {"kept volume", "setting"}
    assert all(map(restore.is_expected, differences))


async def test_the_restore_runs_where_nothing_of_this_machine_can_be_reached():
    if why := await restore.why_not_isolated():
        pytest.skip(why)
    with socket.create_server(("127.0.0.1", 0)) as receiver:
        program = f"""
import re
import socket, sys
from {sandbox.__name__} import main, __dict__ as names
names["_restore"] = lambda *files: socket.socket().connect_ex({receiver.getsockname()}) == 0
sys.exit(main())
"""

        def reaches(*options):
            return subprocess.run([sys.executable, "-c", program, *options], capture_output=True, check=True).stdout

        assert (reaches(), reaches("--open")) == (b"False", b"True")


async def test_a_real_backup_is_never_restored_without_that_isolation(tmp_path, monkeypatch):
    async def refused():
        return "this user can't make a network namespace here"

    monkeypatch.setattr("volstore.drill.game_day.run.why_not_isolated", refused)
    day = await played(tmp_path)
    assert [part.outcome for part in day.parts] == ["failed", "not run", "passed"]
    assert "run the game day as root" in failures(day)
