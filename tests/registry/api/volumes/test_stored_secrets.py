"""Who may replace or erase stored secrets, and what a register does to the secrets of a kept volume."""

import pytest

from tests.registry.http.conftest import volume
from tests.registry.http.guarded import MANAGEMENT, client, served, with_token

WRITES = 'namespace "default" { capabilities = ["csi-write-volume"] }\nplugin { policy = "read" }'
MOUNTS = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'
SECRET, FLAG = {"Secrets": {"key": "right"}}, {"MountOptions": {"MountFlags": ["password=right"]}}
TERRAFORM = {"Secrets": {}, "MountOptions": None}


@pytest.fixture
async def api():
    async for api in served():
        yield api


async def ask(api, token, method, path, body=None):
    status, headers, answer = await api.do(method, path, json=body, **with_token(token))
    return status, f"{answer} {list(headers.values())}"


def register(api, token, id="v", **fields):
    return ask(api, token, "PUT", "/v1/volumes", {"Volumes": [volume(id, ExternalID="disk", **fields)]})


def deregister(api, token=MANAGEMENT):
    return ask(api, token, "DELETE", "/v1/volume/csi/v")


@pytest.mark.parametrize("is_kept", [False, True])
@pytest.mark.parametrize(
    ("stored", "sent"),
    [
        (SECRET, SECRET),
        (SECRET, {"Secrets": {"key": "wrong"}}),
        (SECRET, TERRAFORM),
        (FLAG, FLAG),
        (FLAG, {"MountOptions": {"MountFlags": ["ro"]}}),
        (FLAG, TERRAFORM),
    ],
)
async def test_only_a_token_that_may_mount_overwrites_secrets(api, stored, sent, is_kept):
    writer, mounter = client(api, 1, WRITES), client(api, 2, MOUNTS)
    assert (await register(api, writer, **stored))[0] == 200
    if is_kept:
        assert (await deregister(api, writer))[0] == 200
    index = api.registry.state.index
    status, text = await register(api, writer, **sent)
    assert (status, api.registry.state.index) == (403, index)
    assert "add csi-mount-volume" in text
    assert (await register(api, mounter, **sent))[0] == 200


async def test_a_volume_without_secrets_needs_no_right_to_mount(api):
    writer = client(api, 1, WRITES)
    for fields in (TERRAFORM, TERRAFORM, {"MountOptions": {"MountFlags": ["ro"]}}, TERRAFORM, SECRET, {"Name": "new"}):
        assert (await register(api, writer, **fields))[0] == 200
    assert api.registry.state.volume("default", "v").secrets == SECRET["Secrets"]


async def test_a_writer_erases_no_secrets_by_a_detour(api):
    writer = client(api, 1, WRITES)
    await register(api, writer, **SECRET)
    status, text = await register(api, writer, "second")
    assert (status, "lacks the secrets that volume v has" in text) == (200, True)
    status, text = await deregister(api, writer)
    assert (status, "csi-mount-volume" in text) == (403, True)
    assert (await ask(api, writer, "DELETE", "/v1/volume/csi/second"))[0] == 200
    assert (await deregister(api, writer))[0] == 200
    status, text = await ask(api, writer, "PUT", "/v1/volume/csi/v/forget")
    assert (status, "csi-mount-volume" in text) == (403, True)
    assert (await ask(api, client(api, 2, MOUNTS), "PUT", "/v1/volume/csi/v/forget"))[0] == 200


@pytest.mark.parametrize("stored", [SECRET, FLAG])
@pytest.mark.parametrize(("id", "cure"), [("v", "restore --namespace=default -- v"), ("new", "--as=new -- v")])
async def test_a_register_drops_the_secrets_of_a_kept_volume_only_on_request(api, stored, id, cure):
    await register(api, MANAGEMENT, **stored)
    await deregister(api)
    status, text = await register(api, MANAGEMENT, id)
    assert (status, cure in text) == (409, True), text
    assert api.registry.state.kept.named("default", "v")
    status, text = await register(api, MANAGEMENT, id, **TERRAFORM)
    assert (status, "whose secrets are dropped" in text) == (200, True)
