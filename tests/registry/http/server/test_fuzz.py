"""Whatever a client sends, it gets an answer that the document allows: never a 500, never a hang, no state changed."""

import json
import os
from collections.abc import Iterator
from typing import Any

import pytest
import requests
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from tests.registry.http.conftest import stub, volume
from tests.registry.http.fuzzer import fuzz
from tests.registry.http.json.hostile_bodies import SHAPES, bodies
from tests.registry.http.routes import API
from tests.registry.http.server.fuzzing import Served, operations, serving

MORE = int(os.environ.get("FUZZ", "0"))
"""How many times as many damaged bodies as usual are sent, and then by chance, not always the same (`make nightly`)."""


@pytest.fixture(scope="module")
def served() -> Iterator[Served]:
    with serving() as found:
        report = {"CSINodePlugins": {"plugin-id1": {"Healthy": True}}}
        assert requests.put(f"{found.url}/v1/node/node-1", json=report, timeout=10).status_code == 200
        register = {"Volumes": [volume("v")]}
        assert requests.put(f"{found.url}/v1/volume/csi/v", json=register, timeout=10).status_code == 200
        assert requests.put(f"{found.url}/v1/allocation/a", json=stub("a"), timeout=10).status_code == 200
        yield found


# test_acl_fuzz.py sends requests to the rest, with access control on.
WITHOUT_TOKENS = tuple(route for route in API if not route.path.startswith("/v1/acl/"))


@pytest.mark.parametrize("operation", operations(WITHOUT_TOKENS))
def test_any_request_gets_a_documented_answer(operation: dict[str, Any], served: Served) -> None:
    fuzz(operation, served.url, drawn=12)


VALID = {
    "/v1/volume/csi/v": {"Volumes": [volume("v", Context={"changed": "yes"})]},
    "/v1/volume/csi/v/claim": {"AllocationID": "a", "NodeID": "node-1", "Mode": "write", "State": 0},
    "/v1/allocation/a": stub("a", ModifyTime=1, TaskStates={"t": {"Events": [{"Time": 2}]}}),
    "/v1/allocations": {"Allocations": [stub("a"), stub("b")]},
    "/v1/node/node-1": {"Node": {"Name": "n", "CSINodePlugins": {"plugin-id1": {"Healthy": True}}}},
    "/v1/node/node-1/status": {"Status": "ready"},
    "/v1/search": {"Prefix": "v", "Context": "all"},
}


def _damaged(valid: bytes) -> st.SearchStrategy[bytes]:
    return (
        st.binary(max_size=40)
        | st.text(max_size=40).map(lambda text: text.encode(errors="replace"))
        | st.builds(
            lambda at, junk: valid[:at] + junk + valid[at + len(junk) :],
            st.integers(0, len(valid)),
            st.binary(min_size=1, max_size=3),
        )
        | st.integers(0, len(valid) - 1).map(lambda at: valid[:at])
    )


REQUESTS = st.sampled_from(sorted(VALID)).flatmap(
    lambda path: st.tuples(st.just(path), _damaged(json.dumps(VALID[path]).encode()))
)


@given(REQUESTS)
@settings(
    max_examples=300 * max(MORE, 1),
    derandomize=not MORE,
    deadline=None,
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
def test_a_refused_body_changes_nothing(served: Served, request_made: tuple[str, bytes]) -> None:
    path, body = request_made
    before = served.tables()
    response = requests.put(served.url + path, data=body, timeout=10)
    assert response.status_code in (200, 400, 404, 409), response.text
    if response.status_code != 200:
        assert served.tables() == before
        assert "X-Nomad-Index" not in response.headers


@given(st.sampled_from(sorted(VALID)), bodies)
@example("/v1/volume/csi/v", SHAPES["900 levels, and a key twice behind"](60_000))
@example("/v1/search", SHAPES["900 levels, and a key twice behind"](60_000))
@settings(max_examples=60, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_a_body_that_is_made_to_cost_is_refused_in_few_words(served: Served, path: str, body: bytes) -> None:
    before = served.tables()
    response = requests.put(served.url + path, data=body, timeout=20)
    assert response.status_code in (200, 400, 404, 409, 413), response.text
    assert len(response.content) < 2000 or response.status_code == 200
    if response.status_code != 200:
        assert served.tables() == before


@given(
    st.text(st.characters(codec="utf-8", exclude_categories=["Cc"]), max_size=30)
    | st.sampled_from(["..", "%2e%2e", "%2F", "%", "%zz", "%25", "?", "#", "a/b", "a//b", ";", "\\", "%C0%AF", "%F0"]),
    st.sampled_from(["GET", "DELETE", "HEAD", "OPTIONS"]),
)
@settings(max_examples=150, derandomize=True, deadline=None)
def test_any_path_gets_an_answer(served: Served, segment: str, method: str) -> None:
    for path in ("/v1/volume/csi/", "/v1/node/", "/v1/", "/"):
        session = requests.Session()
        request = requests.Request(method, served.url).prepare()
        request.url = served.url + path + segment
        response = session.send(request, timeout=10)
        session.close()
        assert response.status_code in (200, 204, 400, 404, 405), (path, response.text)
