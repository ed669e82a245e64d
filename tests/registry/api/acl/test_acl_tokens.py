"""Tokens as today's tools make, read and change them: nothing that they ask for is passed over."""

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from cluster.sealing import Keyring
from tests.registry.http.conftest import SETTINGS, Api, serve
from tests.registry.http.guarded import DENIED, MANAGEMENT, client, served, with_token
from volstore.registry.backup.token_secrets import TokenSecrets
from volstore.registry.core.acl.commands import PutAclToken
from volstore.registry.http.auth.caller import hash_secret

CHOSEN = "2b778dd9-f5f1-6f29-b4b4-9a5fa948757a"
ACCESSOR = "5b78ea2c-0f4d-4f0c-8a55-0d6f3f0c5f41"


@pytest.fixture
async def api() -> AsyncIterator[Api]:
    async for one in served():
        yield one


async def make(api: Api, **body: Any) -> tuple[int, Any]:
    status, _, answer = await api.do(
        "PUT", "/v1/acl/token", json={"Type": "client", "Policies": ["p"], **body}, **with_token(MANAGEMENT)
    )
    return status, answer


async def change(api: Api, body: dict[str, Any]) -> tuple[int, Any]:
    path = f"/v1/acl/token/{body['AccessorID']}"
    status, _, answer = await api.do("PUT", path, json=body, **with_token(MANAGEMENT))
    return status, answer


async def test_an_operators_own_bootstrap_secret_is_the_tokens() -> None:
    async for api in serve(replace(SETTINGS, acl_enabled=True)):
        for secret in ("x", "é", CHOSEN[:-1], CHOSEN.replace("-", "")):
            status, _, text = await api.do("POST", "/v1/acl/bootstrap", json={"BootstrapSecret": secret})
            assert (status, text.startswith("invalid acl token")) == (400, True)
        status, _, made = await api.do("POST", "/v1/acl/bootstrap", json={"BootstrapSecret": CHOSEN})
        assert (status, made["SecretID"]) == (200, CHOSEN)
        assert (await api.get("/v1/acl/tokens", **with_token(CHOSEN)))[0] == 200


async def test_a_field_that_ansible_reads_is_in_every_answer(api: Api) -> None:
    _, made = await make(api, Name="dev")
    for token in (
        made,
        (await api.get(f"/v1/acl/token/{made['AccessorID']}", **with_token(MANAGEMENT)))[2],
        (await api.get("/v1/acl/token/self", **with_token(made["SecretID"])))[2],
        *(await api.get("/v1/acl/tokens", **with_token(MANAGEMENT)))[2],
    ):
        assert (token["ExpirationTTL"], token["ExpirationTime"], token["Roles"]) == ("", None, None)


async def test_a_ttl_comes_back_as_go_writes_it_and_may_be_repeated_but_not_changed(api: Api) -> None:
    _, made = await make(api, ExpirationTTL="90m")
    assert made["ExpirationTTL"] == "1h30m0s"
    again = {**made, "Name": "renamed"}
    assert "Terraform" in again.pop("Warnings")
    again["SecretID"] = ""
    status, changed = await change(api, again)
    assert (status, changed) == (
        200,
        {**again, **{name: changed[name] for name in ("Hash", "ModifyIndex", "SecretID")}},
    )
    status, text = await change(api, {**again, "ExpirationTTL": "2h"})
    assert (status, "cannot update expiration TTL" in text) == (400, True)
    status, text = await change(api, {**again, "ExpirationTime": "2100-01-01T00:00:00Z"})
    assert (status, "cannot update expiration time" in text) == (400, True)


