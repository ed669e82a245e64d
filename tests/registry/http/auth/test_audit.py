"""The audit log: entries before and after requests, rotated files, and full disks."""

import asyncio
import errno
import json
import math
import os
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api, volume
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET, client, served, with_token
from volstore.registry.http.auth import audit
from volstore.registry.http.auth.audit import LONGEST_NAME, AuditEntry, AuditFailed, AuditLog


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[Api]:
    async for one in served():
        one.server.audit = AuditLog(tmp_path / "audit.jsonl", enforce=False)
        yield one


async def noted(api: Api) -> list[dict[str, Any]]:
    """All entries, each written."""
    log = api.server.audit
    assert log is not None
    while log._batch is not None or log._writer is not None:
        if log._writer is not None:
            await log._writer
        log._writer = None
    return [json.loads(line) for line in log._file.path.read_text().splitlines()]


async def test_writes_and_denied_requests_are_noted_and_reads_are_not(api: Api) -> None:
    reader = client(api, 1, 'namespace "default" { policy = "read" }')
    options = {"headers": {"X-Nomad-Token": MANAGEMENT, "X-Request-Id": "r-1"}}
    _, headers, _ = await api.do("PUT", "/v1/volume/csi/v", json={"Volumes": [volume("v")]}, **options)
    await api.get("/v1/volumes?type=csi", **with_token(reader))
    await api.do("DELETE", "/v1/volume/csi/v", **with_token(reader))
    await api.do("DELETE", "/v1/volume/csi/none?namespace=prod", **with_token(MANAGEMENT))
    await api.get("/v1/nodes", **with_token("no token"))
    await api.do("PUT", "/v1/node/n1/heartbeat", **with_token(NODE_SECRET))
    await api.do("PUT", "/v1/search", json={}, **with_token(MANAGEMENT))
    written, denied, refused, unknown = await noted(api)
    assert written.pop("time").endswith("Z")
    del written["hash"], written["follows"]
    assert written == {
        "accessor_id": "accessor-of-11111111",
        "action": "registerVolumes",
        "address": "127.0.0.1",
        "index": int(headers["X-Nomad-Index"]),
        "method": "PUT",
        "namespace": "default",
        "object": "v",
        "objects": ["default/v"],
        "outcome": "done",
        "request_id": "r-1",
        "status": 200,
    }
    assert (denied["outcome"], denied["accessor_id"], denied["action"]) == (
        "denied",
        "accessor-of-00000001",
        "deregisterVolume",
    )
    assert (refused["outcome"], refused["status"], refused["namespace"]) == ("refused", 404, "prod")
    assert (unknown["outcome"], unknown["action"], "accessor_id" in unknown) == ("denied", "listNodes", False)


async def test_a_caller_that_reads_a_token_is_noted_as_its_secret_may_be_shown(api: Api) -> None:
    await api.get("/v1/acl/token/accessor-of-11111111", **with_token(MANAGEMENT))
    (entry,) = await noted(api)
    assert (entry["action"], entry["object"], entry["outcome"]) == ("readAclToken", "accessor-of-11111111", "done")


async def test_everything_that_a_body_names_is_noted_however_much_it_is(api: Api) -> None:
    others = [volume(f"v{number}") for number in range(250)]
    body = {"Volumes": [volume("new", Namespace="prod"), *others]}
    assert (await api.do("PUT", "/v1/volume/csi/new", json=body, **with_token(MANAGEMENT)))[0] == 200
    _, _, made = await api.do("PUT", "/v1/acl/token", json={"Type": "management"}, **with_token(MANAGEMENT))
    *parts, token = await noted(api)
    assert [entry["part"] for entry in parts] == [1, 2, 3]
    assert len({entry["request_id"] for entry in parts}) == 1
    assert [name for entry in parts for name in entry["objects"]] == [
        "prod/new",
        *(f"default/{one['ID']}" for one in others),
    ]
    assert token["objects"] == [made["AccessorID"]]


async def test_a_node_is_named_and_whose_secrets_it_reads(api: Api) -> None:
    report = {"Name": "n1", "SecretID": NODE_SECRET, "ManagesVolumes": True}
    report["CSINodePlugins"] = {"plugin-id1": {"Healthy": True, "NodeInfo": {"ID": "ext-n1"}}}
    assert (await api.do("PUT", "/v1/node/n1", json=report, **with_token(NODE_SECRET)))[0] == 200
    await api.get("/v1/node/n1/work", **with_token(NODE_SECRET))  # nothing is claimed: no secrets in it
    claim = {"AllocationID": "alloc-prod", "Mode": "write"}
    path = "/v1/volume/csi/of-prod/claim?namespace=prod"
    assert (await api.do("PUT", path, json=claim, **with_token(NODE_SECRET)))[0] == 200
    assert "hush" in str(await api.get("/v1/node/n1/work", **with_token(NODE_SECRET)))
    entries = await noted(api)
    assert [(one["action"], one["node_id"], one["objects"]) for one in entries] == [
        ("reportNode", "n1", ["n1"]),
        ("claimVolume", "n1", ["prod/of-prod", "prod/alloc-prod"]),
        ("readNodeWork", "n1", ["prod/of-prod"]),
    ]


