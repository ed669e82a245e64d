"""The samples of Nomad's Volumes API page, sent by curl as they are printed there, to each of three servers."""

import asyncio
import json
import os
import shlex
import shutil
import subprocess

import aiohttp
import pytest

from tests.process.agents import add_plugin, agents, digests_agree, formed, volume
from tests.process.certificates import authority, context, secured

LIST = "curl https://localhost:4646/v1/volumes?type=csi&node_id=foo&plugin_id=plugin-id1"
READ = "curl https://localhost:4646/v1/volume/csi/volume-id1"
REGISTER = "curl --request PUT --data @payload.json https://localhost:4646/v1/volume/csi/volume-id1"
DELETE = "curl --request DELETE --data @payload.json https://localhost:4646/v1/volume/csi/volume-id1"

PAYLOAD = {
    "ID": "volume-id1",
    "Name": "volume id1",
    "Namespace": "default",
    "ExternalID": "volume-id1",
    "Topologies": [{"foo": "bar"}],
    "AccessMode": "multi-node-single-writer",
    "AttachmentMode": "file-system",
    "PluginID": "plugin-id1",
}
LISTED = {
    **PAYLOAD,
    "Schedulable": True,
    "Provider": "ebs",
    "ControllerRequired": True,
    "ControllersHealthy": 3,
    "ControllersExpected": 3,
    "NodesHealthy": 15,
    "NodesExpected": 18,
    "ResourceExhausted": "0001-01-01T00:00:00Z",  # the page has 0, which Nomad's own client can't read as a time
}
"""The sample response of the list, without its indexes."""


def event(kind, time, message=""):
    texts = "RestartReason SetupError DriverError Message KillError KillReason DownloadError ValidationError"
    more = "FailedSibling VaultError TaskSignalReason TaskSignal"
    zeros = dict.fromkeys(("ExitCode", "Signal", "KillTimeout", "StartDelay", "DiskLimit"), 0)
    empty = dict.fromkeys(f"{texts} {more}".split(), "")
    return {"Type": kind, "Time": time, "FailsTask": False, **empty, **zeros, "DriverMessage": message}


ALLOCATION = {
    "ID": "a8198d79-cfdb-6593-a999-1e9adabcba2e",
    "EvalID": "5456bd7a-9fc0-c0dd-6131-cbee77f57577",
    "Name": "example.cache[0]",
    "NodeID": "fb2170a8-257d-3c64-b14d-bc06cc94e34c",
    "PreviousAllocation": "516d2753-0513-cfc7-57ac-2d6fac18b9dc",
    "NextAllocation": "cd13d9b9-4f97-7184-c88b-7b451981616b",
    "RescheduleTracker": {
        "Events": [
            {
                "PrevAllocID": "516d2753-0513-cfc7-57ac-2d6fac18b9dc",
                "PrevNodeID": "9230cd3b-3bda-9a3f-82f9-b2ea8dedb20e",
                "RescheduleTime": 1517434161192946200,
                "Delay": "5000000000",
            }
        ]
    },
    "JobID": "example",
    "TaskGroup": "cache",
    "DesiredStatus": "run",
    "DesiredDescription": "",
    "ClientStatus": "running",
    "ClientDescription": "",
    "TaskStates": {
        "redis": {
            "State": "running",
            "FinishedAt": "0001-01-01T00:00:00Z",
            "LastRestart": "0001-01-01T00:00:00Z",
            "Restarts": 0,
            "StartedAt": "2017-07-25T23:36:26.106431265Z",
            "Failed": False,
            "Events": [
                event("Received", 1495747371795703800),
                event("Driver", 1495747371798867200, "Downloading image redis:3.2"),
                event("Started", 1495747379525667800),
            ],
        }
    },
    "CreateIndex": 54,
    "ModifyIndex": 57,
    "CreateTime": 1495747371794276400,
    "ModifyTime": 1495747371794276400,
}
INDEXES = ("CreateIndex", "ModifyIndex")


def assert_has(answer, sample):
    """Every field of the sample is as printed. The indexes are the cluster's own."""
    assert {name: answer[name] for name in sample if name not in INDEXES} == {
        name: value for name, value in sample.items() if name not in INDEXES
    }
    assert 0 < answer["CreateIndex"] <= answer["ModifyIndex"]


async def put(session, url, body):
    async with session.put(url, json=body) as response:
        assert response.status == 200, await response.text()