async def test_a_token_asked_to_expire_at_a_date_does(api: Api) -> None:
    date = (datetime.now(UTC) + timedelta(hours=1)).strftime("%Y-%m-%dT%H:%M:%SZ")
    _, made = await make(api, ExpirationTime=date)
    assert (made["ExpirationTime"], made["ExpirationTTL"]) == (date, "")
    token = api.registry.state.access.tokens.rows[made["AccessorID"]]
    left = api.registry.state.access.expiry(token) - api.registry.state.log_time
    assert 3590 * 10**9 < left <= 3600 * 10**9
    assert (await change(api, {**made, "Name": "x"}))[0] == 200


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"ExpirationTime": "2020-01-01T00:00:00Z"}, "expiration time cannot be less than 1s in the future (was 2020-"),
        ({"ExpirationTime": "tomorrow"}, "ExpirationTime: expected a date like"),
        ({"ExpirationTime": "2030-02-31T00:00:00Z"}, "there is no such date"),
        ({"ExpirationTime": "9999-01-01T00:00:00Z"}, "at most 100 years from now"),
        ({"ExpirationTime": "2099-01-01T00:00:00Z", "ExpirationTTL": "1h"}, "give it or ExpirationTTL, not both"),
        ({"SecretID": CHOSEN}, "SecretID: give an AccessorID too"),
        ({"SecretID": "short", "AccessorID": ACCESSOR}, "SecretID: expected a UUID"),
        ({"SecretID": MANAGEMENT, "AccessorID": ACCESSOR}, "this secret is another token's"),
        ({"SecretID": CHOSEN, "AccessorID": "self"}, "AccessorID: expected a UUID"),
        ({"AccessorID": ACCESSOR}, f"cannot find token {ACCESSOR}"),
        ({"Policies": []}, "client token missing policies or roles"),
        ({"Type": "management"}, "management token cannot be associated with policies or roles"),
        ({"Roles": [{"Name": "none"}]}, "cannot find role none"),
        ({"Roles": [{"ID": "none"}]}, "cannot find role none"),
        ({"Roels": [{"Name": "none"}]}, "Roels: unknown field"),
        ({"Type": "management", "Policies": [], "NodeID": "n1"}, "NodeID is for client tokens"),
    ],
)
async def test_input_that_cannot_be_honoured_is_refused(api: Api, body: dict[str, Any], error: str) -> None:
    tables = [table.sum for table in api.registry.state._tables()]
    status, text = await make(api, **body)
    assert (status in (400, 404, 409), error in text) == (True, True), text
    assert [table.sum for table in api.registry.state._tables()] == tables


async def test_a_token_with_given_ids_is_stored_as_given_and_its_secret_stays(api: Api) -> None:
    own = {"AccessorID": ACCESSOR, "SecretID": CHOSEN, "Name": "brought", "Type": "client", "Policies": ["p"]}
    status, made = await change(api, own)
    assert (status, made["AccessorID"], made["SecretID"]) == (200, ACCESSOR, CHOSEN)
    assert (await api.get("/v1/acl/token/self", **with_token(CHOSEN)))[2]["Name"] == "brought"
    assert (await change(api, {**own, "Name": "again"}))[1]["Name"] == "again"
    status, text = await change(api, {**own, "SecretID": ACCESSOR})
    assert (status, "its secret cannot be changed" in text) == (409, True)
    assert (await api.get("/v1/acl/token/self", **with_token(ACCESSOR)))[0] == 403


@pytest.mark.parametrize("asked", ["global", "global=", "global=true"])
async def test_a_client_that_asks_for_global_tokens_gets_no_others(api: Api, asked: str) -> None:
    await make(api, Name="here")
    await make(api, Name="everywhere", Global=True)
    named = {one["Name"] for one in (await api.get(f"/v1/acl/tokens?{asked}", **with_token(MANAGEMENT)))[2]}
    everything = {one["Name"] for one in (await api.get("/v1/acl/tokens?global=false", **with_token(MANAGEMENT)))[2]}
    assert ("everywhere" in named, "here" in named, {"here", "everywhere"} <= everything) == (True, False, True)


async def test_a_token_may_register_its_node_once_and_no_other(api: Api) -> None:
    _, made = await make(api, Policies=[], NodeID="new")
    assert made["NodeID"] == "new"
    own = with_token(made["SecretID"])
    report = {"Name": "new", "SecretID": "drawn-by-the-node", "CSINodePlugins": {}}
    assert (await api.do("PUT", "/v1/node/other", json=report, **own))[0::2] == DENIED
    assert (await api.do("PUT", "/v1/node/n1", json={**report, "SecretID": "x"}, **own))[0::2] == DENIED
    assert (await api.do("PUT", "/v1/node/new", json=report, **own))[0] == 200
    # From now on the node proves itself: a thief of the token can't take its place.
    assert (await api.do("PUT", "/v1/node/new", json={**report, "SecretID": "thief"}, **own))[0::2] == DENIED
    assert (await api.get("/v1/node/new/work", **own))[0::2] == DENIED


