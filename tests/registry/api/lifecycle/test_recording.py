"""Nomad's recorded life of volumes, against a model of its driver: answers, texts, calls and rights."""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from tests.process.agents import until
from tests.registry.api.lifecycle.agent import Agent
from tests.registry.http.conftest import SETTINGS, serve
from volstore.registry.core.cluster_commands import AdvanceTime

STEPS = [
    json.loads(line) for line in (Path(__file__).parents[3] / "reference/lifecycle.jsonl").read_text().splitlines()
]
UUID = re.compile("[0-9a-f]{8}-00e9-11f2-[0-9a-f]{4}-[0-9a-f]{12}")
WRAPPING = re.compile(r"\d errors? occurred:|CSI\.Controller\w+: |unable to update volume: ")
GENERATED = re.compile("(?:vol|snap)-(.*)-[0-9a-f]{12}")
NOT_COMPARED = {"Index", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime", "Schedulable", "ResourceExhausted"}
NOT_COMPARED |= {"ControllerRequired", "ControllersExpected", "ControllersHealthy", "NodesExpected", "NodesHealthy"}
NOT_COMPARED |= {"Allocations", "WriteAllocs"}

# By the step's line, from 0.
REFUSED = {
    16: "LimitBytes cannot be less than RequiredBytes",
    17: "RequestedCapacityMin is -1048576",
    21: "missing Name",
    23: "unknown volume access mode: sometimes",
    27: "nonexistent namespace nope",
    31: "volume a has this name",
    32: 'volume "a" already exists but is incompatible with these parameters',
    33: "volume not found",
    47: "no CSI plugin named: nope",
    56: 'snapshot "snap-1" already exists but is incompatible with volume ID',
    57: "missing Name",
    60: "is of plugin hostpath",
    63: 'no such volume "nope"',
    64: "can't have a comma",
    79: "missing SnapshotID",
    91: "volume in use: db",
    114: "volume in use: st",
    174: "no healthy controllers",
    175: "no healthy controllers",
}
"""Refused before any call, with these words."""
FAILING = {30: "(done: volume m5)", 67: 'invalid starting token "zzz"', 84: 'invalid starting token "zzz"'}
"""Refused after a call, with these words."""
SUCCEEDING = {35, 48, 55, 62, 65, 66, 82, 83, 86, 95}
"""Their answers differ, as an earlier fault of Nomad is missing. 86 shows the registered volumes, as releases did.
95 repeats a delete."""
WARNED = {40: "it keeps its secrets"}
"""Nomad removes the secrets, so the walk then does that explicitly."""
UNCHECKED = {43}
"""This register changes the volume, but neither its disk nor its capabilities, so the driver isn't asked again."""
CLEANED_UP = {72, 75}
"""These copies fail, and a clean-up then looks for what they have left."""
AS_LARGE_AS_THE_SOURCE = {73}
"""Nomad's driver refused these copies as too small. They are left out, as they would make a volume here."""


def plain(name):
    """The user's name within the driver's."""
    return GENERATED.sub(r"\1", name)


class Walk:
    def __init__(self, agent):
        self.agent, self.ids, self.tokens = agent, {}, {(): ""}

    def ours(self, value):
        return json.loads(UUID.sub(lambda found: self.ids.get(found[0], found[0]), json.dumps(value)))

    def same(self, theirs, ours, where):
        """Ours may have more fields. Nomad's list of topologies begins with a null."""
        if isinstance(theirs, dict) and isinstance(ours, dict):
            for key in theirs.keys() - NOT_COMPARED:
                if theirs[key] or key not in ("Name", "SourceVolumeID", "PluginID"):
                    self.same(theirs[key], ours.get(key), f"{where}.{key}")
        elif isinstance(theirs, list) and isinstance(ours, list):
            for pair in zip([one for one in theirs if one is not None], ours, strict=True):
                self.same(*pair, where)
        elif isinstance(theirs, str) and UUID.fullmatch(theirs):
            assert self.ids.setdefault(theirs, ours) == ours, where
        elif where.endswith(".name"):
            assert plain(ours) == theirs, where
        else:
            assert (theirs or None) == (ours or None) or theirs == str(ours), where

    def take_calls(self):
        calls = [call for driver in self.agent.drivers.values() for call in driver.calls]
        for driver in self.agent.drivers.values():
            driver.calls.clear()
        return calls

    async def send(self, request):
        request = self.ours(request)
        return await self.agent.admin(
            request["method"], request["path"], request.get("body"), headers=request.get("headers")
        )

    async def exchange(self, number, step):
        status, answer = await self.send(step["request"])
        expected = step["response"]
        if number in REFUSED or number in FAILING:
            assert status >= 400
            assert (REFUSED | FAILING)[number] in answer
        elif number in SUCCEEDING:
            assert status == 200, answer
        elif expected["status"] == 200:
            assert status == 200, answer
            if number in WARNED:
                assert WARNED[number] in answer.pop("Warnings")
                removing = [volume | {"Secrets": {}} for volume in step["request"]["body"]["Volumes"]]
                assert (await self.send(step["request"] | {"body": {"Volumes": removing}}))[0] == 200
            if "/volume" in step["request"]["path"] and "prefix" not in step["request"]["path"]:
                self.same(expected.get("json"), answer, str(number))
        else:
            assert status >= 400
            for line in WRAPPING.sub("", self.ours(expected["text"])).replace("\t* ", "").split("\n"):
                assert line.strip().removesuffix(" cannot be updated") in answer

    async def http(self, number, step):
        assert "wrong" not in step or number in {*REFUSED, *FAILING, *SUCCEEDING, 100}
        await self.exchange(number, step)
        await self.calls(number, step)

    async def cli(self, number, step):
        for exchange in step["http"] if number not in (70, 90, 116) else ():
            await self.exchange(number, exchange)
        if step["args"][1] in ("create", "delete") or step["args"][2] in ("create", "delete"):
            await self.calls(number, step)

    async def calls(self, number, step):
        recorded = sorted(step.get("csi", ()), key=lambda call: call["method"])
        if number in UNCHECKED:
            recorded = [call for call in recorded if call["method"] != "ValidateVolumeCapabilities"]
        if number == 89:
            await until(lambda: "NodeExpandVolume" in dict(self.agent.drivers["hostpath"].calls), 20)
        if number in CLEANED_UP:
            await until(lambda: not self.agent.api.registry.state.lifecycle.unfinished(), 20)
            del self.agent.drivers["hostpath"].calls[len(recorded) :]
        calls = sorted(self.take_calls(), key=lambda call: call[0])
        if not any(call["method"] == "ListVolumes" for call in recorded):  # Nomad doesn't ask for a disk's size
            calls = [call for call in calls if call[0] != "ListVolumes"]
        if number in REFUSED:
            assert not calls
        elif number not in (55, 100, 102):  # a known snapshot needs no call; a lost answer is settled by itself
            assert [method for method, _ in calls] == [call["method"] for call in recorded]
            for (_, request), call in zip(calls, recorded, strict=True):
                if request is not None and number != 62:
                    self.same(call["request"], request, f"{number}.csi")

    async def node(self, number, step):
        spec, agent = step["spec"], self.agent
        if spec["Node"]:
            await agent.runs(spec["Plugin"], spec["ControllerInfo"], spec["NodeInfo"]["AccessibleTopology"]["Segments"])
        else:
            del agent.nodes[spec["Plugin"]], agent.controllers[spec["Plugin"]]
            await agent.report()

    async def allocation(self, number, step):
        assert (await self.agent.admin("PUT", f"/v1/allocation/{step['stub']['ID']}", step["stub"]))[0] == 200
        if step["stub"]["ClientStatus"] == "complete":
            await until(lambda: not self.agent.api.registry.state.attachments.rows, 20)

    async def claim(self, number, step):
        body = {"AllocationID": step["claim"]["AllocID"], "Mode": "write"}
        assert (await self.agent.admin("PUT", f"/v1/volume/csi/{step['claim']['VolumeID']}/claim", body))[0] == 200

    async def driver(self, number, step):
        fault = step.get("answers"), step.get("message"), step.get("does_the_work_first", False)
        self.agent.faults = {step["method"]: fault} if step.get("answers") else {}
        state = self.agent.api.registry.state
        self.agent.api.registry.apply(AdvanceTime(state.log_time, 10 * 10**9))
        await until(lambda: not state.lifecycle.unfinished(), 20)
        self.take_calls()

    async def on_disk(self, number, step):
        expected = {*step["volumes"], "db"} - {"orphan"}
        assert {plain(name) for name in self.agent.drivers["hostpath"].names()} == expected

    async def matrix(self, number, step):
        policies = tuple(step.get("policies") or ())
        if policies not in self.tokens:
            _, token = await self.agent.admin("PUT", "/v1/acl/token", {"Type": "client", "Policies": policies})
            self.tokens[policies] = token["SecretID"]
        status, answer = await self.agent.admin(step["method"], step["path"], step.get("body"), self.tokens[policies])
        assert status == step["status"], answer
        self.take_calls()


@pytest.mark.usefixtures("no_bin")
async def test_the_recorded_walk_without_nomads_faults():
    async for api in serve(replace(SETTINGS, acl_enabled=True, deadline=10)):
        async with Agent(api, STEPS[1]["spec"]["NodeID"]).running() as agent:
            walk = Walk(agent)
            for number, step in enumerate(STEPS):
                if step["step"] not in ("about", "file") and number not in AS_LARGE_AS_THE_SOURCE:
                    try:
                        await getattr(walk, step["step"])(number, step)
                    except Exception as error:
                        error.add_note(f"line {number}: {step.get('note', '')}")
                        raise