async def add_samples_fleet(session, url):
    """18 nodes of which 15 are healthy, 3 controllers, the sample allocation, and one on the node `foo`."""
    seen = {"Provider": "ebs", "ProviderVersion": "1.0.1", "RequiresControllerPlugin": True}
    controller = {**seen, "Healthy": True, "ControllerInfo": {"SupportsAttachDetach": True}}
    for number, id in enumerate(("foo", ALLOCATION["NodeID"], *(f"node-{n}" for n in range(16)))):
        node = {"CSINodePlugins": {"plugin-id1": {**seen, "Healthy": number < 15}}}
        node["CSIControllerPlugins"] = {"plugin-id1": controller} if number < 3 else {}
        await put(session, f"{url}/v1/node/{id}", node)
    await put(session, f"{url}/v1/allocation/{ALLOCATION['ID']}", ALLOCATION)
    await put(session, f"{url}/v1/allocation/on-foo", {**ALLOCATION, "ID": "on-foo", "NodeID": "foo"})


@pytest.mark.skipif(not shutil.which("curl"), reason="there is no curl")
@pytest.mark.main_job
async def test_the_samples_work_as_printed_on_each_server(tmp_path):
    ca = authority(tmp_path / "ca")
    (tmp_path / "payload.json").write_text(json.dumps(PAYLOAD, indent=2))

    def curl(command, *, shell=False):
        """The status and the answer. A shell ends the list's command at its first `&`."""
        words = ["sh", "-c", f"{command}; wait"] if shell else shlex.split(command)
        variables = {"PATH": os.environ["PATH"], "CURL_HOME": str(tmp_path)}
        done = subprocess.run(
            words, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=30, check=True
        )
        text, _, status = done.stdout.rpartition("\n")
        return int(status), json.loads(text) if text.startswith(("[", "{")) else text

    def assert_shown(*allocations):
        (listed_status, (listed,)), (status, read) = curl(LIST, shell=True), curl(READ)
        assert (listed_status, status) == (200, 200)
        assert_has(listed, LISTED)
        assert_has(read, {**LISTED, "Version": "1.0.1"})
        for shown, sample in zip(read["Allocations"], allocations, strict=True):
            assert_has(shown, sample)

    with secured(tmp_path, 3, ca) as servers:
        for server in servers:
            server.flags += ["--min-heartbeat-ttl", "10m"]
            server.start()
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context(ca))) as session:
            await formed(session, servers)
            await add_samples_fleet(session, servers[0].url)
            for server in servers:
                # The page's address leads to this server.
                options = [f'connect-to = "localhost:4646:{server.http}"', f'cacert = "{ca}"', 'noproxy = "*"']
                (tmp_path / ".curlrc").write_text("\n".join([*options, 'write-out = "\\n%{http_code}"', "silent"]))
                claim = f"{server.url}/v1/volume/csi/volume-id1/claim"
                assert curl(REGISTER)[0] == 200
                assert_shown()
                assert curl(LIST) == (200, [])
                await put(session, claim, {"AllocationID": "on-foo", "Mode": "read"})
                assert_has(curl(LIST)[1][0], LISTED)
                await put(session, claim, {"AllocationID": "on-foo", "Mode": "release"})
                await put(session, claim, {"AllocationID": ALLOCATION["ID"], "Mode": "write"})
                assert_shown(ALLOCATION)
                assert curl(DELETE)[0] == 409
                await put(session, claim, {"AllocationID": ALLOCATION["ID"], "Mode": "release"})
                assert_shown()
                assert curl(REGISTER)[0] == 409
                assert curl(DELETE)[0] == 200
                assert curl(f"{REGISTER}?index=1&wait=1s")[0] == 200
                assert curl(DELETE)[0] == 200
                assert curl(READ)[0] == 404


@pytest.mark.parametrize(("flags", "headers", "refused"), [((), {"If-None-Match": "*"}, 412), ((), {}, 409)])
async def test_of_racing_registers_on_all_servers_exactly_one_wins(tmp_path, flags, headers, refused):
    with agents(tmp_path, 3, *flags) as servers:
        for server in servers:
            server.start()
        async with aiohttp.ClientSession(headers=headers) as session:

            async def register(server, id):
                given = volume(id, Name=server.name)
                async with session.put(f"{server.url}/v1/volume/csi/{id}", json=given) as response:
                    return response.status

            await formed(session, servers)
            await add_plugin(session, servers[0].url)
            for id in (f"v{n}" for n in range(10)):
                statuses = await asyncio.gather(*(register(server, id) for server in servers))
                assert sorted(statuses) == [200, refused, refused]
                async with session.get(f"{servers[0].url}/v1/volume/csi/{id}") as response:
                    assert (await response.json())["Name"] == servers[statuses.index(200)].name
            await digests_agree(session, servers)