# Roles.


async def test_a_role_gives_its_policies_to_whoever_has_it_from_one_moment_to_the_next(api: Api) -> None:
    client(api, 7, 'namespace "default" { policy = "read" }')
    management = with_token(MANAGEMENT)
    body = {"Name": "readers", "Description": "d", "Policies": [{"Name": "p-00000007"}]}
    status, _, role = await api.do("POST", "/v1/acl/role", json=body, **management)
    assert (status, role["Policies"], role["Name"]) == (200, [{"Name": "p-00000007"}], "readers")
    _, made = await make(api, Policies=[], Roles=[{"Name": "readers"}])
    assert made["Roles"] == [{"ID": role["ID"], "Name": "readers"}]
    own = with_token(made["SecretID"])
    assert (await api.get("/v1/volume/csi/of-default", **own))[0] == 200
    assert [one["Name"] for one in (await api.get("/v1/acl/policy/self", **own))[2]] == ["p-00000007"]
    assert [one["Name"] for one in (await api.get("/v1/acl/policies", **own))[2]] == ["p-00000007"]
    assert (await api.get("/v1/acl/policy/p-00000007", **own))[0] == 200
    assert (await api.get("/v1/acl/role/name/readers", **own))[2] == role
    assert (await api.get("/v1/acl/roles", **own))[2] == [role]
    renamed = {**role, "Name": "viewers"}
    assert (await api.do("PUT", f"/v1/acl/role/{role['ID']}", json=renamed, **management))[0] == 200
    assert (await api.get("/v1/acl/token/self", **own))[2]["Roles"] == [{"ID": role["ID"], "Name": "viewers"}]
    assert (await api.get("/v1/acl/role/name/readers", **management))[0] == 404
    assert (await api.do("DELETE", f"/v1/acl/role/{role['ID']}", **management))[0] == 200
    assert (await api.get("/v1/volume/csi/of-default", **own))[0::2] == DENIED
    assert (await api.get("/v1/acl/roles", **own))[2] == []


async def test_a_role_that_is_no_ones_business_is_not_shown(api: Api) -> None:
    other = client(api, 8, 'namespace "default" { policy = "read" }')
    body = {"Name": "r", "Policies": [{"Name": "p-00000008"}]}
    _, _, role = await api.do("POST", "/v1/acl/role", json=body, **with_token(MANAGEMENT))
    for path in (f"role/{role['ID']}", "role/name/r", "role/none", "role/name/none"):
        assert (await api.get(f"/v1/acl/{path}", **with_token(other)))[0::2] == DENIED, path
    assert (await api.get("/v1/acl/roles", **with_token(other)))[2] == []


@pytest.mark.parametrize(
    ("body", "status", "error"),
    [
        ({"Name": "r"}, 400, "at least one policy should be specified"),
        ({"Name": "we ird", "Policies": [{"Name": "p"}]}, 400, "invalid name 'we ird'"),
        ({"Name": "r", "Policies": [{"Name": "none"}]}, 400, "cannot find policy none"),
        ({"ID": "none", "Name": "r", "Policies": [{"Name": "p"}]}, 404, "cannot find role none"),
        ({"Name": "r", "Policies": ["p"]}, 400, "Policies[0]: expected an object"),
    ],
)
async def test_a_bad_role_is_refused(api: Api, body: dict[str, Any], status: int, error: str) -> None:
    answer = await api.do("PUT", "/v1/acl/role", json=body, **with_token(MANAGEMENT))
    assert (answer[0], error in answer[2]) == (status, True), answer[2]


# Sessions.


