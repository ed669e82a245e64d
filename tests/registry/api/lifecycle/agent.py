"""A node whose agent makes its operations' calls to model drivers, over the API's routes."""

import asyncio
import contextlib

from tests.registry.core.lifecycle.driver import Driver, Refused
from tests.registry.core.volume_backups.restic import Restic
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, make_token, with_token
from volstore.protocol import backup_jobs
from volstore.registry.core.cluster_commands import AdvanceTime

ABLE = dict.fromkeys(
    (
        "SupportsCreateDelete",
        "SupportsCreateDeleteSnapshot",
        "SupportsClone",
        "SupportsExpand",
        "SupportsListVolumes",
        "SupportsListSnapshots",
    ),
    True,
)


class Agent:
    """`faults`: by method, the code and message with which it answers, and whether it does the work first. Calls
    wait until `open` is set. A pause before the next attempt passes at once."""

    def __init__(self, api, id="n1", secret=NODE_SECRET):
        self.api, self.id, self.secret = api, id, secret
        self.drivers, self.faults, self.nodes, self.controllers = {}, {}, {}, {}
        self.restic = Restic(lambda *key: api.registry.state.volume(*key).external_id)
        self.open = asyncio.Event()
        self.open.set()

    async def admin(self, method, path, body=None, secret=MANAGEMENT, headers=None):
        headers = with_token(secret)["headers"] | (headers or {})
        status, _, answer = await self.api.do(method, path, json=body, headers=headers)
        return status, answer

    async def runs(self, plugin, flags=ABLE, topology=None, *, healthy=True):
        """`flags` None: without a controller."""
        self.drivers.setdefault(plugin, Driver(topology, prefix=plugin))
        seen = {"Healthy": healthy, "Provider": "hostpath.csi.k8s.io", "ProviderVersion": "v1.18.0"}
        self.nodes[plugin] = seen | {"NodeInfo": {"ID": "node-1", "AccessibleTopology": {"Segments": topology}}}
        if flags is not None:
            self.controllers[plugin] = seen | {"RequiresControllerPlugin": True, "ControllerInfo": flags}
        await self.report()
        return self.drivers[plugin]

    async def report(self):
        body = {
            "SecretID": self.secret,
            "Status": "ready",
            "ManagesVolumes": True,
            "Attributes": {f"csi.{plugin}.controller_calls": "8" for plugin in self.controllers}
            | {backup_jobs.RESTIC_ATTRIBUTE: "0.18.1"},
            "CSINodePlugins": self.nodes,
            "CSIControllerPlugins": self.controllers,
        }
        status, answer = await self.admin("PUT", f"/v1/node/{self.id}", body)
        assert status == 200, answer

    async def may_mount_in(self, *namespaces):
        mounts = (f'namespace "{name}" {{ capabilities = ["csi-mount-volume"] }}' for name in namespaces)
        name, rules = f"node-{self.id}", "\n".join(('plugin { policy = "write" }', *mounts))
        assert (await self.admin("PUT", f"/v1/acl/policy/{name}", {"Name": name, "Rules": rules}))[0] == 200

    async def own(self, method, path, body=None):
        status, answer = await self.admin(method, path, body, self.secret)
        assert status == 200, answer
        return answer

    async def work(self, index=0):
        return await self.own("GET", f"/v1/node/{self.id}/work?index={index}")

    async def _serve(self):
        index = 0
        while True:
            work = await self.work(index)
            index = work["Index"]
            await self.open.wait()
            for one in work["Operations"]:
                await self.own("PUT", f"/v1/operation/{one['ID']}/outcome", self._outcome(one))
            for one in work["Attachments"]:
                await self._follow(one, index)
            state = self.api.registry.state
            if any(one.not_before for one in state.lifecycle.unfinished() if one.refusals < 3):
                self.api.registry.apply(AdvanceTime(state.log_time, 5 * 10**9))

    def _outcome(self, one):
        if one["Kind"] in backup_jobs.KINDS:
            return {"Attempt": one["Attempt"]} | self.restic.outcome(one["Kind"], one["Args"], one["Secrets"])
        driver, method, outcome = self.drivers[one["PluginID"]], one["Kind"], {"Attempt": one["Attempt"]}
        if method in ("attach", "detach"):
            return outcome | {"Code": "OK"}
        code, message, works = self.faults.get(method, ("", "", True))
        request = one["Args"] | {"secrets": one["Secrets"]}
        try:
            result = driver.call(method, request) if works else driver.calls.append((method, request))
        except Refused as refused:
            return outcome | {"Code": refused.code, "Message": refused.message}
        return outcome | ({"Code": code, "Message": message} if code else {"Code": "OK", "Result": result})

    async def _follow(self, one, index):
        """It mounts nothing, so it has nothing of a released volume."""
        if one["ExpandTo"]:
            self.drivers[one["PluginID"]].calls.append(("NodeExpandVolume", None))
            body = {"PluginID": one["PluginID"], "ExternalID": one["ExternalID"], "CapacityBytes": one["ExpandTo"]}
            await self.own("PUT", f"/v1/node/{self.id}/expansion", body)
        if one["State"] == "leaving":
            await self.own("PUT", f"/v1/node/{self.id}/attachments", {"BootID": "b", "WorkIndex": index})

    @contextlib.asynccontextmanager
    async def running(self):
        make_token(self.api, MANAGEMENT)
        self.api.registry.apply(AdvanceTime(0, 0, 1))
        await self.may_mount_in("default")
        await self.report()
        task = asyncio.create_task(self._serve())
        try:
            yield self
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
