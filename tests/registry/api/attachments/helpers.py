"""Helpers that the tests of the node agents' routes share."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, served, with_token

OTHER_SECRET = "33333333-2222-2222-2222-222222222222"


@pytest.fixture
async def fleet() -> AsyncIterator[Api]:
    """Node n1 with the volume of `default` claimed on it, its controller, and node n2; both have agents."""
    async for api in served():
        for id, secret in (("n1", NODE_SECRET), ("n2", OTHER_SECRET)):
            policy = {"Name": f"node-{id}", "Rules": 'plugin { policy = "write" }'}
            assert (await put(api, f"/v1/acl/policy/node-{id}", policy, MANAGEMENT))[0] == 200
            body = {
                "SecretID": secret,
                "Status": "ready",
                "ManagesVolumes": True,
                "CSINodePlugins": {"plugin-id1": {"Healthy": True, "NodeInfo": {"ID": f"storage-{id}"}}},
                "CSIControllerPlugins": {
                    "plugin-id1": {"Healthy": True, "ControllerInfo": {"SupportsAttachDetach": id == "n1"}}
                },
            }
            status, _, answer = await api.do("PUT", f"/v1/node/{id}", json=body, **with_token(MANAGEMENT))
            assert status == 200, answer
        body = {"AllocationID": "alloc-default", "Mode": "write", "Path": "/srv/v"}
        status, _, answer = await api.do("PUT", "/v1/volume/csi/of-default/claim", json=body, **with_token(NODE_SECRET))
        assert status == 200, answer
        yield api


async def work(api: Api, node_id: str = "n1", secret: str = NODE_SECRET, **query: Any) -> Any:
    path = f"/v1/node/{node_id}/work" + ("?" + "&".join(f"{k}={v}" for k, v in query.items()) if query else "")
    status, headers, answer = await api.get(path, **with_token(secret))
    assert status == 200, answer
    assert headers["Cache-Control"] == "no-store"
    return answer


async def put(api: Api, path: str, body: Any, secret: str = NODE_SECRET) -> tuple[int, Any]:
    status, _, answer = await api.do("PUT", path, json=body, **with_token(secret))
    return status, answer
