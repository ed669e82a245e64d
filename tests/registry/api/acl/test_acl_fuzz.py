"""With access control: every request gets a documented answer, and no invented token is accepted."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest
import requests
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from tests.registry.http.conftest import SETTINGS
from tests.registry.http.fuzzer import fuzz
from tests.registry.http.routes import API
from tests.registry.http.server.fuzzing import Served, operations, serving

ACCESS = tuple(route for route in API if route.path.startswith(("/v1/acl/", "/v1/namespace")))
FEW = settings(
    derandomize=True,
    deadline=None,
    database=None,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=list(HealthCheck),
)


@pytest.fixture(scope="module")
def management() -> Iterator[tuple[Served, str]]:
    """The server and its management token."""
    with serving(replace(SETTINGS, acl_enabled=True)) as found:
        secret = requests.post(f"{found.url}/v1/acl/bootstrap", timeout=10).json()["SecretID"]
        yield found, secret


@pytest.mark.parametrize("operation", operations(ACCESS))
def test_management_gets_a_documented_answer_to_any_request(
    operation: dict[str, Any], management: tuple[Served, str]
) -> None:
    served, secret = management
    fuzz(operation, served.url, drawn=8, headers={"X-Nomad-Token": secret})


@given(
    st.binary(max_size=60) | st.text(max_size=60).map(lambda text: text.encode(errors="surrogateescape")),
    st.sampled_from(("X-Nomad-Token", "Authorization")),
)
@settings(FEW, max_examples=100)
def test_no_token_that_is_made_up_gets_in(management: tuple[Served, str], token: bytes, header: str) -> None:
    served, _ = management
    value = token.translate(None, b"\r\n\0").strip()
    shown = b"Bearer " + value if header == "Authorization" else value
    response = requests.get(f"{served.url}/v1/acl/tokens", headers={header: shown}, timeout=10)
    assert response.status_code in (400, 403)
    assert "AccessorID" not in response.text
