"""The node agent makes each volume operation's call once, within its lease, and says what is certain of it."""

import asyncio
import contextlib

import pytest
from grpclib.server import Server

from volstore.hosts.csi.calls import CODEC
from volstore.hosts.csi.serving import Refusal, Served, listen
from volstore.hosts.node.lifecycle.operations import TakenAttempts, VolumeOperations
from volstore.hosts.node.plugins.plugins import Plugin, take_fingerprint
from volstore.hosts.node.settings import PluginSettings
from volstore.hosts.node.work import RegistryUnavailable, lease_clock
from volstore.hosts.plugins.dir.plugin import DirPlugin
from volstore.protocol.work import Operation, Work

MOUNT = {"mount": {}, "access_mode": {"mode": "SINGLE_NODE_SINGLE_WRITER"}}


def operation(id, kind="CreateVolume", *, seconds=60.0, secrets=None, **args):
    args = args if kind != "CreateVolume" else {"name": id, "volume_capabilities": [MOUNT]} | args
    lease = round(seconds * 1e9)
    return Operation(id=id, attempt=1, kind=kind, plugin_id="p", lease_ns=lease, args=args, secrets=secrets or {})


class Stage:
    """The servers and the driver, around one node agent after the other. The driver's calls wait for `go`."""

    def __init__(self, folder):
        self.folder = folder
        self.outcomes, self.arrived = asyncio.Queue(), asyncio.Queue()
        self.go, self.calls, self.renewals, self.lease, self.refusal = asyncio.Event(), [], asyncio.Queue(), 60.0, None
        self.go.set()
        self.driver = DirPlugin(folder, "h1", shared=True)

    def answers(self):
        def held(name, answer):
            async def call(request):
                self.calls.append((name, request))
                self.arrived.put_nowait(name)
                await self.go.wait()
                if self.refusal:
                    raise self.refusal
                return await answer(request)

            return answer if "Get" in name else call

        return {name: held(name, answer) for name, answer in self.driver.answers().items()}

    async def outcome(self, id, outcome):
        self.outcomes.put_nowait((id, outcome))

    async def renew(self, id, attempt, progress):
        self.renewals.put_nowait(id)
        if isinstance(self.lease, Exception):
            raise self.lease
        return self.lease

    @contextlib.asynccontextmanager
    async def agent(self, calls=8):
        self.plugin = Plugin("p", PluginSettings(str(self.folder / ".csi.sock"), controller_calls=calls), print)
        self.plugin.fingerprint, self.plugin.why_not = await take_fingerprint(self.plugin.driver), ""
        self.taken = TakenAttempts(self.folder / ".attempts.json")
        self.operations = VolumeOperations(self, {"p": self.plugin}.get, {}, self.taken)
        running = asyncio.create_task(self.operations.run())
        try:
            yield
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            self.plugin.close()

    async def give(self, *operations, restored=0):
        work = Work(index=1, operations=list(operations), restored_index=restored)
        await self.operations.take_work(work, lease_clock())

    async def ends(self, count=1):
        found = dict([await self.outcomes.get() for _ in range(count)])
        return {id: (one.code, one.unanswered) for id, one in found.items()}


@pytest.fixture
async def stage(tmp_path):
    made = Stage(tmp_path)
    server = Server([Served(made.answers())], codec=CODEC)
    await server.start(sock=listen(tmp_path / ".csi.sock"))
    TakenAttempts(tmp_path / ".attempts.json").note(frozenset())
    yield made
    server.close()


async def test_a_call_is_made_once_in_the_terms_of_its_driver_and_attaches_pass_by(stage):
    create = operation("v", secrets={"k": "hush"}, accessibility_requirements={"requisite": [{"segments": {"a": "b"}}]})
    attach = operation("a", "attach")
    async with stage.agent():
        await stage.give(create, attach)
        _, outcome = await stage.outcomes.get()
        await stage.give(create, operation("list", "ListVolumes"))
        assert await stage.ends() == {"list": ("OK", False)}
    assert outcome.result == {"volume": {"volume_id": "v"}}
    capabilities = [{**MOUNT, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}]
    asked = {"name": "v", "secrets": {"k": "hush"}, "volume_capabilities": capabilities}
    assert stage.calls == [("CreateVolume", asked), ("ListVolumes", {})]


