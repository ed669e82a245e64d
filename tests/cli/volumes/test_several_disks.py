"""A name that has had several disks is never resolved in silence."""

import json
from dataclasses import replace

import pytest

from tests.cli.volumes.helpers import WRITABLE
from tests.registry.http.conftest import SETTINGS, quiet_log

__all__ = ["quiet_log"]


@pytest.fixture
def by_hand(monkeypatch):
    def begin():
        for name in ("has_terminal", "is_typed_by_hand"):
            monkeypatch.setattr(f"volstore.terminal.questions.{name}", lambda: True)
        monkeypatch.setattr("volstore.cli.volumes.kept.has_terminal", lambda: True)

    return begin


async def deleted_twice(run):
    for _ in range(2):
        await run("create db --class fast")
        await run("delete db")


def disk_of(cluster, id):
    return cluster.api.registry.state.volume("default", id).external_id


async def test_a_person_must_choose(run, cli, cluster, by_hand):
    await deleted_twice(run)
    by_hand()
    refused = await run("restore db", code=1)
    assert all(word in refused for word in ("deleted 20", "restore --disk=pid-1 -- db", "restore --disk=pid-2 -- db"))
    assert "pid-1" in await run("bin empty db", stdin="n\n", code=1)
    assert (await cli("volume", "restore", "db", "--disk", "pid-1")).stderr == ""
    assert disk_of(cluster, "db") == "pid-1"


@pytest.mark.parametrize("verb", ["delete", "deregister"])
async def test_a_program_must_choose_too(run, cli, cluster, verb):
    for words in ("create db --class fast", "delete db", "create db --class fast", f"{verb} db"):
        await run(words)
    assert (await cluster.admin("PUT", "/v1/volume/csi/db/restore"))[0] == 409
    _, _, latest = (await run("restore db", code=1)).splitlines()
    await run(latest.partition("volstore volume ")[2])
    assert disk_of(cluster, "db") == "pid-2"
    assert "volume restore --disk=pid-2 -- db" in (await cli("volume", "delete", "db")).stderr
    assert "pid-1" in await run("bin forget db", code=1)


async def test_the_bin_lists_kept_volumes_and_spares_them(run, cli, cluster):
    for id, kind, verb in (("a", "fast", "delete"), ("b", "fast", "deregister"), ("c", "plain", "deregister")):
        await run(f"create {id} --class {kind}")
        await run(f"{verb} {id}")
    assert [line.split()[-1] for line in (await run("bin list")).splitlines()] == ["Destroyed", "UTC", "never", "never"]
    for words, ids in (("b", "b"), ("", "abc"), ("--filter InBin==true", "a")):
        assert [row["ID"] for row in json.loads(await run(f"bin list --json {words}"))] == list(ids)
    for words in ("a b c", "b", "", "--disk pid-2"):
        emptied = await cli("volume", "bin", "empty", *words.split())
        assert emptied.code == (1 if words else 0)
        assert "--kept" in emptied.stderr
        assert sorted(cluster.driver.disks) == ["pid-2", "pid-3"]
    await run("bin empty --kept b c")
    assert (cluster.driver.disks, await run("bin list")) == ({}, "")


async def test_several_entries_go_at_once(run):
    for id in "ab":
        await run(f"create {id} --class plain")
        await run(f"deregister {id}")
    assert "no volume nothing" in await run("bin forget a nothing b", code=1)
    assert await run("bin list") == ""


async def test_several_snapshots_go_at_once(run):
    await run("create db --class plain")
    for name in ("p", "a", "b", "c", "d", "e", "f"):
        await run(f"snapshot create db {name}")
    ids = {row["Name"]: row["ID"] for row in json.loads(await run("snapshot list --json"))}
    assert await run(f"snapshot delete p {ids['a']}") == ""  # Nomad's form, although a snapshot is called p
    await run("snapshot delete b db/c")
    assert '"nothing"' in await run("snapshot delete d nothing p", code=1)
    await run("snapshot forget e f")
    assert await run("snapshot list") == ""


async def test_snapshots_follow_their_disk(run, cli, cluster):
    await run("create db --class fast")
    await run("snapshot create db monday")
    await run("delete db")
    await run("create db --class fast")
    assert "former disk pid-1" in await run("snapshot list db")
    await run("restore db --as old")
    assert await run("snapshot list db") == ""
    assert ["\nSnapshots\n" in await run(f"status {id}") for id in ("db", "old")] == [False, True]
    assert (await run("snapshot list old")).splitlines()[1].split()[:2] == ["monday", "old"]
    assert "monday" in await run("snapshot list old --namespace *")
    assert "which is volume old now" in await run("revert db monday", code=1)
    first_use = {"Snapshot": "old/monday"}
    assert (await cluster.admin("PUT", "/v1/volume/csi/copy/first-use", first_use))[0] == 200
    assert "earlier disk" in (await cli("volume", "revert", "db", "pid-2")).stderr
    await run("revert old monday")


