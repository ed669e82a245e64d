"""Named claims over HTTP: rights, bodies, repeats, and how reads show them."""

import pytest

from tests.registry.http.conftest import Api
from tests.registry.http.guarded import DENIED, client, served, with_token
from volstore.protocol.refusals import REASON_HEADER

CLAIM = "/v1/volume/csi/v/claim"
WRITE = {"Holder": "web", "Mode": "write"}
RELEASE = {"Holder": "web", "Number": 1, "Mode": "release"}
MOUNT = 'namespace "prod" { capabilities = ["csi-mount-volume"] }'


@pytest.fixture
async def alone(api: Api) -> Api:
    """A registry without nodes, with the volume v for one writer."""
    await api.do("PUT", "/v1/plugin/csi/plugin-id1")
    await api.register("v", AccessMode="single-node-writer")
    return api


async def test_the_right_to_mount_is_enough_and_reveals_no_secret():
    async for api in served():
        narrow, wide = client(api, 1, MOUNT), client(api, 2, MOUNT + '\nplugin { policy = "read" }')

        async def put(token, body, namespace="prod", api=api):
            path = f"/v1/volume/csi/of-{namespace}/claim?namespace={namespace}"
            return await api.do("PUT", path, json=body, **with_token(token))

        status, _, claimed = await put(narrow, WRITE)
        assert (status, claimed["Number"], claimed["Secrets"]) == (200, 1, None)
        assert (await put(narrow, WRITE, "test"))[::2] == DENIED
        assert (await put(narrow, {"AllocationID": "alloc-prod", "Mode": "read"}))[::2] == DENIED
        _, _, read = await api.get("/v1/volume/csi/of-prod?namespace=prod", **with_token(narrow))
        assert [stub["TaskGroup"] for stub in read["Allocations"]] == ["web"]
        assert "accessor" not in str(read)

        status, headers, text = await put(wide, RELEASE)
        assert (status, headers[REASON_HEADER]) == (409, "not-yours")
        assert text.endswith("volstore volume release --force --namespace=prod -- of-prod web/1")
        assert (await put(wide, WRITE | {"TakeOver": True}))[2]["Secrets"] == {"key": "hush"}


async def test_a_repeat_gets_the_first_number_and_changes_nothing(alone: Api):
    async def repeated():
        return await alone.do("PUT", CLAIM, json=WRITE, headers={"Idempotency-Key": "first"})

    assert [(await repeated())[2]["Number"] for _ in range(2)] == [1, 1]
    status, headers, _ = await alone.do("PUT", CLAIM, json=WRITE)
    assert (status, headers[REASON_HEADER]) == (409, "taken")

    assert (await alone.do("PUT", CLAIM, json=RELEASE))[0] == 200
    status, headers, late = await repeated()
    assert (status, late["Number"], late["WriteClaims"]) == (200, 1, {})
    assert "the claim web/1 has ended" in headers["X-Volstore-Warning"]
    status, headers, _ = await alone.do("PUT", CLAIM, json=RELEASE)
    assert (status, headers[REASON_HEADER]) == (404, "no-claim")


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (WRITE | {"Holder": ""}, "missing holder"),
        (WRITE | {"Holder": "a/1"}, 'has the character "/"'),
        (WRITE | {"Holder": "my program"}, 'has the character " "'),
        (WRITE | {"Holder": "web\u202e"}, "unprintable character U+202E"),
        (WRITE | {"Holder": "é" * 200}, "at most 256"),
        (WRITE | {"AllocationID": "a1"}, "Holder doesn't go with AllocationID"),
        (WRITE | {"Force": True}, "send TakeOver"),
        (WRITE | {"Number": 1}, "are for a release"),
        (WRITE | {"AccessMode": "mine"}, "unknown access mode"),
        ({"Holder": "web"}, "missing claim mode"),
        ({"Holder": "web", "Mode": "release", "Force": True}, "missing Number"),
        (RELEASE | {"Number": -1}, "Number"),
        (RELEASE | {"TakeOver": True}, "TakeOver is for a claim"),
        ({"Number": 1, "Mode": "release"}, "missing Holder"),
    ],
)
async def test_a_wrong_body_is_refused_with_its_cause(alone: Api, body, words):
    status, _, text = await alone.do("PUT", CLAIM, json=body)
    assert status == 400
    assert words in text


async def test_reads_show_the_holder_and_no_node(alone: Api):
    await alone.do("PUT", CLAIM, json=WRITE)
    read = (await alone.get("/v1/volume/csi/v"))[2]
    claim = {"AllocationID": "web/1", "Holder": "web", "Mode": 1, "NodeID": "", "Number": 1, "State": 0}
    assert read["WriteClaims"] == {"web/1": claim}
    assert [(stub["ID"], stub["ClientStatus"]) for stub in read["Allocations"]] == [("web/1", "running")]
    (found,) = (await alone.get("/v1/volumes/find"))[2]["Volumes"]
    assert (found["Writers"], found["HeldOn"], found["Overview"]["Holder"]) == (1, [], "holder web with number 1")


async def test_a_read_in_slices_shows_the_same(alone: Api, monkeypatch):
    await alone.register("v", AccessMode="multi-node-multi-writer")
    for mode in ("write", "read", "write"):
        await alone.do("PUT", CLAIM, json=WRITE | {"Mode": mode})
    with monkeypatch.context() as patch:
        patch.setattr("volstore.registry.api.common.large_views.AT_ONCE_BYTES", 0)
        sliced = (await alone.get("/v1/volume/csi/v"))[2]
    assert [stub["ID"] for stub in sliced["Allocations"]] == ["web/2", "web/1", "web/3"]
    assert sliced == (await alone.get("/v1/volume/csi/v"))[2]
