"""An extreme number anywhere in a request's body gets a clear answer, and no unreadable command reaches the log."""

import json
import time

import msgspec
import pytest

from tests.registry.http.server.bodies import ALL_OPERATIONS, BODIES
from tests.registry.server.extremes import trials, values
from volstore.registry.api.lifecycle.work import result_of
from volstore.registry.core import codec
from volstore.registry.core.lifecycle.commands import RenewLease
from volstore.registry.http.errors import ApiError
from volstore.registry.server.leader import usage_sharing
from volstore.registry.server.proposals import encode_checked

NUMBERS = (2**64, 2**64 - 1, -(2**63) - 1, 10**400, float("nan"), float("inf"), 1.7e308, -1, 0, 2**63 - 1)


def with_number(schema, body, number):
    """Yield copies of the body with the number in each place where the schema takes a number."""
    for choice in (*schema.get("anyOf", ()), *schema.get("oneOf", ())):
        yield from with_number(choice, body, number)
    if any(kind in schema.get("type", ()) for kind in ("integer", "number")):
        yield number
    members, items = body if isinstance(body, dict) else {}, body if isinstance(body, list) else []
    free = schema.get("additionalProperties")
    for name, inner in (schema.get("properties", {}) | ({"x": free} if isinstance(free, dict) else {})).items():
        yield from ({**members, name: new} for new in with_number(inner, members.get(name), number))
    for at, inner in enumerate(schema.get("prefixItems") or filter(None, [schema.get("items")])):
        for new in with_number(inner, items[at] if at < len(items) else None, number):
            yield [*items[:at], new, *items[at + 1 :]]


async def test_no_number_in_any_body_fails_a_request_or_a_later_read(api):
    await api.do("PUT", "/v1/node/v", json={"ManagesVolumes": True, **BODIES["reportNode"]})
    await api.register("v")
    statuses = set()
    for route, method, endpoint in ALL_OPERATIONS:
        if endpoint.name not in BODIES or (method == "POST" and "PUT" in route.endpoints):
            continue
        schema = endpoint.body.schema()
        bodies = [body for number in NUMBERS for body in with_number(schema, BODIES[endpoint.name], number)]
        for body in bodies:
            status, _, answer = await api.do(method, route.path.replace("{id}", "v"), json=body)
            assert status != 500, (endpoint.name, body, answer)
            statuses.add(status)
        if bodies:
            trials.observe(api.registry)
            await trials.read_all(api)
    assert statuses >= {200, 400}
    figures = api.registry.storage.question(time.monotonic())
    assert usage_sharing.STORAGE.decode(msgspec.msgpack.encode(figures)) == figures


@pytest.mark.parametrize(("attempt", "words"), [(2**64, "must fit into 64 bits"), (1.5, "Expected `int`, got `float`")])
def test_a_command_that_members_could_not_read_is_not_proposed(attempt, words):
    with pytest.raises(ApiError, match=words) as refused:
        encode_checked(codec.Stamped(1, RenewLease("id", attempt)))
    assert refused.value.status == 400


def test_the_report_of_a_job_is_checked_before_it_enters_the_log():
    many, too_many = (json.dumps({"made": {"files": files, "size": 2**62}}) for files in (10**12, 2**52))
    assert result_of({"job": {"report": many}}).context == {"report": many}
    for report, words in ((too_many, r"<= 1099511627776 .*made\.files"), (values.DEEP_JSON, "nested too deeply")):
        with pytest.raises(ApiError, match=words):
            result_of({"job": {"report": report}})