async def open_session(api: Api, secret: str) -> tuple[int, Any]:
    status, _, offered = await api.do("POST", "/v1/acl/token/onetime", **with_token(secret))
    assert status == 200, offered
    once = offered["OneTimeToken"]["OneTimeSecretID"]
    status, _, opened = await api.do("POST", "/v1/acl/token/onetime/exchange", json={"OneTimeSecretID": once})
    second = await api.do("POST", "/v1/acl/token/onetime/exchange", json={"OneTimeSecretID": once})
    assert second[0] == 403
    assert (await api.get("/v1/acl/token/self", **with_token(once)))[0] == 403
    return status, opened


async def test_a_one_time_token_opens_one_session_which_ends_with_its_token(api: Api) -> None:
    secret = client(api, 9, 'namespace "default" { policy = "read" }')
    status, opened = await open_session(api, secret)
    session = opened["Token"]
    assert (status, session["Parent"], session["Policies"]) == (200, "accessor-of-00000009", ["p-00000009"])
    ends = datetime.fromisoformat(session["ExpirationTime"]).timestamp()
    assert ends == pytest.approx(time.time() + 8 * 3600, abs=60)
    own = with_token(session["SecretID"])
    assert (await api.get("/v1/volume/csi/of-default", **own))[0] == 200
    assert (await api.get("/v1/acl/token/accessor-of-00000009", **own))[0::2] == DENIED
    status, _, text = await api.do("POST", "/v1/acl/token/onetime", **own)
    assert (status, "a session can't offer another one" in text) == (400, True)
    status, text = await change(api, {"AccessorID": session["AccessorID"], "Type": "management"})
    assert (status, "it has the rights of token accessor-of-00000009" in text) == (400, True)
    await api.do("DELETE", "/v1/acl/token/accessor-of-00000009", **with_token(MANAGEMENT))
    assert (await api.get("/v1/volume/csi/of-default", **own))[0] == 403


async def test_a_session_may_end_itself_and_its_token_may_not(api: Api) -> None:
    secret = client(api, 9, 'namespace "default" { policy = "read" }')
    ended, other = [(await open_session(api, secret))[1]["Token"]["SecretID"] for _ in range(2)]
    for token, status in ((ended, 200), (ended, 403), (secret, 403), (MANAGEMENT, 403)):
        assert (await api.do("DELETE", "/v1/acl/token/self", **with_token(token)))[0] == status
    for token, status in ((ended, 403), (other, 200), (secret, 200), (MANAGEMENT, 200)):
        assert (await api.get("/v1/acl/token/self", **with_token(token)))[0] == status


async def test_nobody_without_a_token_gets_a_one_time_token(api: Api) -> None:
    index = api.registry.state.index
    assert (await api.do("POST", "/v1/acl/token/onetime"))[0::2] == DENIED
    assert (await api.do("POST", "/v1/acl/token/onetime/exchange", json={"OneTimeSecretID": "guess"}))[0] == 403
    assert api.registry.state.index == index


async def test_a_session_of_management_manages(api: Api) -> None:
    _, opened = await open_session(api, MANAGEMENT)
    assert opened["Token"]["Type"] == "management"
    assert (await api.get("/v1/acl/tokens", **with_token(opened["Token"]["SecretID"])))[0] == 200


# Why.


async def why(api: Api, secret: str, query: str) -> tuple[int, Any]:
    status, _, answer = await api.get(f"/v1/acl/why?{query}", **with_token(secret))
    return status, answer


