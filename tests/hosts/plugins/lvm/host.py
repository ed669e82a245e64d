"""A host with the LVM plugin's controller, on a model of LVM."""

import asyncio
import json

from tests.hosts.plugins.lvm.model import is_locked
from volstore.hosts.csi import storage_report
from volstore.hosts.plugins.lvm import storage
from volstore.hosts.plugins.lvm.plugin import answers
from volstore.protocol.tickets import ticket_directory

MIB = 2**20


class Host:
    """A plugin, and its node agent's answer to each request for the turn."""

    def __init__(self, model, directory):
        self.model, self.socket = model, directory / "node.sock"
        self.answer, self.granted, self.server = {"Done": ""}, [], None

    async def start(self, *, shared):
        self.server = await asyncio.start_unix_server(self._agent, self.socket)
        if shared:
            self.model.may_write = lambda: any(map(is_locked, self.granted))
        opened = storage.Storage("vg", shared=shared, locks=self.socket.parent / "locks", node_socket=self.socket)
        await asyncio.wait_for(opened.open(), 60)
        self.calls = answers(opened, "host")
        return self

    async def _agent(self, reader, writer):
        ticket = ticket_directory(self.socket) / json.loads(await reader.readline())["Ticket"]
        self.granted += [ticket] * ("Done" in self.answer)
        writer.write(json.dumps(self.answer).encode() + b"\n")
        try:
            await reader.read()
        finally:
            writer.close()

    async def create(self, name="db", size=16 * MIB, **more):
        request = {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [mounted()]}
        return (await self.calls["CreateVolume"](request | more))["volume"]["volume_id"]

    async def expand(self, name, size):
        request = {"volume_id": name, "capacity_range": {"required_bytes": size}}
        return (await self.calls["ControllerExpandVolume"](request))["capacity_bytes"]

    async def report(self):
        return storage_report.from_wire(await self.calls["GetStorageReport"]({"with_contents": True}))

    async def listed(self):
        return [entry["volume"]["volume_id"] for entry in (await self.calls["ListVolumes"]({}))["entries"]]


def mounted(mode="SINGLE_NODE_WRITER", **mount):
    return {"mount": mount, "access_mode": {"mode": mode}}
