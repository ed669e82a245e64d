"""A 403 names the right that lacks."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.registry.http.cluster_admin import ONE_NODE
from tests.registry.http.conftest import Api, stub, volume
from tests.registry.http.guarded import client, served, with_token
from tests.registry.http.routes import API
from volstore.registry.api.operator.cluster import metrics_route
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.http.auth.rights import Need, management, nothing

NODES = 'node { policy = "write" }, or the secret of the node'


@pytest.fixture
async def guarded() -> AsyncIterator[Api]:
    async for one in served():
        yield one


@pytest.mark.parametrize(
    ("method", "path", "body", "words"),
    [
        (
            "GET",
            "/v1/volume/csi/of-prod?namespace=prod",
            None,
            'csi-read-volume or csi-mount-volume or read-job in namespace "prod"',
        ),
        (
            "DELETE",
            "/v1/volume/csi/of-prod?namespace=prod",
            None,
            'csi-write-volume in namespace "prod", and csi-mount-volume if the volume has secrets '
            "and its disk a second ID",
        ),
        (
            "PUT",
            "/v1/volume/csi/x",
            {"Volumes": [volume("x")]},
            "csi-write-volume in the namespace of each volume and in the namespace that owns a new volume's disk, and "
            'plugin { policy = "read" }; csi-mount-volume to change context, parameters or flags while secrets stay, '
            "or to send or remove secrets that are stored",
        ),
        (
            "GET",
            "/v1/volumes?type=csi",
            None,
            'csi-list-volume or csi-read-volume or csi-mount-volume or list-jobs in namespace "default"',
        ),
        ("GET", "/v1/volume/host/x", None, "host-volume-read in its namespace"),
        ("GET", "/v1/acl/role/name/x", None, "a management token, or one that has this role"),
        ("GET", "/v1/plugins?type=csi", None, 'plugin { policy = "list" }'),
        ("PUT", "/v1/allocation/a", stub("a"), f"{NODES}, which places no new allocation"),
        ("DELETE", "/v1/volume/host/x", None, "host-volume-delete in its namespace"),
        ("DELETE", "/v1/node/x/drain", None, 'node { policy = "write" }'),
        ("PUT", "/v1/namespace/x", {}, "a management token"),
    ],
)
async def test_a_denial_names_what_is_needed(guarded: Api, method: str, path: str, body: Any, words: str) -> None:
    token = with_token(client(guarded, 1, 'agent { policy = "read" }'))
    status, _, text = await guarded.do(method, path, json=body, **token)
    assert (status, text) == (403, f"Permission denied: this takes {words}")


def test_only_what_is_managements_is_said_to_take_a_management_token() -> None:
    """An endpoint with a rule of its own has words of its own."""
    routes = (*API, *operator_routes(ONE_NODE), metrics_route(list))
    endpoints = [endpoint for route in routes for endpoint in route.endpoints.values()]
    ruled = {one.name for one in endpoints if not isinstance(one.need, Need) and one.need not in (management, nothing)}
    assert {"listVolumes", "saveSnapshot"} <= ruled
    assert ruled <= {one.name for one in endpoints if one.denial}
