"""The parameter `if`: a write applies only to the object that its sender has read, with the same consequence."""

import json
from dataclasses import replace
from urllib.parse import quote

import pytest

from tests.registry.api.lifecycle.agent import Agent
from tests.registry.core.machine import volume
from tests.registry.http.conftest import SETTINGS, serve
from tests.registry.http.guarded import client
from volstore.registry.core.classes.commands import DeleteClass
from volstore.registry.core.conditions import traits
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.kept.commands import RestoreVolume
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.http.server import conditions

VOLUME = "volume/csi/db"
CLASS = {"PluginID": "p", "DefaultSize": 2**20, "KeepDeleted": "24h"}
WITHOUT_A_CLASS = {
    "ID": "db",
    "PluginID": "p",
    "Name": "db",
    "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
}
SCHEDULE = {"Every": "6h", "Keep": "7d"}


class Cluster:
    def __init__(self, agent):
        self.agent, self.registry = agent, agent.api.registry

    async def ask(self, method, path, body=None, about=None, **more):
        condition = "" if about is None else f"{'&' if '?' in path else '?'}if={quote(json.dumps(about))}"
        return await self.agent.admin(method, f"/v1/{path}{condition}", body, **more)

    async def do(self, method, path, body=None, about=None):
        status, answer = await self.ask(method, path, body, about)
        assert status == 200, answer
        return answer

    async def refusal(self, method, path, body, about):
        """Also checks that nothing has reached the log, or that the log has changed nothing but its index."""
        rows = list(self.registry.state.lifecycle.operations)
        status, text = await self.ask(method, path, body, about)
        assert (status, text.endswith("so nothing was changed")) == (409, True), text
        assert list(self.registry.state.lifecycle.operations) == rows
        return text

    async def create(self):
        await self.do("PUT", f"{VOLUME}/create", {"Volumes": [{"ID": "db", "Class": "fast"}]}, {"CreateIndex": 0})
        return await self.read(VOLUME, "CreateIndex", "ExternalID")

    async def read(self, path, *names):
        found = await self.do("GET", path)
        return {name: found[name] for name in names}

    async def snapshot(self):
        await self.do("PUT", "volumes/snapshot", {"Snapshots": [{"SourceVolumeID": "db", "Name": "monday"}]})
        return (await self.do("GET", "snapshots"))[0]


@pytest.fixture
async def cluster():
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=30)):
        async with Agent(api).running() as agent:
            await agent.runs("p")
            made = Cluster(agent)
            await made.do("PUT", "class/fast", CLASS)
            yield made


