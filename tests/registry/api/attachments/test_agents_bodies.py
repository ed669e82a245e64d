"""The bodies of node agents have the bounds of all others."""

import pytest

from tests.registry.http.conftest import Api


@pytest.mark.parametrize(
    ("path", "parts", "status", "words"),
    [
        ("/v1/operation/o/outcome", (b'{"Result":{"k":', b"[", 2000), 400, "at most 32 levels"),
        ("/v1/operation/o/outcome", (b'{"Result":{"k":[', b"{},", 20_000), 400, "too many values"),
        ("/v1/node/n/attachments", (b'{"Unexpected":[', b'{"Path":""},', 60_000), 400, "too many values"),
        ("/v1/node/n/host-volume", (b'{"ID":"', b"x", 300_000), 413, "larger than 262144"),
    ],
)
async def test_too_much_is_refused_before_it_is_decoded(
    api: Api, path: str, parts: tuple[bytes, bytes, int], status: int, words: str
) -> None:
    got, _, text = await api.do("PUT", path, data=parts[0] + parts[1] * parts[2])
    assert (got, words in text) == (status, True), text


@pytest.mark.parametrize("count", [1, 3000])
async def test_a_report_is_taken_at_once_or_in_turns(api: Api, count: int) -> None:
    await api.do("PUT", "/v1/node/n", json={"Status": "ready", "ManagesVolumes": True, "SecretID": "s" * 36})
    report = {"BootID": "b", "WorkIndex": 1, "Unexpected": [{"Path": f"/{number}"} for number in range(count)]}
    assert (await api.do("PUT", "/v1/node/n/attachments", json=report))[0] == 200
    host = api.registry.state.attachments.host("n")
    assert host is not None
    assert (host.boot_id, host.unexpected[0].path) == ("b", "/0")