async def test_everybody_may_ask_why_of_their_own_token_and_management_of_any(api: Api) -> None:
    own, other = (client(api, number, 'namespace "prod" { policy = "read" }') for number in (3, 4))
    status, answer = await why(api, own, "capability=csi-write-volume&namespace=prod")
    assert (status, answer["Allowed"], answer["AccessorID"]) == (200, False, "accessor-of-00000003")
    assert answer["Reason"] == 'policy p-00000003 doesn\'t grant it: namespace "prod" is the rule that counts'
    assert [(need["Capability"], need["Allowed"]) for need in answer["Besides"]] == [("plugin:read", False)]
    asked = "capability=csi-read-volume&namespace=prod&volume=of-prod&accessor=accessor-of-00000003"
    assert (await why(api, other, asked)) == DENIED
    assert (await why(api, MANAGEMENT, asked))[1]["Allowed"] is True
    assert (await why(api, own, asked))[0] == 200
    for unseen in ("of-default", "none"):
        status, answer = await why(api, own, f"capability=csi-read-volume&volume={unseen}")
        assert (status, answer["Allowed"], answer["Volume"]) == (200, False, unseen)
    assert (await why(api, own, "capability=csi-read-volume&namespace=prod&volume=none"))[0] == 404
    for unknown, known in (("csi-write-volum", "csi-write-volume"), ("snapshot-sav", "snapshot-save")):
        status, text = await why(api, own, f"capability={unknown}")
        assert (status, f'did you mean "{known}"?' in text) == (400, True)
    assert "did you mean" not in (await why(api, own, "capability=deny"))[1]
    assert (await why(api, own, "capability=plugin:read&accessor=self"))[1]["AccessorID"] == "accessor-of-00000003"


# Secrets that can be read again.


async def test_where_the_operator_wants_it_management_reads_a_secret_again_and_others_their_own() -> None:
    secrets = TokenSecrets(Keyring([b"k" * 32]))
    async for api in served(token_secrets=secrets):
        _, made = await make(api, ExpirationTTL="1h")
        assert "Warnings" not in made
        path, own = f"/v1/acl/token/{made['AccessorID']}", made["SecretID"]
        assert own.encode() not in b"".join(api.registry.state.capture().chunks())
        for place, reader in ((path, MANAGEMENT), (path, own), ("/v1/acl/token/self", own)):
            assert (await api.get(place, **with_token(reader)))[2]["SecretID"] == own
        assert (await api.get(path, **with_token(client(api, 5, 'operator { policy = "write" }'))))[0::2] == DENIED
        assert own not in str((await api.get("/v1/acl/tokens", **with_token(MANAGEMENT)))[2])
        # Terraform's next apply sends what it read, and finds nothing to change.
        read = (await api.get(path, **with_token(MANAGEMENT)))[2]
        assert (await change(api, read))[0] == 200
        without = {name: value for name, value in read.items() if name != "SecretID"}
        assert (await change(api, without))[1]["SecretID"] == own
        after = (await api.get(path, **with_token(MANAGEMENT)))[2]
        assert after == {**read, "ModifyIndex": after["ModifyIndex"]}


async def test_a_caller_that_gets_a_secret_that_is_kept_nowhere_is_told() -> None:
    secrets = TokenSecrets(Keyring([b"k" * 32]))
    async for api in served():
        _, made = await make(api)
        assert "nomad_acl_token does, need acl_readable_secrets" in made["Warnings"]
    async for api in serve(replace(SETTINGS, acl_enabled=True, token_secrets=secrets)):
        _, _, first = await api.do("POST", "/v1/acl/bootstrap")
        assert first["Warnings"] == "The secret is in this answer and in no other."
        path = f"/v1/acl/token/{first['AccessorID']}"
        assert "SecretID" not in (await api.get(path, **with_token(first["SecretID"])))[2]


async def test_a_secret_that_cannot_be_opened_is_not_taken_for_none() -> None:
    keys = Keyring([b"k" * 32])
    async for api in served(token_secrets=TokenSecrets(keys)):
        _, made = await make(api)
        path = f"/v1/acl/token/{made['AccessorID']}"
        keys.use([b"n" * 32])  # rotated: the old one goes on opening
        assert (await api.get(path, **with_token(MANAGEMENT)))[2]["SecretID"] == made["SecretID"]
        sealed = TokenSecrets(Keyring([b"o" * 32])).seal(made["AccessorID"], CHOSEN)
        api.registry.apply(PutAclToken(ACCESSOR, hash_secret(CHOSEN), kind="management", sealed=sealed))
        assert (await api.get("/v1/acl/token/self", **with_token(CHOSEN)))[0] == 200
        status, _, text = await api.get(f"/v1/acl/token/{ACCESSOR}", **with_token(MANAGEMENT))
        assert (status, "which this server doesn't have: put that key into its backup_key_file" in text) == (503, True)
        moved = TokenSecrets(keys).seal(made["AccessorID"], CHOSEN)
        api.registry.apply(PutAclToken(CHOSEN, b"i", kind="management", sealed=moved))
        status, _, text = await api.get(f"/v1/acl/token/{CHOSEN}", **with_token(MANAGEMENT))
        assert (status, "isn't what was sealed for this token" in text) == (503, True)


