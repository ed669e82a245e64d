"""Helpers that the tests of the routes of operations share."""

WRITER = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
WRITES = 'plugin { policy = "read" }\nnamespace "other" { policy = "write" }\n'


def body(id="v", **fields):
    plain = {"ID": id, "Name": id, "PluginID": "p", "RequestedCapabilities": [WRITER], "Secrets": {"key": "hush"}}
    return {"Volumes": [plain | fields]}


async def create(agent, id="v", query="", **fields):
    status, answer = await agent.admin("PUT", f"/v1/volume/csi/{id}/create?{query}", body(id, **fields))
    assert status == 200, answer
    return answer
