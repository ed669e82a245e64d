"""A volume's history over HTTP: changes in words, with their callers, also after its removal, and its earlier
states."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from hashlib import sha256

import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api
from tests.registry.http.guarded import DENIED, MANAGEMENT, client, served, with_token
from volstore.registry.api import history
from volstore.registry.api.volumes import histories
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.legacy.commands import RestoreBackupV2
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece, Restoring
from volstore.registry.http import toolkit
from volstore.registry.http.limits.scheduler import next_slice

HISTORY = "/v1/volume/csi/db/history"


@pytest.fixture
async def guarded() -> AsyncIterator[Api]:
    async for one in served():
        yield one


async def lived(api: Api) -> list[int]:
    """A volume's whole life; the index after each step."""
    indexes = []
    await api.report_node()
    await api.allocate("a8198d79-1", "b2")
    indexes.append(await api.register("db", Secrets={"k": "hush"}, Context={"a": "1"}))
    await api.register("db", Secrets={"k": "hush"}, Context={"a": "1"})
    indexes.append(await api.register("db", Secrets={"k": "new"}, Context={"a": "2"}))
    assert (await api.claim("db", "a8198d79-1", "write"))[0] == 200
    indexes.append(api.registry.state.index)
    await api.allocate("a8198d79-1", ClientStatus="complete")
    indexes.append(api.registry.state.index)
    assert (await api.do("DELETE", "/v1/volume/csi/db"))[0] == 200
    return [*indexes, api.registry.state.index]


async def test_a_volumes_life_is_told_in_order_also_when_it_is_gone(api: Api) -> None:
    indexes = await lived(api)
    status, headers, told = await api.get(HISTORY)
    assert (status, [one["Index"] for one in told]) == (200, indexes)
    assert [one["Summary"] for one in told] == [
        "registered",
        'updated: secrets changed, context {"a": "1"} → {"a": "2"}',
        "claimed to write by alloc a8198d79 (job web)",
        "released by alloc a8198d79 (job web) (its allocation ended)",
        "deregistered",
    ]
    assert told[1]["Fields"] == [
        {"Name": "secrets", "New": None, "Old": None},
        {"Name": "context", "New": {"a": "2"}, "Old": {"a": "1"}},
    ]
    assert "hush" not in str(told)
    assert headers["X-Nomad-Index"] == str(api.registry.state.index)
    status, _, text = await api.get("/v1/volume/csi/db")
    assert (status, text[:45]) == (404, "volume not found: it was deregistered at 20" + text[43:45])
    assert text.endswith(f"Z (index {indexes[-1]}); its disk is still there: volstore volume restore -- db")
    assert (await api.get("/v1/volume/csi/never"))[::2] == (404, "volume not found")
    assert (await api.get("/v1/volume/csi/never/history"))[::2] == (404, "volume not found")


async def test_it_comes_in_pages_and_since_a_moment(api: Api) -> None:
    indexes = await lived(api)
    _, headers, page = await api.get(f"{HISTORY}?per_page=3&reverse=true")
    assert [one["Index"] for one in page] == indexes[:1:-1]
    _, _, rest = await api.get(f"{HISTORY}?reverse=true&next_token={headers['X-Nomad-NextToken']}")
    assert [one["Index"] for one in rest] == indexes[1::-1]
    for path in (HISTORY, "/v1/volumes/history"):
        _, _, later = await api.get(f"{path}?since={indexes[2]}")
        assert [one["Index"] for one in later] == indexes[3:]
        assert (await api.get(f"{path}?since=2999-01-01T00:00:00Z"))[2] == []
        status, _, text = await api.get(f"{path}?since=yesterday")
        assert (status, text[:27]) == (400, 'Invalid since: "yesterday";')


async def test_it_can_be_waited_for(api: Api) -> None:
    await api.report_node()
    index = await api.register("db")
    waiting = asyncio.create_task(api.get(f"{HISTORY}?index={index}&wait=60s"))
    await until(lambda: len(api.registry.watch))
    await api.register("db", Context={"a": "b"})
    assert len((await waiting)[2]) == 2


async def test_the_list_can_be_waited_for_also_if_the_next_change_is_a_registration(api: Api) -> None:
    await api.report_node()
    index = await api.register("db")
    waiting = asyncio.create_task(api.get(f"/v1/volumes/history?index={index}&wait=60s"))
    await until(lambda: len(api.registry.watch))
    await api.register("other")
    async with asyncio.timeout(20):
        assert [one["ID"] for one in (await waiting)[2]] == ["db", "other"]


def restore(api: Api, backup: bytes, last: type[Restoring] = RestoreBackup) -> int:
    """Restore the backup, and return the index of that."""
    for command in (
        BeginRestore("r", len(backup), sha256(backup).digest()),
        RestorePiece("r", 1, backup),
        last("r"),
    ):
        assert api.registry.apply(command).status == 200
    return api.registry.state.index