async def test_what_is_not_advertised_is_not_called(stage):
    async with stage.agent():
        stage.plugin.fingerprint = type(stage.plugin.fingerprint)(
            provider="p", version="", controller=True, node=False, controller_rpcs=frozenset({"CREATE_DELETE_VOLUME"})
        )
        kinds = ("CreateSnapshot", "DeleteSnapshot", "ControllerExpandVolume", "ListVolumes", "ListSnapshots", "New")
        await stage.give(
            *(operation(kind, kind) for kind in kinds),
            operation("clone", volume_content_source={"volume": {"volume_id": "v"}}),
            operation("restore", volume_content_source={"snapshot": {"snapshot_id": "s"}}),
        )
        assert set((await stage.ends(8)).values()) == {("NOT_SENT", False)}
    assert stage.calls == []


async def test_an_error_has_no_secret_and_no_mount_flag(stage):
    stage.refusal = Refusal("INTERNAL", "mount -o pass=word failed for hush")
    flagged = {**MOUNT, "mount": {"mount_flags": ["pass=word"]}}
    async with stage.agent():
        await stage.give(operation("v", secrets={"k": "hush"}, volume_capabilities=[flagged]))
        _, outcome = await stage.outcomes.get()
    assert (outcome.message, outcome.unanswered) == ("mount -o [secret] failed for [secret]", False)


@pytest.mark.parametrize(("calls", "running"), [(1, 1), (3, 2)])
async def test_calls_wait_for_a_place_and_one_that_never_got_it_was_not_sent(stage, calls, running):
    stage.go.clear()
    async with stage.agent(calls):
        await stage.give(*(operation(f"v{number}") for number in range(4)), operation("list", "ListVolumes"))
        for _ in range(running + 1):
            await stage.arrived.get()
        assert stage.plugin.controller_calls.locked() == (calls == 1)
        stage.lease = None
        await stage.give()
        ends = await stage.ends(4)
    assert [ends[f"v{number}"] for number in range(running)] == [("CANCELLED", True)] * running
    assert ends["v3"] == ("NOT_SENT", False)


async def test_a_call_outlasts_its_first_lease_and_ends_with_its_last(stage):
    stage.go.clear()
    async with stage.agent():
        stage.taken.note(frozenset({("v", 1), ("w", 1), ("late", 1)}))  # A slow sync would use up the short leases.
        await stage.give(operation("v", seconds=2))
        await stage.renewals.get()
        stage.go.set()
        assert await stage.ends() == {"v": ("OK", False)}
        stage.go.clear()
        stage.lease = RegistryUnavailable()
        await stage.give(operation("w", seconds=2), operation("late", seconds=0))
        assert await stage.ends(2) == {"w": ("CANCELLED", True), "late": ("NOT_SENT", False)}


@pytest.mark.parametrize(("file", "new"), [("kept", "OK"), ("lost", "UNKNOWN"), ("damaged", "UNKNOWN")])
async def test_the_next_agent_is_uncertain_of_exactly_the_calls_that_may_have_been_made(stage, file, new):
    stage.go.clear()
    async with stage.agent():
        await stage.give(operation("old"))
        await stage.arrived.get()
    if file == "lost":
        (stage.folder / ".attempts.json").unlink()
    elif file == "damaged":
        (stage.folder / ".attempts.json").write_text("{")
    stage.go.set()
    async with stage.agent():
        await stage.give(operation("old"), operation("new"))
        assert await stage.ends(2) == {"old": ("UNKNOWN", True), "new": (new, new != "OK")}
        await stage.give(operation("later"))
        assert await stage.ends() == {"later": ("OK", False)}
        await stage.give(operation("of-the-backup"), restored=7)
        assert await stage.ends() == {"of-the-backup": ("UNKNOWN", True)}