WRITES = [
    ("DELETE", VOLUME, None),
    ("DELETE", f"{VOLUME}/delete", None),
    ("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 2**21}),
    ("PUT", f"{VOLUME}/facts", {"Protected": True}),
    ("PUT", f"{VOLUME}/schedule", SCHEDULE),
    ("DELETE", f"{VOLUME}/schedule", None),
    ("PUT", f"{VOLUME}/revert", {"Snapshot": "monday"}),
    ("PUT", f"{VOLUME}/claim", {"Mode": "release", "AllocationID": "a"}),
    ("PUT", f"{VOLUME}/claim", {"Mode": "release", "Holder": "h", "Number": 1, "Force": True}),
    ("DELETE", f"{VOLUME}/detach?node=n1", None),
    ("PUT", f"{VOLUME}/move", {"NodeID": "n1"}),
    ("PUT", f"{VOLUME}/service", {"State": "stopped"}),
    ("PUT", f"{VOLUME}/backup", None),
    ("DELETE", f"{VOLUME}/backup?all=true", None),
    ("PUT", f"{VOLUME}/from-backup", {"Backup": "db", "Revert": True}),
    ("PUT", "volumes/snapshot", {"Snapshots": [{"SourceVolumeID": "db", "Name": "monday"}]}),
]


async def test_no_write_reaches_a_later_volume_of_the_same_id(cluster):
    first = await cluster.create()
    await cluster.do("DELETE", f"{VOLUME}/delete", about=first)
    assert "has been removed" in await cluster.refusal("DELETE", f"{VOLUME}/delete", None, first)
    second = await cluster.create()
    for write in WRITES:
        assert "the present one of that name is another" in await cluster.refusal(*write, first)
    assert await cluster.read(VOLUME, *second) == second


@pytest.mark.parametrize(
    ("shown", "now", "words"),
    [("24h", "0", "destroyed at once"), ("24h", "1h", "for another time"), ("0", "24h", "would now go to the bin")],
)
async def test_a_delete_needs_the_consequence_that_was_shown(cluster, shown, now, words):
    await cluster.do("PUT", "class/fast", CLASS | {"KeepDeleted": shown})
    about = await cluster.create() | await cluster.read(f"{VOLUME}/facts", "KeepDeleted")
    await cluster.do("PUT", "class/fast", CLASS | {"KeepDeleted": now})
    assert words in await cluster.refusal("DELETE", f"{VOLUME}/delete", None, about)
    await cluster.do("DELETE", f"{VOLUME}/delete", about=about | {"KeepDeleted": now})


@pytest.mark.parametrize("field", ["TimeInBin", "KeepDeleted"])
@pytest.mark.parametrize("is_kept", [False, True])
async def test_a_volume_without_a_class_shows_its_day_in_the_bin(cluster, field, is_kept):
    await cluster.do("PUT", f"{VOLUME}/create", {"Volumes": [WITHOUT_A_CLASS]})
    shown, path = await cluster.do("GET", f"{VOLUME}/facts"), f"{VOLUME}/delete"
    if is_kept:
        await cluster.do("DELETE", VOLUME)
        (shown,), path = await cluster.do("GET", "volumes/kept"), f"{VOLUME}/kept"
    assert (shown["TimeInBin"], shown["KeepDeleted"]) == ("24h0m0s", "")
    await cluster.refusal("DELETE", path, None, {"KeepDeleted": "1h"})
    await cluster.do("DELETE", path, about={"KeepDeleted": shown[field]})
    (row,) = await cluster.do("GET", "volumes/kept")
    assert (row["InBin"], row["TimeInBin"]) == (True, "")


async def test_a_promised_day_in_the_bin_is_not_lost_to_a_new_class(cluster):
    await cluster.do("PUT", "class/fast", CLASS | {"KeepDeleted": "0"})
    cluster.registry.apply(RegisterVolumes((volume("db", plugin_id="p", external_id="disk"),)))
    about = {"KeepDeleted": (await cluster.do("GET", f"{VOLUME}/facts"))["TimeInBin"]}
    cluster.registry.apply(SetFacts("default", "db", {"class": "fast"}))
    assert "destroyed at once" in await cluster.refusal("DELETE", f"{VOLUME}/delete", None, about)


async def test_the_applier_decides_about_a_change_that_comes_after_the_first_look(cluster, monkeypatch):
    about, submit = await cluster.create(), cluster.registry.submit

    async def overtaken(command, *more):
        monkeypatch.undo()
        await cluster.do("PUT", "class/fast", CLASS | {"KeepDeleted": "0"})
        return await submit(command, *more)

    monkeypatch.setattr(cluster.registry, "submit", overtaken)
    text = await cluster.refusal("DELETE", f"{VOLUME}/delete", None, about | {"KeepDeleted": "24h"})
    assert "destroyed at once" in text


async def test_what_a_dialog_does_not_show_may_change(cluster):
    about = await cluster.create() | {"KeepDeleted": "1d"}
    before = await cluster.read(VOLUME, "ModifyIndex")
    await cluster.do("PUT", f"{VOLUME}/schedule", SCHEDULE, about)
    await cluster.do("PUT", f"{VOLUME}/expand", {"RequestedCapacityMin": 2**21}, about)
    await cluster.agent.report()
    assert await cluster.read(VOLUME, "ModifyIndex") != before
    await cluster.do("DELETE", f"{VOLUME}/delete", about=about)


async def test_a_condition_leaves_the_history_as_it_would_be(cluster):
    causes = []
    for has_condition in False, True:
        about = await cluster.create()
        await cluster.do("DELETE", VOLUME, about=about if has_condition else None)
        await cluster.do("DELETE", f"{VOLUME}/kept")
        causes.append((await cluster.do("GET", f"{VOLUME}/history?reverse=true"))[0]["PlainSummary"])
    assert causes[0] == causes[1]


async def test_a_create_neither_replaces_nor_joins(cluster):
    absent, volumes = {"CreateIndex": 0}, {"Volumes": [{"ID": "db", "Class": "fast"}]}
    cluster.agent.open.clear()
    await cluster.do("PUT", f"{VOLUME}/create?detach=true", volumes, absent)
    assert "volume db exists already" in await cluster.refusal("PUT", f"{VOLUME}/create", volumes, absent)
    await cluster.do("PUT", "namespace", {"Name": "team", "Description": "ours"}, absent)
    for name in "team", "default":
        assert "exists already" in await cluster.refusal("PUT", "namespace", {"Name": name}, absent)
    assert await cluster.read("namespace/team", "Description") == {"Description": "ours"}


async def test_a_later_namespace_and_a_later_class_stay(cluster):
    await cluster.do("PUT", "namespace/team", {})
    team, fast = await cluster.read("namespace/team", "CreateIndex"), await cluster.read("class/fast", "CreateIndex")
    await cluster.do("PUT", "class/fast", CLASS | {"Description": "the same class"}, fast)
    await cluster.do("DELETE", "namespace/team", about=team)
    cluster.registry.apply(DeleteClass("fast"))
    await cluster.do("PUT", "namespace/team", {})
    await cluster.do("PUT", "class/fast", CLASS)
    await cluster.refusal("DELETE", "namespace/team", None, team)
    await cluster.refusal("PUT", "class/fast", CLASS, fast)


async def test_a_schedule_is_replaced_only_as_it_was_read(cluster):
    await cluster.create()
    path = f"{VOLUME}/schedule"
    await cluster.do("PUT", path, SCHEDULE, await cluster.read(path, "Every", "Keep"))
    read = await cluster.read(path, "Every", "Keep")
    await cluster.do("PUT", path, SCHEDULE | {"Keep": "90d"}, read)
    assert "another schedule" in await cluster.refusal("PUT", path, SCHEDULE | {"Every": "1h"}, read)


async def test_a_snapshot_and_a_reverted_volume_are_told_apart(cluster):
    volume, snapshot = await cluster.create(), await cluster.snapshot()
    index, revert = snapshot["CreateIndex"], ("PUT", f"{VOLUME}/revert", {"Snapshot": snapshot["ID"]})
    copy = ("PUT", "volume/csi/c/create", {"Volumes": [{"ID": "c", "Class": "fast", "SnapshotID": snapshot["ID"]}]})
    delete = ("DELETE", f"volumes/snapshot?plugin_id=p&snapshot_id={snapshot['ID']}", None)
    for write, name in (revert, "SnapshotCreateIndex"), (copy, "SnapshotCreateIndex"), (delete, "CreateIndex"):
        await cluster.refusal(*write, {name: index - 1})
        await cluster.do(*write, {name: index})
    assert "another disk" in await cluster.refusal("DELETE", f"{VOLUME}/delete", None, volume)


async def test_a_disk_that_was_restored_and_deleted_again_is_another(cluster):
    async def kept():
        (row,) = await cluster.do("GET", "volumes/kept")
        return {name: row[name] for name in ("CreateIndex", "KeepDeleted")}

    await cluster.create()
    await cluster.do("DELETE", VOLUME)
    about = await kept()
    assert about["KeepDeleted"] == "24h0m0s"
    await cluster.refusal("DELETE", f"{VOLUME}/kept", None, about | {"KeepDeleted": ""})
    await cluster.do("DELETE", f"{VOLUME}/kept", about=about)
    about = await kept()
    cluster.registry.apply(RestoreVolume("default", "db"))
    await cluster.do("DELETE", f"{VOLUME}/delete")
    await cluster.refusal("DELETE", f"{VOLUME}/bin", None, about)
    await cluster.do("DELETE", f"{VOLUME}/bin", about=await kept())


async def test_nodes_operations_failover_and_the_backup_target_have_conditions(cluster):
    node = await cluster.read("node/n1", "CreateIndex")
    fence = ("PUT", "node/n1/fence", {"Force": True})
    await cluster.refusal(*fence, node | {"Status": "down"})
    for write in fence, ("DELETE", "node/n1/fence", None), ("PUT", "node/n1/power-off", {}):
        await cluster.refusal(*write, {"CreateIndex": node["CreateIndex"] + 1})
    for write in ("PUT", "node/n1/drain", {"DrainSpec": {"Deadline": 0}}), ("DELETE", "node/n1/drain", None):
        await cluster.refusal(*write, {"CreateIndex": node["CreateIndex"] + 1})
        await cluster.do(*write, node)

    cluster.agent.open.clear()
    begun = await cluster.do("PUT", f"{VOLUME}/create?detach=true", {"Volumes": [{"ID": "db", "Class": "fast"}]})
    cancel = ("DELETE", f"operation/{begun['Operations'][0]['ID']}", None)
    await cluster.refusal(*cancel, {"Leaked": True})
    await cluster.do(*cancel, {"Leaked": False})
    assert "is over" in await cluster.refusal("DELETE", "operation/detach-1", None, {"NodeID": "n1"})

    pause, resume = (("PUT", "operator/failover", {"Paused": paused}) for paused in (True, False))
    await cluster.do(*pause, {"Paused": False})
    assert "paused already" in await cluster.refusal(*pause, {"Paused": False})
    await cluster.refusal(*resume, {"Digest": "of another list"})
    await cluster.do(*resume, await cluster.read("operator/failover/deletes", "Digest"))
    await cluster.refusal("DELETE", "volumes/backups/target", None, {"Target": "/mnt/backups"})


@pytest.mark.parametrize(
    "text",
    ["", "{}", "12", "[]", '{"Size":1}', '{"Keep":"soon"}', '{"CreateIndex":null}', f'{{"CreateIndex":{2**70}}}'],
)
async def test_a_malformed_condition_is_refused(cluster, text):
    await cluster.create()
    status, answer = await cluster.ask("DELETE", f"{VOLUME}/delete?if={quote(text)}")
    assert status == 400 or (status, "CreateIndex" in text) == (409, True), answer
    await cluster.do("GET", VOLUME)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ('{"CreateIndex":"INDEX"}', "CreateIndex must be a number without quotes"),
        ('{"CreateIndex":true}', "CreateIndex must be a number"),
        ('{"ExternalID":5}', "ExternalID must be a text"),
        ('{"Paused":0}', "Paused must be true or false"),
        ('{"CreateIndex":1,"CreateIndex":INDEX}', "a name is there twice"),
        ('{"CreateIndex":1,"\\u0043reateIndex":INDEX}', "a name is there twice"),
    ],
)
async def test_a_condition_that_could_be_misread_is_refused(cluster, text, why):
    text = text.replace("INDEX", str((await cluster.create())["CreateIndex"]))
    status, answer = await cluster.ask("DELETE", f"{VOLUME}/delete?if={quote(text)}")
    assert (status, why in answer) == (400, True), answer
    await cluster.do("GET", VOLUME)


