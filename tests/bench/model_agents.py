"""Node agents without hosts: they speak the agents' routes, and a model is their driver."""

from collections.abc import Awaitable, Callable
from typing import Any

from tests.registry.core.lifecycle.driver import Driver

PLUGIN = "model"
_ABLE = {"SupportsCreateDelete": True, "SupportsCreateDeleteSnapshot": True}

Ask = Callable[..., Awaitable[Any]]
"""Takes a method, a target and perhaps a body. Returns the answer's JSON, and raises unless its status is 200."""


def secret_of(node_id: str) -> str:
    return node_id.replace("bbbb", "cccc")


class ModelAgent:
    """With a `driver` it runs the plugin's controller, too. With access control, `as_itself` must send the node's own
    secret, because only the node itself gets its work."""

    def __init__(self, ask: Ask, number: int, driver: Driver | None = None) -> None:
        self.id = f"{number:08x}-bbbb-4222-8333-000000000003"
        self._ask, self._driver = ask, driver
        self.as_itself = ask
        self._path = f"/v1/node/{self.id}"

    async def report(self) -> None:
        seen = {"Healthy": True, "Provider": "model", "ProviderVersion": "1"}
        node = {"Status": "ready", "ManagesVolumes": True, "SecretID": secret_of(self.id)}
        node["CSINodePlugins"] = {PLUGIN: seen | {"NodeInfo": {"ID": self.id}}}
        if self._driver is not None:
            node["CSIControllerPlugins"] = {PLUGIN: seen | {"ControllerInfo": _ABLE}}
            node["Attributes"] = {f"csi.{PLUGIN}.controller_calls": "8"}
        await self._ask("PUT", self._path, node)
        index = (await self.work())["Index"]
        await self._ask("PUT", f"{self._path}/attachments", {"BootID": "boot", "WorkIndex": index})

    async def heartbeat(self) -> None:
        await self._ask("PUT", f"{self._path}/heartbeat", {})

    async def work(self, index: int = 0) -> Any:
        return await self.as_itself("GET", f"{self._path}/work?index={index}")

    async def execute(self, work: Any) -> None:
        for one in work["Operations"]:
            result = self._driver.call(one["Kind"], one["Args"])
            outcome = {"Attempt": one["Attempt"], "Code": "OK", "Result": result}
            once = f"idempotency_token={one['ID']}-{one['Attempt']}"  # a request that loses its server is sent again
            await self.as_itself("PUT", f"/v1/operation/{one['ID']}/outcome?{once}", outcome)

    async def allocate(self, allocation_id: str) -> None:
        stub = {"ID": allocation_id, "NodeID": self.id, "JobID": "job", "ClientStatus": "running"}
        await self._ask("PUT", f"/v1/allocation/{allocation_id}", stub | {"DesiredStatus": "run"})

    async def claim(self, volume_id: str, allocation_id: str, mode: str = "write") -> None:
        await self._ask("PUT", f"/v1/volume/csi/{volume_id}/claim", {"AllocationID": allocation_id, "Mode": mode})

    async def stand_by(self, volume_id: str, run_id: str = "run") -> None:
        await self._ask("PUT", f"{self._path}/standby", {"VolumeID": volume_id, "BootID": "boot", "RunID": run_id})

    async def report_usage(self, external_ids: list[str], used: int) -> None:
        usage = {"TotalBytes": 1 << 30, "UsedBytes": used, "AvailableBytes": (1 << 30) - used}
        volumes = [{"PluginID": PLUGIN, "ExternalID": id, "Usage": usage} for id in external_ids]
        await self._ask("PUT", f"{self._path}/usage", {"Volumes": volumes})


def _volume(id: str, mode: str) -> dict[str, Any]:
    modes = [{"AccessMode": mode, "AttachmentMode": "file-system"}]
    return {"ID": id, "Name": id, "PluginID": PLUGIN, "RequestedCapabilities": modes}


async def register(ask: Ask, ids: list[str], mode: str = "single-node-writer") -> None:
    """Each volume's ID is also that of its disk. Do this before a controller runs, which would be asked about them."""
    for start in range(0, len(ids), 500):
        await ask(
            "PUT", "/v1/volumes", {"Volumes": [_volume(id, mode) | {"ExternalID": id} for id in ids[start:][:500]]}
        )


async def create(ask: Ask, id: str, *, detach: bool = False) -> None:
    body = {"Volumes": [_volume(id, "single-node-writer")]}
    await ask("PUT", f"/v1/volume/csi/{id}/create?detach={detach}", body)


async def snapshot(ask: Ask, volume_id: str, name: str, *, detach: bool = False) -> None:
    body = {"Snapshots": [{"SourceVolumeID": volume_id, "Name": name, "PluginID": PLUGIN}]}
    await ask("PUT", f"/v1/volumes/snapshot?detach={detach}", body)
