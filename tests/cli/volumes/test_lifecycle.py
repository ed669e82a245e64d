"""A volume's life by the command line and the Python client, with a model of a driver behind the servers."""

import asyncio
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cli.conftest import read, write
from tests.process.agents import until
from tests.registry.api.lifecycle.agent import Agent
from tests.registry.http.conftest import SETTINGS, quiet_log, serve
from tests.registry.http.guarded import MANAGEMENT
from volstore.cli.repository import apply
from volstore.cli.volumes import snapshots
from volstore.client import (
    Client,
    Connection,
    Operation,
    OperationFailed,
    Schedule,
    Snapshot,
    SyncClient,
    Volume,
    VolumeClass,
)
from volstore.registry.core.schedules.commands import RunSchedules

__all__ = ["quiet_log"]

MIB = 2**20
FAST = {"Name": "fast", "PluginID": "p", "DefaultSize": MIB, "MaxSize": 64 * MIB, "Secrets": {"key": "hush"}}
FILE = """
type         = "csi"
id           = "logs"
name         = "logs"
plugin_id    = "p"
capacity_min = "{size}"
capability {{
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}}
"""


@pytest.fixture
async def agent(monkeypatch):
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=5.0)):
        monkeypatch.setenv("VOLSTORE_ADDR", api.url)
        monkeypatch.setenv("VOLSTORE_TOKEN", MANAGEMENT)
        async with Agent(api).running() as running:
            running.driver = await running.runs("p")
            await running.admin("PUT", "/v1/class/fast", FAST | {"KeepDeleted": "0"})
            yield running


@pytest.fixture
def volume(cli, agent):
    async def run(words, code=0):
        result = await cli("volume", *words.split())
        assert result.code == code, result
        return result.stderr if code else result.stdout

    return run


async def test_a_volume_of_a_class_goes_through_its_life(volume, agent):
    assert await volume("create db --class fast --size 2MiB") == "Created external volume pid-1 with ID db\n"
    assert await volume("create db --class fast") == "Created external volume pid-1 with ID db\n"
    assert await volume("expand db --size 3MiB") == 'Expanded volume "db" to 3.0 MiB\n'
    assert await volume("expand db --size 1MiB") == 'Volume "db" has 3.0 MiB already\n'
    assert "the largest of class fast is 64 MiB" in await volume("expand db --size 1GiB", 1)
    agent.driver.disks["pid-1"].data = "monday's"
    assert (await volume("snapshot create db monday -secret more=1")).split("\n")[1].startswith("pid-2 ")
    assert agent.driver.calls[-1][1]["secrets"] == {"key": "hush", "more": "1"}
    agent.driver.disks["pid-1"].data = "today's"
    await volume("create old --from-snapshot monday")
    await volume("create new --clone db")
    assert [disk.data for disk in agent.driver.disks.values()] == ["today's", "monday's", "today's"]
    shown = await volume("status db")
    assert ("Class " in shown, "\nmonday  db " in shown, "hush" in shown) == (True, True, False)
    assert "pid-2        pid-1" in await volume("snapshot list -plugin p")
    assert "pid-3" in await volume("status -verbose")
    assert "volume not found" in await volume("delete d", 1)
    for id in ("db", "old", "new"):
        assert await volume(f"delete {id}") == f'Successfully deleted volume "{id}"!\n'
    assert (await volume("snapshot list")).endswith(" deleted\n")
    assert "Created" in await volume("create again --from-snapshot monday")
    assert "exists already" in await volume("create again --from-snapshot monday")
    await volume("delete again")
    assert await volume("snapshot delete db/monday") == 'Successfully deleted snapshot "db/monday"!\n'
    assert await volume("snapshot delete p pid-2") == ""
    assert (agent.driver.disks, agent.driver.snapshots) == ({}, {})


async def test_a_snapshot_is_not_taken_twice_gets_its_volumes_parameters_and_can_be_forgotten(volume, cli, agent):
    await volume("create db --class fast")
    await volume("snapshot schedule db --parameter detached=true")
    await volume("snapshot create db monday")
    assert agent.driver.calls[-1][1]["parameters"] == {"detached": "true"}
    assert "exists already" in (await cli("volume", "snapshot", "create", "db", "monday")).stderr
    assert "its ID there is pid-2" in await volume("snapshot forget monday")
    assert (await volume("snapshot list --json"), list(agent.driver.snapshots)) == ("[]\n", ["pid-2"])
    await volume("snapshot schedule db --as-class")
    await volume("snapshot create db tuesday")
    assert agent.driver.calls[-1][1]["parameters"] == {}


async def test_created_volumes_are_exported_and_applied_without_a_change(volume, agent):
    for size in ("1MiB", "2MiB"):
        write("logs.hcl", FILE.format(size=size))
        assert await volume("create logs.hcl") == "Created external volume pid-1 with ID logs\n"
    assert agent.driver.disks["pid-1"].size == 2 * MIB
    await volume("create db --class fast")
    await volume("create copy --clone db")
    write("all.hcl", await volume("export"))
    assert await volume("apply all.hcl") == "3 unchanged\n"
    assert await volume("apply logs.hcl") == "1 unchanged\n"
    await volume("register all.hcl")
    assert agent.api.registry.state.volume("default", "db").secrets == {"key": "hush"}


