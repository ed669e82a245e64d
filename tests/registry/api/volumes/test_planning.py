"""The dry run of a register: its rights, its quota, and what it tells about secrets and mount flags."""

import pytest

from tests.registry.http.conftest import volume
from tests.registry.http.guarded import MANAGEMENT, client, served, with_token
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE


def rules(*capabilities):
    return f'namespace "default" {{ capabilities = {list(capabilities)} }}\nplugin {{ policy = "read" }}'.replace(
        "'", '"'
    )


READS, WRITES = rules("csi-read-volume"), rules("csi-read-volume", "csi-write-volume")
MOUNTS = rules("csi-write-volume", "csi-mount-volume")


def hidden(secret="right", flag="password=right", **more):
    return volume("v", Secrets=secret and {"key": secret}, MountOptions={"MountFlags": [flag]}, **more)


@pytest.fixture
async def api():
    async for api in served(namespace_bytes=3000):
        assert (await register(api, MANAGEMENT, hidden()))[0] == 200
        yield api


async def register(api, token, *volumes, query=""):
    status, _, answer = await api.do("PUT", f"/v1/volumes{query}", json={"Volumes": volumes}, **with_token(token))
    return status, answer


async def plan(api, token, *volumes, query=""):
    index = api.registry.state.index
    status, _, answer = await api.do("PUT", f"/v1/volumes/plan{query}", json={"Volumes": volumes}, **with_token(token))
    assert (status, api.registry.state.index) == (200, index), answer
    return answer["Volumes"]


def claim(api):
    assert api.registry.apply(ClaimVolume("default", "v", "alloc-default", WRITE)).status == 200


async def test_each_volume_gets_its_own_answer(api):
    given = volume("new"), volume("v", Name="other"), volume("of-prod", Namespace="prod"), volume("new"), {"ID": "x"}
    found = await plan(api, client(api, 1, MOUNTS), *given)
    assert [(it["Action"], it["Status"]) for it in found] == [
        ("create", 200),
        ("update", 200),
        ("unknown", 403),
        ("create", 400),
        ("create", 400),
    ]
    assert found[1]["Changes"] == [{"Field": "Name", "Old": "v", "New": "other"}]
    assert (found[2]["ModifyIndex"], "given twice" in found[3]["Error"]) == (0, True)


async def test_a_reader_sees_the_change_and_that_it_may_not_make_it(api):
    reader = client(api, 1, READS)
    (changed,) = await plan(api, reader, volume("v", Name="other"))
    assert (changed["Status"], len(changed["Changes"])) == (403, 1)
    (removed,) = await plan(api, reader, {"ID": "v"}, query="?deregister=true")
    assert (removed["Action"], removed["Status"]) == ("deregister", 403)


async def test_cas_is_checked(api):
    index = api.registry.state.volume("default", "v").modify_index
    for asked, reason in ((index, ""), (index - 1, "changed"), (0, "changed")):
        for more in ("", "&deregister=true"):
            assert (await plan(api, MANAGEMENT, volume("v"), query=f"?cas={asked}{more}"))[0]["Reason"] == reason


async def test_a_register_refuses_to_be_called_a_dry_run(api):
    assert (await register(api, MANAGEMENT, volume("new"), query="?dry_run=true"))[0] == 400


async def test_earlier_plans_count_towards_the_quota(api):
    writer, large = client(api, 1, WRITES), volume("large", Context={"a": "x" * 3000})
    before = api.registry.state.volume_sizes.of("default")
    (first,) = await plan(api, writer, large)
    (second,) = await plan(api, writer, volume("more"), query=f"?planned_bytes={first['Bytes']}")
    assert (first["Status"], (await register(api, writer, large))[0]) == (200, 200)
    assert 0 <= before + first["Bytes"] - api.registry.state.volume_sizes.of("default") <= 16
    assert (second["Status"], second["Error"]) == await register(api, writer, volume("more"))
    assert second["Status"] == 413


async def test_a_token_that_may_mount_learns_what_differs(api):
    mounter = client(api, 1, MOUNTS)
    for given, action, secrets, flags in (
        (hidden(), "none", "same", "same"),
        (hidden(secret="wrong"), "update", "differs", "same"),
        (hidden(flag="ro"), "update", "same", "differs"),
    ):
        (found,) = await plan(api, mounter, given)
        assert (found["Action"], found["Hidden"]) == (action, {"Secrets": secrets, "MountFlags": flags})
        assert "right" not in str(found)


@pytest.mark.parametrize("policy", [READS, WRITES])
@pytest.mark.parametrize("is_used", [False, True])
async def test_other_tokens_get_the_same_plan_for_every_guess(api, policy, is_used):
    token, flags = client(api, 1, policy), ("password=right", "password=wrong", "ro")
    if is_used:
        claim(api)
    found = [await plan(api, token, hidden(secret, flag)) for secret in ("right", "wrong", None) for flag in flags]
    assert all(other == found[0] for other in found)
    assert (found[0][0]["Status"], found[0][0]["Action"], found[0][0]["Hidden"]) == (403, "unknown", {})


@pytest.mark.parametrize("path", ["volumes", "volume/csi/v/create"])
@pytest.mark.parametrize(("secret", "is_used"), [(None, False), ("right", True)])
async def test_a_register_does_not_confirm_a_guessed_password(api, path, secret, is_used):
    writer = client(api, 1, WRITES)
    if is_used:
        claim(api)
    for flag in ("password=right", "password=wrong"):
        body = {"Volumes": [hidden(secret, flag)]}
        assert (await api.do("PUT", f"/v1/{path}", json=body, **with_token(writer)))[0] == 403
        assert (await plan(api, writer, hidden(secret, flag)))[0]["Status"] == 403
    assert (await register(api, writer, hidden(None, "[REDACTED]")))[0] == 200
    assert (await register(api, client(api, 2, MOUNTS), hidden(secret)))[0] == 200


async def test_an_empty_context_removes_only_on_request(api):
    given = volume("w", AccessMode="", AttachmentMode="", RequestedCapabilities=[
        {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    ])  # fmt: skip
    await register(api, MANAGEMENT, given | {"Context": {"a": "1"}})
    for query, left in (("", {"a": "1"}), ("?empty_removes=true", {})):
        assert (await register(api, MANAGEMENT, given | {"Context": {}}, query=query))[0] == 200
        assert api.registry.state.volume("default", "w").context == left