@pytest.mark.parametrize("is_destroyed", [False, True])
async def test_a_file_from_before_a_revert_is_outdated(run, cli, is_destroyed):
    await run("create db --class plain")
    await run("snapshot create db monday")
    file = await run("export db")
    await run("revert db monday")
    assert 'present data is on "pid-3"' in await run("register -", stdin=file, code=1)
    if is_destroyed:
        await run("bin empty --yes")
    refused = await cli("volume", "apply", "-", stdin=file.encode())
    assert (refused.code, "deregister" in refused.stderr) == (1, False)
    assert 'present data is on "pid-3"' in refused.stderr
    await run("deregister db")
    file += "\nsecrets {}\n"
    planned = await cli("volume", "apply", "--dry-run", "-", stdin=file.encode())
    applied = await cli("volume", "apply", "-", stdin=file.encode())
    if is_destroyed:
        assert (applied.code, 'volume "pid-1" could not be found' in applied.stderr) == (1, True)
    else:
        for result in (planned, applied):
            assert 'outdated disk "pid-1", and the data that it last had is on "pid-3"' in result.stderr


async def test_a_file_with_a_source_names_the_kept_disk(run, cli):
    await run("create source --class plain")
    await run("snapshot create source monday")
    file = b"""type = "csi"\nid = "db"\nname = "db"\nplugin_id = "p"\nsnapshot_id = "pid-2"
        capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}"""
    assert "Warning" not in (await cli("volume", "create", "-", stdin=file)).stderr
    await run("deregister db")
    again = await cli("volume", "create", "-", stdin=file)
    assert (again.code, again.stderr.count('the data that it last had is on the disk "pid-3"')) == (0, 1)


async def test_a_failed_delete_may_have_taken_files(run, cli, cluster):
    await run("create db --class fast")
    await run("delete db")
    cluster.faults["DeleteVolume"] = ("FAILED_PRECONDITION", "a file is append-only", False)
    await run("bin empty --yes", code=1)
    assert "files may be missing" in await run("bin list")
    assert "files may be missing" in (await cli("volume", "restore", "db")).stderr


async def test_a_cancel_says_that_a_delete_may_go_on(run, cli, cluster):
    await run("create db --class plain")
    cluster.open.clear()
    operation = (await run("delete db --detach")).strip()
    cancelled = await cli("volume", "operation", "cancel", operation)
    assert (cancelled.code, "may still do so" in cancelled.stderr) == (0, True)
    cluster.open.set()


@pytest.fixture
def small_quota(monkeypatch):
    monkeypatch.setattr("tests.cli.volumes.conftest.SETTINGS", replace(SETTINGS, namespace_bytes=10_000))


async def test_a_full_namespace_says_what_it_forgets_and_what_fills_it(small_quota, cluster):
    rules = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'
    await cluster.admin("PUT", "/v1/acl/policy/ci", {"Name": "ci", "Rules": rules})
    secret = (await cluster.admin("PUT", "/v1/acl/token", {"Type": "client", "Policies": ["ci"]}))[1]["SecretID"]

    async def job(id, verb):
        volume = {"ID": id, "Name": id, "PluginID": "p", "Secrets": {"key": "x" * 4000}, **WRITABLE}
        driver = cluster.drivers["p"]
        body = volume if verb else volume | {"ExternalID": driver._new(driver.disks, id, 100).id}
        status, answer = await cluster.admin("PUT", f"/v1/volume/csi/{id}{verb}", {"Volumes": [body]}, secret)
        await cluster.admin("DELETE", f"/v1/volume/csi/{id}", secret=secret)
        return status, str(answer)

    registers = [await job(f"r{number}", "") for number in range(6)]
    assert [(status, "were forgotten" in text) for status, text in registers] == [(200, n > 2) for n in range(6)]
    creates = [await job(f"c{number}", "/create") for number in range(4)]
    assert [(status, "bin empty --kept" in text) for status, text in creates] == [(200, False)] * 3 + [(413, True)]


async def test_a_volume_goes_forward_again_after_its_former_disk_was_looked_at(run, cli):
    await run("create db --class fast")
    for name in ("monday", "tuesday"):
        await run(f"snapshot create db {name}")
    await run("revert db monday")
    await run("restore db --as old")
    forward = await cli("volume", "revert", "db", "tuesday")
    assert (forward.code, "earlier disk" in forward.stderr) == (0, True)


@pytest.mark.parametrize("words", ["db", ""])
async def test_several_disks_are_listed_before_they_are_destroyed(run, cli, cluster, words):
    await deleted_twice(run)
    assert ("give --yes" in await run(f"bin empty {words}", code=1), len(cluster.driver.disks)) == (True, 2)
    emptied = await cli("volume", "bin", "empty", "--yes", *words.split())
    assert [line.split()[:2] for line in emptied.stderr.splitlines()[2:4]] == [["db", "pid-1"], ["db", "pid-2"]]
    assert (emptied.code, cluster.driver.disks) == (0, {})