async def test_a_policy_keeps_the_job_that_it_names(api: Api) -> None:
    job = {"Namespace": "prod", "JobID": "web", "Group": "api", "Task": ""}
    body = {"Name": "p", "Rules": 'namespace "prod" { policy = "read" }', "JobACL": job}
    management = with_token(MANAGEMENT)
    assert (await api.do("PUT", "/v1/acl/policy/p", json=body, **management))[0] == 200
    assert (await api.get("/v1/acl/policy/p", **management))[2]["JobACL"] == job
    assert job in [one["JobACL"] for one in (await api.get("/v1/acl/policies", **management))[2]]
    wrong = {**body, "JobACL": {"JobID": "web", "Task": "t"}}
    status, _, text = await api.do("PUT", "/v1/acl/policy/p", json=wrong, **management)
    assert (status, "Group must be set to set Task" in text, "Namespace must be set to set JobID" in text) == (
        *(400, True),
        True,
    )
    assert (await api.do("PUT", "/v1/acl/policy/p", json={**body, "JobACL": None}, **management))[0] == 200
    assert (await api.get("/v1/acl/policy/p", **management))[2]["JobACL"] is None


async def test_an_unknown_token_hinders_neither_a_bootstrap_nor_an_exchange() -> None:
    async for api in serve(replace(SETTINGS, acl_enabled=True)):
        own, stale = with_token(CHOSEN), with_token(ACCESSOR)
        assert (await api.do("POST", "/v1/acl/bootstrap", json={"BootstrapSecret": CHOSEN}, **own))[0] == 200
        assert (await api.do("POST", "/v1/acl/bootstrap", **stale))[0] == 400
        assert (await api.do("POST", "/v1/acl/token/onetime", **stale))[0] == 403
        once = (await api.do("POST", "/v1/acl/token/onetime", **own))[2]["OneTimeToken"]["OneTimeSecretID"]
        for status in (200, 403):
            body = {"OneTimeSecretID": once}
            assert (await api.do("POST", "/v1/acl/token/onetime/exchange", json=body, **stale))[0] == status


async def test_tokens_end_at_their_dates_although_log_time_has_stood_still(api: Api, monkeypatch) -> None:
    async def status(method, path, secret, **options):
        return (await api.do(method, f"/v1/acl/{path}", **with_token(secret), **options))[0]

    async def offered(secret):
        answer = (await api.do("POST", "/v1/acl/token/onetime", **with_token(secret)))[2]
        return {"OneTimeSecretID": answer["OneTimeToken"]["OneTimeSecretID"]}

    async def exchanged(body):
        return await api.do("POST", "/v1/acl/token/onetime/exchange", json=body)

    short, long = [(await make(api, Type="management", Policies=[], ExpirationTTL=ttl))[1] for ttl in ("1m", "1h")]
    session = (await exchanged(await offered(short["SecretID"])))[2]["Token"]
    offers = [await offered(secret) for secret in (short["SecretID"], MANAGEMENT)]
    assert await status("GET", "tokens", session["SecretID"]) == 200

    now = time.time_ns()
    monkeypatch.setattr(time, "time_ns", lambda: now + 65 * 10**9)
    for ended in (short, session):
        assert await status("GET", "tokens", ended["SecretID"]) == 403
        assert await status("PUT", "token", ended["SecretID"], json={"Type": "management"}) == 403
    assert (await exchanged(offers[0]))[0] == 403

    monkeypatch.setattr(time, "time_ns", lambda: now + 601 * 10**9)
    assert (await exchanged(offers[1]))[0] == 403
    # The token stays listed until log time ends it too, so that its owner can delete it if a clock is wrong.
    listed = {one["AccessorID"] for one in (await api.get("/v1/acl/tokens", **with_token(long["SecretID"])))[2]}
    assert {long["AccessorID"], short["AccessorID"]} <= listed