async def test_a_node_is_named_by_the_secret_in_its_report_and_for_mount_flags_that_it_reads(api: Api) -> None:
    report = {"Name": "n1", "SecretID": NODE_SECRET, "ManagesVolumes": True}
    report["CSINodePlugins"] = {"plugin-id1": {"Healthy": True, "NodeInfo": {"ID": "ext-n1"}}}
    assert (await api.do("PUT", "/v1/node/n1", json=report))[0] == 200
    flagged = volume("v", MountOptions={"MountFlags": ["password=hush"]})
    claim = {"AllocationID": "alloc-default", "Mode": "write"}
    for path, body in (("/v1/volumes", flagged), ("/v1/volume/csi/v/claim", claim)):
        assert (await api.do("PUT", path, json=body, **with_token(MANAGEMENT)))[0] == 200
    assert "hush" in str(await api.get("/v1/node/n1/work", **with_token(NODE_SECRET)))
    assert [(one["action"], one["objects"]) for one in await noted(api) if one.get("node_id") == "n1"] == [
        ("reportNode", ["n1"]),
        ("readNodeWork", ["default/v"]),
    ]


async def test_of_a_flood_of_denied_requests_ten_a_second_are_noted_and_the_others_counted(api: Api) -> None:
    began = time.monotonic()
    for _ in range(200):
        await api.get("/v1/nodes", **with_token("no token"))
    seconds = math.ceil(time.monotonic() - began)
    log = api.server.audit
    assert log is not None
    log._next_second()
    await api.get("/v1/nodes")  # without one, from the same address
    entries = await noted(api)
    assert {(one["outcome"], one["address"]) for one in entries} == {("denied", "127.0.0.1")}
    assert sum(one.get("count", 1) for one in entries) == 201
    assert len(entries) <= 11 * (seconds + 1) + 1  # At most eleven in each second that the flood touched.


async def test_nothing_in_the_file_can_steer_a_terminal_and_all_of_it_can_be_read_back(api: Api) -> None:
    odd = "\x9b2J\u2028\u202egp\x7f\U000e0001é"
    await api.do("DELETE", f"/v1/volume/csi/x?namespace={quote(odd)}", **with_token(MANAGEMENT))
    await api.do("DELETE", f"/v1/volume/csi/{'y' * 1000}", **with_token(MANAGEMENT))
    first, second = await noted(api)
    assert first["namespace"] == odd
    assert len(second["object"]) == LONGEST_NAME + 1
    log = api.server.audit
    assert log is not None
    text = log._file.path.read_text()
    assert text.isascii()
    assert text.replace("\n", "").isprintable()


async def test_no_secret_is_noted(api: Api) -> None:
    body = {"Volumes": [volume("v", Secrets={"key": "hush-hush"})]}
    await api.do("PUT", "/v1/volume/csi/v", json=body, **with_token(MANAGEMENT))
    _, _, made = await api.do("PUT", "/v1/acl/token", json={"Type": "management"}, **with_token(MANAGEMENT))
    report = {"Name": "n1", "SecretID": NODE_SECRET}
    await api.do("PUT", "/v1/node/n1", json=report, **with_token(NODE_SECRET))
    text = json.dumps(await noted(api))
    assert text.count("outcome") == 3
    for secret in (MANAGEMENT, NODE_SECRET, made["SecretID"], "hush-hush"):
        assert secret not in text


async def test_a_write_whose_client_hung_up_is_noted_as_unknown(api: Api) -> None:
    submitted = asyncio.Event()

    async def never(*arguments: Any) -> Any:
        submitted.set()
        await asyncio.Event().wait()

    api.registry.submit = never  # type: ignore[method-assign, assignment]  # it never answers
    task = asyncio.create_task(api.do("DELETE", "/v1/volume/csi/of-default", **with_token(MANAGEMENT)))
    await submitted.wait()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    log = api.server.audit
    assert log is not None
    await until(lambda: log._file.path.stat().st_size)
    assert [entry["outcome"] for entry in await noted(api)] == ["unknown"]