async def test_the_changes_of_all_volumes_have_restores_on_request(api: Api) -> None:
    await api.report_node()
    await api.register("before")
    restore(api, b"".join(api.registry.fsm.capture().chunks()))
    await api.register("after")
    told = [("before", "registered"), ("", "a backup was restored"), ("after", "registered")]
    assert [one["ID"] for one in (await api.get("/v1/volumes/history"))[2]] == ["before", "after"]
    for reverse, expected in ("false", told), ("true", told[::-1]):
        found, token = [], ""
        for _ in told:
            path = f"/v1/volumes/history?restores=true&per_page=1&reverse={reverse}&next_token={token}"
            _, headers, (one,) = await api.get(path)
            found.append((one["ID"], one["Summary"]))
            token = headers.get("X-Nomad-NextToken", "")
        assert (found, token) == (expected, "")


async def test_a_row_that_a_restore_removed_is_not_denied(api: Api) -> None:
    await api.report_node()
    backup = b"".join(api.registry.fsm.capture().chunks())
    registered = await api.register("plain")
    changed = await api.register("db")
    await api.register("db", Context={"a": "b"})
    then = datetime.now(UTC).isoformat().replace("+", "%2B")
    index = restore(api, backup, RestoreBackupV2)  # Such a restore has replaced the whole state.
    unknown = f"the volume isn't known as of then: the oldest moment that is known is index {index}"
    for id in ("plain", "db"):
        for moment in (registered, changed, then):
            assert (await api.get(f"/v1/volume/csi/{id}?as_of={moment}"))[::2] == (410, unknown)
    _, _, told = await api.get(HISTORY)
    assert [one["Summary"] for one in told][-1] == "a backup was restored"
    status, _, text = await api.get("/v1/volume/csi/db")
    assert (status, text[:62]) == (404, "volume not found: it was there until a backup was restored at ")
    assert text.endswith(f" (index {index})")
    await api.report_node()
    await api.register("db", Context={"a": "c"})
    assert (await api.get(f"/v1/volume/csi/db?as_of={then}"))[::2] == (410, unknown)


async def test_before_all_that_is_known_no_volume_is_denied(api: Api) -> None:
    await lived(api)
    then = datetime.now(UTC).isoformat().replace("+", "%2B")
    api.registry.apply(BoundHistory(HistoryBounds(total=1)))
    for number in range(3):
        await api.register("other", Context={"a": str(number)})
    assert (await api.get(HISTORY))[0] == 404
    for moment in (5, then):
        assert (await api.get(f"/v1/volume/csi/db?as_of={moment}"))[0] == 410


async def test_a_time_to_come_is_refused(api: Api) -> None:
    await lived(api)
    status, _, text = await api.get("/v1/volume/csi/db?as_of=2999-01-01T00:00:00Z")
    assert (status, text) == (400, "Invalid as_of: 2999-01-01T00:00:00Z is still to come")


async def test_a_volume_is_read_as_it_was(api: Api) -> None:
    before = datetime.now(UTC).isoformat().replace("+", "%2B")
    indexes = await lived(api)
    after = datetime.now(UTC).isoformat().replace("+", "%2B")
    path = "/v1/volume/csi/db?as_of="
    for index, context, writers in (
        (indexes[0], {"a": "1"}, []),
        (indexes[1], {"a": "2"}, []),
        (indexes[2], {"a": "2"}, ["a8198d79-1"]),
        (indexes[3], {"a": "2"}, []),
    ):
        status, _, row = await api.get(f"{path}{index}")
        assert (status, row["Context"], list(row["WriteClaims"]), row["Secrets"]) == (200, context, writers, None)
        assert row["ModifyIndex"] == index
    for change in (await api.get(HISTORY))[2][:-1]:
        _, _, row = await api.get(f"{path}{change['Time']}")
        assert row["ModifyIndex"] == change["Index"], "a change's own time is the moment after it"
    for gone in (indexes[0] - 1, indexes[-1], before, after):
        status, _, text = await api.get(f"{path}{gone}")
        assert (status, text) == (404, "volume not found: it wasn't there then"), gone
    assert (await api.get(f"{path}{indexes[-1] + 1}"))[0] == 400


async def test_too_many_changes_at_once_are_refused(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "MOST_CHANGES", 3)
    indexes = await lived(api)
    status, _, text = await api.get("/v1/volumes/history")
    assert (status, text[:51]) == (400, "validation: more than 3 changes came since then: as")
    assert len((await api.get(f"/v1/volumes/history?since={indexes[2]}"))[2]) == 2