async def test_a_detached_operation_is_listed_waited_for_and_cancelled(volume, agent):
    agent.open.clear()
    first, second = [(await volume(f"create {id} --class fast --detach")).strip() for id in ("a", "b")]
    assert "creating the disk" in await volume(f"operation status {first}")
    assert [one["ID"] for one in json.loads(await volume("operation list --json"))] == [first, second]
    await volume(f"operation cancel {second}")
    agent.open.set()
    assert await volume(f"operation wait {first}") == f"Operation {first} is done\n"
    assert "was cancelled" in await volume(f"operation wait {second}", 1)


async def test_to_delete_a_volume_that_is_being_created_succeeds(volume, agent):
    agent.open.clear()
    await volume("create db --class fast --detach")
    deleting = asyncio.ensure_future(volume("delete db"))
    await until(lambda: agent.api.registry.state.lifecycle.creating("default", "db").cancelled, what="it is cancelled")
    agent.open.set()
    assert await deleting == 'Successfully deleted volume "db"!\n'


async def test_a_schedule_is_set_changed_shown_and_turned_off(volume, agent):
    await volume("create db --class fast")
    assert (await volume("snapshot schedule db")).startswith("No schedule")
    assert "needs both" in await volume("snapshot schedule db --every 6h", 2)
    assert "every 6h, kept for 7d" in await volume("snapshot schedule db --every 6h --keep 7d")
    assert "every 6h, kept for 2d" in await volume("snapshot schedule db --keep 48h")
    assert "at least the 6h" in await volume("snapshot schedule db --keep 1h", 1)
    agent.faults["CreateSnapshot"] = ("INVALID_ARGUMENT", "no room", False)
    agent.api.registry.apply(RunSchedules())
    await until(lambda: agent.api.registry.state.schedules.of("default", "db").error, what="the snapshot fails")
    assert "no room" in (await volume("status db")).partition("Problems")[2]
    await agent.admin("PUT", "/v1/class/fast", FAST | {"SnapshotSchedule": {"Every": "1h", "Keep": "1d"}})
    assert (await volume("snapshot schedule db --off")).startswith("No schedule")
    assert "every 1h, kept for 1d (class fast)" in await volume("snapshot schedule db --as-class")


@pytest.mark.parametrize(
    ("words", "fault"),
    [
        ("create db", "an ID with --class"),
        ("create db --class fast --size 0", "more than 0"),
        ("create db --class fast --size big", "is not a size"),
        ("create db --clone a --from-snapshot b", "give --from-snapshot or --clone"),
        ("delete db --force", "volume deregister"),
        ("delete db --secret hush", "KEY=VALUE"),
        ("delete db --secret key=hush,2", "no comma"),
        ("snapshot schedule db --off --every 1h", "or --off"),
    ],
)
async def test_wrong_arguments_are_named(volume, words, fault):
    said = await volume(words, 2)
    assert (fault in said, "hush" in said) == (True, False), said


async def test_exported_files_grow_their_disks_and_never_take_that_back(volume, agent, cli):
    ids = [f"v{number}" for number in range(101)]
    for part in (ids[:1], ids[1:]):
        body = {"Volumes": [{"ID": id, "Class": "fast"} for id in part]}
        assert (await agent.admin("PUT", f"/v1/volume/csi/{part[0]}/create", body))[0] == 200
    one = await volume("export v0")
    write("all.hcl", (await volume("export")).replace('capacity_min = "1MiB"', 'capacity_min = "2MiB"'))
    assert (await volume("apply all.hcl")).endswith("101 changed\n")
    assert {disk.size for disk in agent.driver.disks.values()} == {2 * MIB}
    again = await cli("volume", "apply", "all.hcl")
    assert (again.stdout, again.stderr) == ("101 unchanged\n", "")
    write("old.hcl", one)
    assert "take capacity out of its file" in await volume("apply old.hcl", 1)
    write("new.hcl", one.replace("1MiB", "3MiB"))
    await volume("apply new.hcl")
    assert max(disk.size for disk in agent.driver.disks.values()) == 3 * MIB


async def test_a_created_volume_is_pruned_brought_back_and_renamed_with_its_disk(volume, agent):
    for id in ("db", "other"):
        await volume(f"create {id} --class fast")
    await volume("export -o git")
    exported, prune = read("git/default/db.hcl"), "apply --yes --prune --namespace=default git"
    write("git/default/db.hcl", 'type = "csi"\nid = "db"\nclass = "fast"\n')
    assert "write: external_id = " in await volume(prune, 1)
    write("git/default/db.hcl", re.sub(r"(external_id *= \")", r"\1wrong", exported))
    assert "its external ID cannot be updated" in await volume(prune, 1)
    Path("git/default/db.hcl").unlink()  # noqa: ASYNC240
    assert "1 deregistered" in await volume(prune)
    for id, done in (("db", "1 restored"), ("renamed", "1 moved"), ("db", "1 moved")):
        write("git/default/db.hcl", exported.replace('"db"', f'"{id}"', 1))
        assert done in await volume(prune)
    assert (await volume("export db"), len(agent.driver.disks)) == (exported, 2)


