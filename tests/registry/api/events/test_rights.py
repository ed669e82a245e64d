"""The rights for streams, and that a stream ends when its right is lost."""

from collections.abc import AsyncIterator

import pytest

from tests.registry.api.events.listening import STREAM, listen
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import (
    DENIED,
    MANAGEMENT,
    NODE_SECRET,
    NOT_FOUND,
    client,
    make_token,
    served,
    with_token,
)
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import DeleteAclToken, PutAclPolicy
from volstore.registry.core.acl.methods import PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import MethodConfig
from volstore.registry.core.volumes.commands import DeregisterVolume


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        yield one


READS_PROD = 'namespace "prod" { capabilities = ["csi-read-volume"] }'


@pytest.mark.parametrize(
    ("rules", "query", "allowed"),
    [
        (READS_PROD, "topic=CSIVolume&namespace=prod", True),
        (READS_PROD, "topic=CSIVolume&namespace=*", True),
        (READS_PROD, "topic=CSIVolume", False),
        (READS_PROD, "topic=CSIVolume&topic=Node&namespace=prod", False),
        (READS_PROD, "topic=Allocation&namespace=prod", False),
        (READS_PROD, "topic=Namespace", True),
        (READS_PROD, "namespace=prod", False),
        (READS_PROD, "topic=*&namespace=prod", False),
        (READS_PROD, "topic=ACLToken", False),
        (READS_PROD, "all_allowed=true&namespace=*", True),
        (READS_PROD, "all_allowed=true&topic=ACLToken", False),
        ('agent { policy = "read" }', "all_allowed=true&namespace=*", False),
        (READS_PROD, "topic=Job", False),
        ('plugin { policy = "read" }', "topic=CSIPlugin", True),
        ('plugin { policy = "list" }', "topic=CSIPlugin", False),
        ('node { policy = "read" }', "topic=Node", True),
        ('operator { policy = "read" }', "topic=Operator", True),
        ('node { policy = "read" }', "topic=Operator", False),
    ],
)
async def test_every_topic_takes_its_right(api: Api, rules: str, query: str, allowed: bool) -> None:
    secret = client(api, 1, rules)
    if allowed:
        async with listen(api, query, **with_token(secret)) as stream:
            assert await stream.line() == {}
    else:
        status, _, text = await api.get(f"{STREAM}?{query}", **with_token(secret))
        assert (status, text) == DENIED


async def test_a_stream_of_all_allowed_topics_has_no_others(api: Api) -> None:
    secret = client(api, 1, 'node { policy = "read" }')
    async with listen(api, "all_allowed=true&namespace=*", **with_token(secret)) as stream:
        assert await stream.line() == {}
        api.registry.apply(PutAuthMethod("sso", "OIDC", "local", 3600 * 10**9, MethodConfig(), b"key"))
        await api.do("PUT", "/v1/node/late", json={"Name": "late"}, **with_token(MANAGEMENT))
        topics = set()
        while "late" not in (found := {one["Key"]: one["Topic"] for one in (await stream.told())["Events"]}):
            topics |= set(found.values())
        assert topics | {found["late"]} == {"Node"}


async def test_changes_of_access_control_show_no_secret(api: Api) -> None:
    async with listen(
        api, "topic=ACLAuthMethod&topic=ACLBindingRule&topic=ACLRole", **with_token(MANAGEMENT)
    ) as stream:
        assert await stream.line() == {}
        config = MethodConfig(client_secret="hush")
        api.registry.apply(PutAuthMethod("sso", "OIDC", "local", 3600 * 10**9, config, b"key"))
        api.registry.apply(PutBindingRule("1", "", "sso", "", "management", "", True))
        (method,) = (await stream.line())["Events"]
        assert (method["Type"], method["Key"]) == ("ACLAuthMethodUpserted", "sso")
        assert method["Payload"]["AuthMethod"]["Config"]["OIDCClientSecret"] == "redacted"
        (rule,) = (await stream.line())["Events"]
        assert (rule["Type"], rule["FilterKeys"]) == ("ACLBindingRuleUpserted", ["sso"])


async def test_strangers_and_nodes_are_refused(api: Api) -> None:
    assert (await api.get(f"{STREAM}?topic=CSIVolume"))[::2] == DENIED
    assert (await api.get(STREAM, **with_token(NODE_SECRET)))[::2] == DENIED
    assert (await api.get(STREAM, **with_token("no such token")))[::2] == NOT_FOUND


async def test_of_all_namespaces_one_hears_of_those_that_one_may_read(api: Api) -> None:
    secret = client(api, 1, READS_PROD)
    async with listen(api, "topic=CSIVolume&topic=Namespace&namespace=*", **with_token(secret)) as stream:
        told = [await stream.told() for _ in range(2)]
    assert [(one["Topic"], one["Key"]) for line in told for one in line["Events"]] == [
        ("Namespace", "prod"),
        ("CSIVolume", "of-prod"),
    ]


async def test_nothing_that_is_told_holds_a_secret(api: Api) -> None:
    make_token(api, "44444444-4444-4444-4444-444444444444", READS_PROD)
    last = api.registry.state.index
    async with listen(api, "namespace=*", **with_token(MANAGEMENT)) as stream:
        lines = b""
        while b'"Index":%d,' % last not in lines:
            lines += await stream.response.content.readline()
    for secret in ("hush", NODE_SECRET, MANAGEMENT, "44444444-4444", "SecretHash"):
        assert secret.encode() not in lines
    assert b"ACLToken" in lines


@pytest.mark.parametrize("removed", [True, False])
async def test_a_stream_ends_when_its_token_goes_or_loses_the_right(api: Api, removed: bool) -> None:
    secret = client(api, 1, READS_PROD)
    query = f"topic=CSIVolume&namespace=prod&index={api.registry.state.index + 1}"
    async with listen(api, query, **with_token(secret)) as stream:
        assert await stream.line() == {}
        if removed:
            api.registry.apply(DeleteAclToken(f"accessor-of-{secret[:8]}"))
        else:
            rules = 'node { policy = "read" }'
            api.registry.apply(PutAclPolicy(f"p-{secret[:8]}", "", rules, parse_policy(rules)))
        api.registry.apply(DeregisterVolume("prod", "of-prod"))
        assert await stream.line() is None