async def test_it_says_who_did_it_to_those_who_may_read_the_volume(guarded: Api) -> None:
    reader = client(guarded, 1, 'namespace "prod" { capabilities = ["csi-read-volume"] }')
    body = {"ID": "db", "ExternalID": "x", "PluginID": "plugin-id1"}
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    path = "/v1/volume/csi/db?namespace=prod"
    status, _, text = await guarded.do("PUT", path, json={"Volumes": [body | modes]}, **with_token(MANAGEMENT))
    assert status == 200, text
    assert (await guarded.do("DELETE", path, **with_token(MANAGEMENT)))[0] == 200
    status, _, text = await guarded.get(path, **with_token(reader))
    assert (status, "by token 11111111 (accessor)" in text) == (404, True)
    assert (await guarded.get(HISTORY, **with_token(reader)))[::2] == DENIED
    _, _, told = await guarded.get(f"{HISTORY}?namespace=prod", **with_token(reader))
    accessor = "accessor-of-11111111"
    assert [one["Who"] for one in told] == [{"AccessorID": accessor, "Name": "11111111", "NodeID": ""}] * 2
    _, _, listed = await guarded.get("/v1/volumes/history?namespace=*", **with_token(reader))
    assert {one["Namespace"] for one in listed} == {"prod"}


async def test_before_history_reaches_back_it_says_how_far_it_does(api: Api) -> None:
    api.registry.apply(BoundHistory(HistoryBounds(changes=2)))
    await api.report_node()
    indexes = [await api.register("db", Context={"a": str(number)}) for number in range(4)]
    status, _, text = await api.get(f"/v1/volume/csi/db?as_of={indexes[0]}")
    assert (status, text) == (
        410,
        f"the volume isn't known as of then: the oldest moment that is known is index {indexes[2]}",
    )
    assert (await api.get(f"/v1/volume/csi/db?as_of={indexes[2]}"))[2]["Context"] == {"a": "2"}


async def test_the_list_tells_of_volumes_that_were_only_registered(api: Api) -> None:
    await lived(api)
    start = await api.register("a")
    again = await api.register("db", Secrets={})
    for since, expected in ((start - 1, [("a", start), ("db", again)]), (start, [("db", again)]), (again, [])):
        _, _, told = await api.get(f"/v1/volumes/history?since={since}")
        assert [(one["ID"], one["Index"]) for one in told] == expected
        assert {one["Summary"] for one in told} <= {"registered"}


async def test_a_small_namespaces_changes_are_found_in_turns_while_others_go_on(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history, "LOOKED_AT", 5)
    await lived(api)
    await api.register(*(f"v{number:02}" for number in range(30)))
    await api.register(*(f"v{number:02}" for number in range(30)), Context={"a": "1"})
    state, rest, turns = api.registry.state, next_slice, 0

    async def others_turn() -> None:
        nonlocal turns
        turns += 1
        if volume := state.volume("default", f"v{turns:02}"):
            state.remove_volume(volume.namespace, volume.id)
        await rest()

    monkeypatch.setattr(toolkit, "next_slice", others_turn)
    assert (await api.get("/v1/volumes/history?namespace=other"))[::2] == (200, [])
    assert turns > 5


@pytest.mark.parametrize("reverse", ["", "&reverse=true"])
async def test_a_page_of_all_changes_is_had_however_many_there_are(
    api: Api, monkeypatch: pytest.MonkeyPatch, reverse: str
) -> None:
    monkeypatch.setattr(history, "MOST_CHANGES", 10)
    await api.report_node()
    for number in range(25):
        await api.register(f"v{number:02}", f"w{number:02}")
    status, _, text = await api.get("/v1/volumes/history")
    assert (status, "ask for pages (per_page, at most 10)" in text) == (400, True)
    seen, token = [], ""
    while True:
        status, headers, page = await api.get(f"/v1/volumes/history?per_page=5{reverse}&next_token={token}")
        assert status == 200, page
        seen += [one["ID"] for one in page]
        token = headers.get("X-Nomad-NextToken", "")
        if not token:
            break
    assert (sorted(seen), len(seen)) == ([f"{kind}{number:02}" for kind in "vw" for number in range(25)], 50)
    assert seen[0] == ("w24" if reverse else "v00")


@pytest.mark.parametrize("query", ["", "&reverse=true", "&next_token=30.default.a", "&since=30"])
async def test_a_page_of_all_changes_reads_only_the_histories_on_it(api, monkeypatch, query):
    await api.report_node()
    for context in ("1", "2"):
        for number in range(40):
            await api.register(f"v{number:02}", Context={"a": context})
    read, own_changes = [], histories.own_changes
    monkeypatch.setattr(histories, "own_changes", lambda state, key: read.append(key) or own_changes(state, key))
    status, _, page = await api.get(f"/v1/volumes/history?per_page=5{query}")
    assert (status, len(page), len(read)) == (200, 5, 6)