def test_the_type_of_every_trait_is_known():
    assert {*conditions._TYPES, *conditions._DURATIONS} == set(traits._DIFFERENCES)


async def test_a_condition_is_never_dropped(cluster):
    about = await cluster.create()
    two = {"Volumes": [{"ID": id, "Class": "fast"} for id in "ab"]}
    for write in (
        ("PUT", "volume/csi/a/create", two),
        ("PUT", f"{VOLUME}/claim", {"Mode": "write", "Holder": "h"}),
        ("DELETE", "class/fast", None),
    ):
        assert (await cluster.ask(*write, about))[0] == 400


async def test_a_caller_without_the_right_learns_nothing(cluster):
    about = await cluster.create()
    secret = client(cluster.agent.api, 1, 'namespace "other" { policy = "write" }')
    for condition in about, {"CreateIndex": 0}:
        assert (await cluster.ask("DELETE", f"{VOLUME}/delete", None, condition, secret=secret))[0] == 403


async def test_a_read_says_whether_the_plugin_can_delete(cluster):
    await cluster.create()
    await cluster.agent.runs("bare", flags=None)
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    await cluster.do("PUT", "volume/csi/old", {"ID": "old", "PluginID": "bare", "ExternalID": "x"} | modes)
    await cluster.agent.runs("p", healthy=False)
    assert [(await cluster.do("GET", f"volume/csi/{id}/disk"))["CanDelete"] for id in ("db", "old")] == [True, False]