async def test_a_write_that_cannot_be_noted_first_is_refused_where_that_must_be(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = api.server.audit
    assert log is not None
    log.enforce = True
    index = api.registry.state.index
    with monkeypatch.context() as patch:
        patch.setattr(log._file, "append", full_disk)
        status, headers, text = await api.do("DELETE", "/v1/volume/csi/of-default", **with_token(MANAGEMENT))
        assert (status, headers["Retry-After"]) == (503, "5")
        assert text == "the audit log can't be written, so nothing may be changed"
        assert (await api.get("/v1/volume/csi/of-default", **with_token(MANAGEMENT)))[0] == 200
    assert api.registry.state.index == index
    assert (await api.do("DELETE", "/v1/volume/csi/of-default", **with_token(MANAGEMENT)))[0] == 200
    assert [entry["outcome"] for entry in await noted(api)] == ["attempted", "done"]


async def test_where_it_need_not_be_a_write_goes_on_and_what_is_lost_is_logged(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = api.server.audit
    assert log is not None
    with monkeypatch.context() as patch:
        patch.setattr(log._file, "append", full_disk)
        assert (await api.do("DELETE", "/v1/volume/csi/of-default", **with_token(MANAGEMENT)))[0] == 200
        await noted(api)
        assert log._failing
    await api.do("DELETE", "/v1/volume/csi/of-prod?namespace=prod", **with_token(MANAGEMENT))
    assert [entry["object"] for entry in await noted(api)] == ["of-prod"]
    assert not log._failing


def full_disk(entries: list[bytes]) -> None:
    raise OSError(errno.ENOSPC, "No space left on device")


# The file.


def entry(number: int) -> AuditEntry:
    return AuditEntry(time="t", request_id=str(number), address="a", action="x", method="PUT", outcome="done")


async def test_entries_are_written_in_order_and_those_that_wait_together(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "a", enforce=True)
    await asyncio.gather(*(log.write(entry(number)) for number in range(500)))
    log.note(entry(500))
    await log.close()
    lines = (tmp_path / "a").read_text().splitlines()
    assert [json.loads(line)["request_id"] for line in lines] == [str(number) for number in range(501)]


async def test_a_file_that_was_moved_away_is_followed_by_a_new_one(tmp_path: Path) -> None:
    path = tmp_path / "a"
    log = AuditLog(path, enforce=True)
    await log.write(entry(1))
    path.rename(tmp_path / "a.1")
    await log.write(entry(2))  # still the old one
    log.reopen()
    await log.write(entry(3))
    await log.close()
    assert len((tmp_path / "a.1").read_text().splitlines()) == 2
    assert [json.loads(line)["request_id"] for line in path.read_text().splitlines()] == ["3"]
    assert path.stat().st_mode & 0o777 == 0o600


async def test_where_no_new_file_can_be_opened_the_old_one_goes_on(tmp_path: Path) -> None:
    folder = tmp_path / "folder"
    folder.mkdir()
    log = AuditLog(folder / "a", enforce=True)
    folder.rename(tmp_path / "moved")
    with pytest.raises(FileNotFoundError):
        log.reopen()
    await log.write(entry(1))
    await log.close()
    assert (tmp_path / "moved" / "a").read_text().count("\n") == 1


async def test_more_than_so_many_never_wait(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "MOST_PENDING", 3)
    log = AuditLog(tmp_path / "a", enforce=True)
    for number in range(5):
        log.note(entry(number))
    with pytest.raises(AuditFailed, match="too many entries wait"):
        await log.write(entry(9))
    await log.close()
    assert (tmp_path / "a").read_text().count("\n") == 3


def test_a_file_that_cannot_be_opened_is_said_at_once(tmp_path: Path) -> None:
    with pytest.raises(OSError, match=os.strerror(errno.ENOENT)):
        AuditLog(tmp_path / "none" / "a", enforce=False)


async def test_requests_that_never_get_to_do_anything_are_counted_like_denials(api: Api) -> None:
    """Anybody may send them, and with audit_enforce a full disk stops all writes."""
    log = api.server.audit
    assert log is not None
    log._second = asyncio.get_running_loop().call_later(3600, log._next_second)  # all of them in one second
    for _ in range(30):
        assert (await api.do("POST", "/v1/acl/bootstrap", data=b"["))[0] == 400
    assert (await api.get("/v1/nodes"))[0] == 403
    await log.close()
    counts = [(one["outcome"], one.get("count", 1)) for one in await noted(api)]
    assert counts == [*[("refused", 1)] * 10, ("denied", 1), ("refused", 20)]


async def test_a_denied_batch_takes_one_line(api: Api) -> None:
    writer = client(api, 1, 'namespace "test" { policy = "write" }\nplugin { policy = "read" }')
    body = {"Volumes": [volume(f"v{n}") for n in range(300)]}
    assert (await api.do("PUT", "/v1/volumes", json=body, **with_token(writer)))[0] == 403
    (entry,) = await noted(api)
    assert entry["objects"][-2:] == ["default/v9", "and 290 more"]
