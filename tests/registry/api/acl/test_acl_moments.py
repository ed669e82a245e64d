"""When a request is authorized, and again; and how much one token may ask."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from tests.registry.api.acl.helpers import Behind
from tests.registry.core.machine import SECOND, grant_token, put_volumes, volume
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import (
    DENIED,
    EVERYWHERE,
    MANAGEMENT,
    NOT_FOUND,
    SEES_PROD,
    VOLUMES,
    client,
    ids,
    make_token,
    served,
    waiting,
    with_token,
)
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import DeleteAclPolicy, DeleteAclToken, PutAclPolicy
from volstore.registry.core.namespaces.commands import PutNamespace


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        yield one


# When it is asked.


@pytest.mark.parametrize(
    ("take_away", "refusal"),
    [
        (lambda accessor: DeleteAclToken(accessor), NOT_FOUND),
        (lambda accessor: DeleteAclPolicy("p-00000001"), DENIED),
    ],
)
async def test_a_blocking_query_is_authorized_again_before_it_answers(
    api: Api, take_away: Callable[[str], Any], refusal: tuple[int, str]
) -> None:
    secret = client(api, 1, 'namespace "default" { policy = "read" }')
    path = f"/v1/volume/csi/of-default?index={api.registry.state.index}&wait=60s"
    asked = asyncio.create_task(api.get(path, **with_token(secret)))
    await waiting(api)
    assert api.registry.apply(take_away("accessor-of-00000001")).status == 200
    row = api.registry.state.volume("default", "of-default")
    assert row is not None
    api.registry.apply(put_volumes("default", (volume(row.id, external_id=row.external_id),)))
    status, _, text = await asked
    assert (status, text) == refusal


def put_policy(api: Api, name: str, text: str) -> None:
    assert api.registry.apply(PutAclPolicy(name, "", text, parse_policy(text))).status == 200


SEES_TEST = 'namespace "test" { policy = "read" }'
READER, READERS_POLICY = "accessor-of-00000001", "p-00000001"


def give_another_policy(api: Api) -> None:
    put_policy(api, "other", SEES_TEST)
    assert api.registry.apply(grant_token(READER, b"", "x", "client", ("other",))).status == 200


CHANGES_OF_SIGHT: dict[str, tuple[Callable[[Api], Any], list[str] | tuple[int, str]]] = {
    "sees more": (lambda api: put_policy(api, READERS_POLICY, SEES_PROD + SEES_TEST), ["of-prod", "of-test"]),
    "sees others": (lambda api: put_policy(api, READERS_POLICY, SEES_TEST), ["of-test"]),
    "sees nothing": (lambda api: put_policy(api, READERS_POLICY, 'node { policy = "read" }'), DENIED),
    "lost its policy": (lambda api: api.registry.apply(DeleteAclPolicy(READERS_POLICY)), DENIED),
    "got another policy": (give_another_policy, ["of-test"]),
    "is removed": (lambda api: api.registry.apply(DeleteAclToken(READER)), NOT_FOUND),
}


@pytest.mark.parametrize("between_polls", [False, True])
@pytest.mark.parametrize(("change", "seen"), CHANGES_OF_SIGHT.values(), ids=CHANGES_OF_SIGHT)
async def test_a_waiting_list_answers_when_its_reader_may_see_something_else(
    api: Api, change: Callable[[Api], Any], seen: list[str] | tuple[int, str], between_polls: bool
) -> None:
    secret = client(api, 1, SEES_PROD)
    index = api.registry.state.index
    if between_polls:
        change(api)
    asked = asyncio.create_task(api.get(f"{EVERYWHERE}&index={index}&wait=60s", **with_token(secret)))
    if not between_polls:
        await waiting(api)
        change(api)
    status, headers, answer = await asyncio.wait_for(asked, 30)
    if isinstance(seen, list):
        assert [one["ID"] for one in answer] == seen
        assert int(headers["X-Nomad-Index"]) > index
    else:
        assert (status, answer) == seen


@pytest.mark.parametrize("query", ["", "&stale"])
@pytest.mark.parametrize(("change", "seen"), CHANGES_OF_SIGHT.values(), ids=CHANGES_OF_SIGHT)
async def test_a_token_that_the_server_remembers_has_its_new_rights_in_the_next_request(
    api: Api, change: Callable[[Api], Any], seen: list[str] | tuple[int, str], query: str
) -> None:
    secret = client(api, 1, SEES_PROD)
    assert await ids(api, EVERYWHERE, secret) == ["of-prod"]
    change(api)
    status, _, answer = await api.get(EVERYWHERE + query, **with_token(secret))
    assert ([one["ID"] for one in answer] if status == 200 else (status, answer)) == seen


@pytest.mark.parametrize(("change", "seen"), CHANGES_OF_SIGHT.values(), ids=CHANGES_OF_SIGHT)
async def test_a_follower_that_remembers_a_token_takes_the_rights_from_after_its_barrier(
    api: Api, change: Callable[[Api], Any], seen: list[str] | tuple[int, str]
) -> None:
    secret = client(api, 1, SEES_PROD)
    assert await ids(api, EVERYWHERE, secret) == ["of-prod"]
    Behind(api, lambda: change(api))
    status, _, answer = await api.get(EVERYWHERE, **with_token(secret))
    assert ([one["ID"] for one in answer] if status == 200 else (status, answer)) == seen


@pytest.mark.parametrize("waits", [False, True])
async def test_a_token_that_the_server_remembers_expires_without_any_command(
    api: Api, monkeypatch: pytest.MonkeyPatch, waits: bool
) -> None:
    secret, state = "33333333-3333-3333-3333-333333333333", api.registry.state
    make_token(api, secret, SEES_PROD, ttl=3600 * SECOND)
    now, index = [state.log_time], state.index
    monkeypatch.setattr(api.registry, "log_now", lambda: now[0])
    assert await ids(api, EVERYWHERE, secret) == ["of-prod"]
    asked = api.get(f"{EVERYWHERE}&index={index if waits else 0}&wait=60s", **with_token(secret))
    if waits:
        asked = asyncio.create_task(asked)
        await waiting(api)
    now[0] += 3600 * SECOND
    api.registry.watch.close()  # This wakes the query without a command.
    status, _, text = await asked
    assert ((status, text), state.index) == (NOT_FOUND, index)


async def test_a_caller_that_has_no_token_is_woken_by_the_anonymous_policy(api: Api) -> None:
    put_policy(api, "anonymous", SEES_PROD)
    asked = asyncio.create_task(api.get(f"{EVERYWHERE}&index={api.registry.state.index}&wait=60s"))
    await waiting(api)
    put_policy(api, "anonymous", SEES_TEST)
    assert [one["ID"] for one in (await asyncio.wait_for(asked, 30))[2]] == ["of-test"]


async def test_nobody_waits_without_a_token_and_without_that_policy(api: Api) -> None:
    path = f"/v1/acl/policies?index={api.registry.state.index}&wait=60s"
    assert (await asyncio.wait_for(api.get(path), 30))[::2] == (200, [])
    put_policy(api, "anonymous", SEES_PROD)
    asked = asyncio.create_task(api.get(f"/v1/acl/policies?index={api.registry.state.index}&wait=60s"))
    await waiting(api)
    put_policy(api, "anonymous", SEES_TEST)
    assert (await asyncio.wait_for(asked, 30))[0] == 200


async def test_a_waiting_list_does_not_answer_for_the_rights_of_others(api: Api) -> None:
    secret, other = client(api, 1, SEES_PROD), client(api, 2, SEES_PROD)
    asked = asyncio.create_task(
        api.get(f"{EVERYWHERE}&index={api.registry.state.index}&wait=60s", **with_token(secret))
    )
    await waiting(api)
    put_policy(api, "p-00000002", SEES_TEST)
    assert await ids(api, EVERYWHERE, other) == ["of-test"]
    assert (len(api.registry.watch), asked.done()) == (1, False)
    put_policy(api, READERS_POLICY, SEES_TEST)
    assert [one["ID"] for one in (await asyncio.wait_for(asked, 30))[2]] == ["of-test"]


@pytest.mark.parametrize(
    ("path", "change"),
    [
        ("/v1/acl/policies", lambda api: client(api, 7, SEES_PROD)),
        ("/v1/acl/tokens", lambda api: client(api, 7, SEES_PROD)),
        ("/v1/acl/policy/p-00000007", lambda api: client(api, 7, SEES_PROD)),
        ("/v1/namespaces", lambda api: api.registry.apply(PutNamespace("new"))),
        ("/v1/namespace/new", lambda api: api.registry.apply(PutNamespace("new"))),
    ],
)
async def test_a_client_that_waits_for_policies_tokens_and_namespaces_is_woken(
    api: Api, path: str, change: Callable[[Api], Any]
) -> None:
    index = api.registry.state.index
    asked = asyncio.create_task(api.get(f"{path}?index={index}&wait=60s", **with_token(MANAGEMENT)))
    await waiting(api)
    change(api)
    status, headers, _ = await asked
    assert (status, int(headers["X-Nomad-Index"]) > index) == (200, True)


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("DELETE", "/v1/volume/csi/of-default"),
        ("GET", "/v1/agent/self"),
        ("GET", VOLUMES),
        ("GET", "/v1/acl/token/self"),
        ("POST", "/v1/acl/token/onetime"),
    ],
)
async def test_a_token_that_another_node_made_a_moment_ago_is_good_here_too(api: Api, method: str, path: str) -> None:
    rules = 'namespace "default" { policy = "write" } agent { policy = "read" }'
    Behind(api, lambda: client(api, 1, rules))
    status, _, text = await api.do(method, path, **with_token("00000001-3333-3333-3333-333333333333"))
    assert status == 200, text


async def test_stale_reads_use_the_tables_of_this_node(api: Api) -> None:
    behind = Behind(api, lambda: client(api, 1, 'namespace "default" { policy = "read" }'))
    status, _, text = await api.get(f"{VOLUMES}&stale", **with_token("00000001-3333-3333-3333-333333333333"))
    assert (status, text) == NOT_FOUND
    assert behind.late is not None


async def test_a_node_that_cannot_tell_how_old_its_tables_are_denies_no_stale_read_for_good(api: Api) -> None:
    known = client(api, 1, 'namespace "default" { policy = "read" }')
    api.registry.cut_off = True
    assert (await api.get(f"{VOLUMES}&stale", **with_token(known)))[0] == 200
    status, headers, text = await api.get(f"{VOLUMES}&stale", **with_token("made while this node was away"))
    assert (status, text, headers["Retry-After"]) == (503, "No cluster leader", "1")


@pytest.mark.usefixtures("no_wait_for_a_leader")
async def test_a_node_without_a_leader_denies_no_write_for_good(api: Api) -> None:
    api.registry.cut_off = True
    status, headers, text = await api.do("DELETE", "/v1/volume/csi/of-default", **with_token("made elsewhere"))
    assert (status, text, headers["Retry-After"]) == (503, "No cluster leader", "1")


async def test_a_write_on_a_node_that_is_behind_is_refused_where_it_is_applied(api: Api) -> None:
    secret = client(api, 1, 'namespace "default" { policy = "write" }')
    submit = api.registry.submit

    async def removed_meanwhile(*arguments: Any) -> Any:
        api.registry.apply(DeleteAclToken("accessor-of-00000001"))
        return await submit(*arguments)

    api.registry.submit = removed_meanwhile  # type: ignore[method-assign, assignment]  # replaced
    status, _, text = await api.do("DELETE", "/v1/volume/csi/of-default", **with_token(secret))
    assert (status, text) == NOT_FOUND
    assert api.registry.state.volume("default", "of-default") is not None


@pytest.mark.usefixtures("no_wait_for_a_leader")
async def test_a_denied_request_without_a_leader_is_denied_by_what_this_node_knows(api: Api) -> None:
    api.registry.cut_off = True
    status, _, text = await api.get("/v1/agent/self", **with_token("unknown"))
    assert (status, text) == NOT_FOUND


@pytest.mark.parametrize("path", ["/v1/agent/health", "/v1/status/leader", "/v1/status/peers", "/v1/regions"])
async def test_a_route_that_needs_nothing_is_answered_to_an_unknown_token_too(api: Api, path: str) -> None:
    assert (await api.get(path, **with_token("unknown")))[0] == 200


async def test_a_strangers_body_is_not_waited_for(api: Api) -> None:
    host, port = api.url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    writer.write(
        b"PUT /v1/volume/csi/v HTTP/1.1\r\nHost: x\r\nX-Nomad-Token: unknown\r\nContent-Length: 4000000\r\n\r\n"
    )
    assert (await reader.readuntil(b"\r\n")).startswith(b"HTTP/1.1 403 ")
    writer.close()


# Limits.


async def test_a_token_that_asks_too_much_is_told_when_to_come_back_and_others_are_served() -> None:
    async for api in served(requests_per_second=0.01):
        secret = client(api, 1, 'namespace "default" { policy = "read" }')
        assert (await api.get(VOLUMES, **with_token(secret)))[0] == 200
        status, headers, text = await api.get(VOLUMES, **with_token(secret))
        assert (status, text) == (429, "too many requests: this server takes 0.01 a second of each token")
        assert 90 <= int(headers["Retry-After"]) <= 100
        assert (await api.get(VOLUMES, **with_token(client(api, 2, SEES_PROD))))[0] == 403


async def test_a_client_that_guesses_secrets_is_limited_by_address() -> None:
    async for api in served(requests_per_second=0.01):
        found = [(await api.get(VOLUMES, **with_token(f"guess {n}")))[0] for n in range(3)]
        assert found == [403, 429, 429]
        # Behind a proxy, its own checks come from the same address.
        assert [(await api.get("/v1/agent/health"))[0] for _ in range(3)] == [200, 200, 200]


async def test_waiters_of_one_token_are_limited_and_others_wait_on() -> None:
    async for api in served(waiters_per_token=2):
        secret = client(api, 1, 'namespace "default" { policy = "read" }')
        path = f"/v1/volume/csi/of-default?index={api.registry.state.index}&wait=60s"
        tasks = [asyncio.create_task(api.get(path, **with_token(secret))) for _ in range(2)]
        await waiting(api, 2)
        offered = (await api.do("POST", "/v1/acl/token/onetime", **with_token(secret)))[2]["OneTimeToken"]
        body = {"OneTimeSecretID": offered["OneTimeSecretID"]}
        session = (await api.do("POST", "/v1/acl/token/onetime/exchange", json=body))[2]["Token"]["SecretID"]
        assert (await api.get(path, **with_token(session)))[0] == 429, "a session counts as its token"
        status, headers, text = await api.get(path, **with_token(secret))
        assert (status, headers["Retry-After"]) == (429, "1")
        assert text == "too many blocking queries: at most 2 of each token wait here at a time"
        other = asyncio.create_task(api.get(path, **with_token(MANAGEMENT)))
        await waiting(api, 3)
        row = api.registry.state.volume("default", "of-default")
        assert row is not None
        changed = volume(row.id, external_id=row.external_id, plugin_id=row.plugin_id, context={"new": "value"})
        assert api.registry.apply(put_volumes("default", (changed,))).status == 200
        assert [(await task)[0] for task in (*tasks, other)] == [200, 200, 200]
        assert (await api.get(f"{VOLUMES}&index=1", **with_token(secret)))[0] == 200
