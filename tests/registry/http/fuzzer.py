"""Schemathesis makes up the requests for an operation, and checks the answers against the OpenAPI document.

Its plugin for pytest would pass each of some 20,000 requests through Hypothesis, `requests` and its own configuration.
That takes several times as long as the server needs to answer.
"""

import gzip
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

import requests
import schemathesis
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from schemathesis import CheckContext, GenerationMode, Response
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_headers_conformance,
    response_schema_conformance,
    status_code_conformance,
)

_MODES = [GenerationMode.POSITIVE, GenerationMode.NEGATIVE]
_CHECKS = (status_code_conformance, content_type_conformance, response_schema_conformance, response_headers_conformance)
_ALWAYS_ANSWERED = (501, 503)
"""Some operations have no other answer here."""


def fuzz(document: dict[str, Any], url: str, drawn: int, headers: dict[str, str] | None = None) -> None:
    """Send requests for the document's only operation: one for each edge of its schemas, and `drawn` random ones."""
    schema: Any = schemathesis.openapi.from_dict(document)
    schema.config.generation.update(modes=_MODES)
    (operation,) = (found.ok() for found in schema.get_all_operations())
    cases = _edges(operation) + _drawn(operation, drawn)
    context = CheckContext(None, None, None, schema.config.checks_config_for(), None, response_checks=None)
    sent = {**requests.utils.default_headers(), **(headers or {})}
    with closing(HTTPConnection(url.removeprefix("http://"), timeout=10)) as connection:
        for case in cases:
            case.freeze_metadata()  # or each check would hash the whole case, to see whether it has changed
            if "index" in (case.query or {}):
                case.query["wait"] = "1ms"
            try:
                response = _send(connection, case.as_transport_kwargs(url, sent))
                assert 200 <= response.status_code < 500 or response.status_code in _ALWAYS_ANSWERED, response.content
                for check in _CHECKS:
                    check(context, response, case)
            except BaseException as error:
                error.add_note(f"{case.method} {case.formatted_path} {case.query!r} {case.headers!r} {case.body!r}")
                raise


def _edges(operation: Any) -> list[Any]:
    schema = operation.schema
    config = schema.config.generation_for(operation=operation, phase="coverage")
    cases = list(schema.iter_coverage_cases(operation, generation_modes=_MODES, generation_config=config))
    assert cases
    return cases


def _drawn(operation: Any, count: int) -> list[Any]:
    cases: list[Any] = []

    @given(st.one_of([operation.as_strategy(generation_mode=mode) for mode in _MODES]))
    @settings(
        max_examples=count,
        derandomize=True,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    def keep(case: Any) -> None:
        cases.append(case)

    keep()
    assert cases
    return cases


def _send(connection: HTTPConnection, parts: dict[str, Any]) -> Response:
    """`requests` encodes the request, as it does for Schemathesis."""
    assert not parts["cookies"]
    request: Any = requests.PreparedRequest()
    request.prepare_url(parts["url"], parts["params"])
    request.prepare_method(parts["method"])
    request.prepare_headers(parts["headers"])
    request.prepare_body(parts.get("data"), parts.get("files"), parts.get("json"))
    connection.request(parts["method"], request.path_url, request.body, dict(request.headers))
    answer = connection.getresponse()
    content = answer.read()
    if content and answer.headers["Content-Encoding"] == "gzip":
        content = gzip.decompress(content)
    headers: dict[str, list[str]] = {}
    for name, value in answer.getheaders():
        headers.setdefault(name.lower(), []).append(value)
    return Response(answer.status, headers, content, request, elapsed=0.0, verify=True)