@pytest.mark.parametrize("fails", [False, True])
async def test_apply_waits_for_a_driver_that_grows_disks_slowly(volume, agent, cli, monkeypatch, fails):
    await volume("create db --class fast")
    write("db.hcl", (await volume("export db")).replace('capacity_min = "1MiB"', 'capacity_min = "2MiB"'))
    if fails:
        agent.faults["ControllerExpandVolume"] = "OUT_OF_RANGE", "the pool is full", False
    wait_for = apply.wait_for
    loop = asyncio.get_running_loop()

    def let_the_driver_answer(client, operation_id):
        loop.call_soon_threadsafe(agent.open.set)
        return wait_for(client, operation_id)

    monkeypatch.setattr(apply, "wait_for", let_the_driver_answer)
    agent.open.clear()

    result = await cli("volume", "apply", "db.hcl")

    assert "deregister" not in result.stderr
    assert (result.code, "the pool is full" in result.stderr) == (int(fails), fails)
    assert [disk.size for disk in agent.driver.disks.values()] == [MIB if fails else 2 * MIB]


async def test_the_history_shows_schedules_and_tells_a_delete_from_a_deregister(volume):
    await volume("create db --class fast")
    for words in ("--off", "--off", "--as-class", "--every 6h --keep 48h"):
        await volume(f"snapshot schedule db {words}")
    await volume("snapshot create db monday")
    await volume("snapshot delete monday")
    await volume("delete db")
    assert [line[21:].split(", by ")[0] for line in (await volume("history db")).splitlines()] == [
        "created",
        'updated: snapshot_schedule "" → "off"',
        'updated: snapshot_schedule "off" → ""',
        'updated: snapshot_schedule "" → "every 6h, kept for 48h"',
        "snapshot monday taken",
        "snapshot monday deleted",
        "deleted with its disk",
    ]
    assert "it was deleted with its disk" in await volume("status db", 1)


async def test_the_python_client_has_typed_calls(agent):
    async with Client(Connection(agent.api.url, token=MANAGEMENT)) as client:
        await client.put_class({**FAST, "Name": "timed", "SnapshotSchedule": {"Every": "1h", "Keep": "2h"}})
        assert [one.id for one in await client.find(VolumeClass)] == ["fast", "timed"]
        assert (await client.read(VolumeClass, "timed")).snapshot_schedule == Schedule("1h0m0s", "2h0m0s")
        agent.open.clear()
        made = await client.create({"ID": "db", "Class": "fast"}, progress=lambda operation: agent.open.set())
        assert (made.capacity, (await client.expand("db", 2 * MIB)).capacity) == (MIB, 2 * MIB)
        snapshot = await client.create_snapshot("db", "s")
        assert (snapshot.is_ready, await client.find(Snapshot, volume_id="db")) == (True, [snapshot])
        agent.faults["DeleteVolume"] = ("FAILED_PRECONDITION", "it has snapshots", False)
        with pytest.raises(OperationFailed, match="it has snapshots"):
            await client.destroy("db")
        assert [one.state for one in await client.find(Operation)] == ["done", "done", "done", "failed"]
    agent.faults.clear()

    def clean_up():
        plain = SyncClient(Connection(agent.api.url, token=MANAGEMENT))
        plain.schedule_snapshots("db", "")
        plain.delete_snapshot(snapshot)
        plain.destroy("db")
        plain.delete_class("fast")
        return plain.find(Volume), plain.find(Snapshot)

    assert await asyncio.to_thread(clean_up) == ([], [])


def test_a_snapshot_with_an_impossible_date_is_listed(capsys):
    row = {"Name": "monday", "ID": "s", "SizeBytes": 1, "IsReady": True, "ExternalSourceVolumeID": "disk-1"}
    snapshots._table_as_nomads([row | {"CreateTime": 1_798_261_292_000}], verbose=False)
    assert "disk-1" in capsys.readouterr().out


async def test_rm_takes_what_ls_prints_and_its_f_skips_no_check(volume, agent):
    assert await volume("ls -q") == ""
    for name in "abc":
        await volume(f"create {name} --class fast")
    await volume("protect b")
    listed = await volume("ls -q")
    assert listed == "a\nb\nc\n"
    refused = await volume(f"rm -f {listed}", 1)
    assert "b: Error deleting volume" in refused
    assert "protected" in refused
    assert await volume("ls -q") == "b\n"
    assert "--quiet lists only IDs" in await volume("ls -q --json", 2)


async def test_a_repeated_create_tells_a_person_only_that_the_volume_exists(volume, cli, monkeypatch):
    await volume("create db --class fast")
    monkeypatch.setattr("volstore.cli.volumes.overview.on_terminal", lambda: True)
    repeated = await cli("volume", "create", "db", "--class", "fast")
    assert (repeated.code, repeated.stdout, "exists already" in repeated.stderr) == (0, "", True)
