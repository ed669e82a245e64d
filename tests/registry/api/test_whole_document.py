"""Each route of the served document refuses by name the unknown fields and parameters that it must not ignore."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import aiohttp
import pytest

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import MANAGEMENT, make_token, with_token
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.joining import joining_routes
from volstore.registry.api.operator.cluster import metrics_route
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.http.server.settings import HttpSettings

KEPT_WHOLE = ("reportAllocation", "reportAllocations")
"""A stub is kept as it came, with fields that newer schedulers have."""
FROM_NEWER_MEMBERS = ("addRaftPeer",)


@pytest.fixture
async def whole() -> AsyncIterator[Api]:
    """A server with all routes of an agent, and a management token."""
    registry = InProcessRegistry()
    more = (*operator_routes(OneNode()), *joining_routes(lambda: None, bytes, lambda: None), metrics_route(lambda: ()))
    server = api_server(registry, HttpSettings(deadline=0.3, acl_enabled=True), more)
    address = await server.start("127.0.0.1", 0)
    async with aiohttp.ClientSession() as session:
        api = Api(f"http://{address}", registry, server, session)
        make_token(api, MANAGEMENT)
        yield api
    await server.stop()


def with_bogus(schema: dict[str, Any], bogus: str) -> Iterator[Any]:
    """Values of the schema with a field that it hasn't: one for each object in it that has fields of its own."""
    alternatives = schema.get("anyOf", ())
    free = any(one.get("additionalProperties") for one in (schema, *alternatives))
    if "properties" in schema and not free:
        yield {bogus: "x"}
    for name, member in schema.get("properties", {}).items():
        yield from ({name: value} for value in with_bogus(member, bogus))
    if isinstance(schema.get("additionalProperties"), dict):
        yield from ({"key": value} for value in with_bogus(schema["additionalProperties"], bogus))
    if "items" in schema:
        yield from ([value] for value in with_bogus(schema["items"], bogus))
    for one in () if free else alternatives:
        yield from with_bogus(one, bogus)


async def test_each_route_refuses_a_condition_and_those_that_give_rights_any_unknown_name(whole: Api) -> None:
    _, _, document = await whole.get("/v1/openapi.json")
    passed_over: list[tuple[str, Any, int, Any]] = []
    sent = 0
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            name = operation["operationId"].removesuffix("ByPost")
            target = path.replace("{id}", "v")
            bogus = "Bogus" if path.startswith("/v1/acl/") and method != "get" else "DryRun"
            content = operation.get("requestBody", {}).get("content", {}).get("application/json")
            requests: list[tuple[str, Any]] = [(f"{target}?{bogus}=x", None)]
            if content is not None and name not in (*KEPT_WHOLE, *FROM_NEWER_MEMBERS):
                bodies = list(with_bogus(content["schema"], bogus))
                assert bodies, name
                requests += [(target, body) for body in bodies]
            for url, body in requests:
                options = {} if body is None else {"json": body}
                status, _, text = await whole.do(method.upper(), url, **options, **with_token(MANAGEMENT))
                sent += 1
                if status != 400 or (bogus not in text and "missing volume definition" not in text):
                    passed_over.append((f"{method} {url}", body, status, text))
    assert passed_over == []
    assert sent > len(document["paths"])
