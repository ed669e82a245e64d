"""`volstore operator`: against recorded answers, and against a node of our own where bytes matter."""

import asyncio
import json
import logging
import os
import re
import stat
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import structlog

from cluster.sealing import Keyring
from tests.cli.conftest import Cli, read, write
from tests.cli.recorded import RecordedServer
from tests.registry.backup.storage import bucket
from tests.registry.core.machine import volume
from tests.registry.http.cluster_admin import NODE, OneNode
from tests.registry.http.registry import InProcessRegistry
from volstore.cli import backups
from volstore.cli.operator.health import _care, risk_of_restarting
from volstore.cli.volumes import overview
from volstore.client import SyncClient
from volstore.registry.api.operator.cluster_admin import Past
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.backup.archive import BackupMeta, pack
from volstore.registry.backup.sealed import BackupKeys
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.health.servers.status import BackupSchedule
from volstore.registry.http.server.settings import HttpSettings
from volstore.registry.server.sample import sample_nodes

CONFIGURATION = "/v1/operator/raft/configuration"


def member(name: str, id: str, leader: bool = False, voter: bool = True) -> dict[str, Any]:
    return {
        "Address": f"{name}:4647",
        "ID": id,
        "Leader": leader,
        "Name": name,
        "Node": f"{name}.global",
        "RaftProtocol": "3",
        "Voter": voter,
    }


def members(*found: dict[str, Any]) -> dict[str, Any]:
    return {"ClusterID": "c", "Index": 0, "Servers": list(found)}


async def test_peers_are_listed_as_nomads_command_lists_them(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("GET", CONFIGURATION, json=members(member("a", "1", leader=True), member("b", "2", voter=False)))
    result = await cli("operator", "raft", "list-peers")
    assert result.stdout == (
        "Node      ID  Address  State     Voter  RaftProtocol\n"
        "a.global  1   a:4647   leader    true   3\n"
        "b.global  2   b:4647   follower  false  3\n"
    )


async def test_a_peer_is_removed_by_one_name_of_it(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("DELETE", "/v1/operator/raft/peer?id=s3", text="")
    server.will_answer("DELETE", "/v1/operator/raft/peer?address=c%3A4647", text="")
    assert (await cli("operator", "raft", "remove-peer", "-peer-id=s3")).stdout == "Removed peer s3\n"
    assert (await cli("operator", "raft", "remove-peer", "-peer-address", "c:4647")).code == 0
    for arguments in ((), ("-peer-id=a", "-peer-address=b")):
        assert (await cli("operator", "raft", "remove-peer", *arguments)).code == 2


async def test_a_request_that_the_server_refuses_is_told(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("PUT", "/v1/operator/raft/transfer-leadership", status=409, text="no other voter is connected")
    result = await cli("operator", "raft", "transfer-leadership")
    assert (result.code, result.stderr) == (
        1,
        "Error transferring leadership: no other voter is connected (409)\n",
    )


async def test_a_replacement_waits_for_the_new_ones_vote_before_the_old_one_goes(
    server: RecordedServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("volstore.cli.operator.commands._LOOK_EVERY", 0.001)
    a, c = member("a", "1", leader=True), member("c", "3")
    for found in (members(a, c), members(a, c), members(a, c, member("d", "4", voter=False))):
        server.will_answer("GET", CONFIGURATION, json=found)
    server.will_answer("GET", CONFIGURATION, json=members(a, c, member("d", "4")))
    server.will_answer("DELETE", "/v1/operator/raft/peer?id=3", text="")
    result = await cli("operator", "replace", "c", "d")
    assert (result.code, result.stdout.splitlines()[1:]) == (0, ["d is a member with a vote", "Removed peer 3"])


async def test_a_lost_disk_is_removed_before_its_successor_of_the_same_name(
    server: RecordedServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("volstore.cli.operator.commands._LOOK_EVERY", 0.001)
    a = member("a", "1", leader=True)
    server.will_answer("GET", CONFIGURATION, json=members(a, member("c", "3")))
    server.will_answer("DELETE", "/v1/operator/raft/peer?id=3", text="")
    server.will_answer("GET", CONFIGURATION, json=members(a))
    server.will_answer("GET", CONFIGURATION, json=members(a, member("c", "33")))
    result = await cli("operator", "replace", "c", "c")
    assert (result.code, result.stdout.splitlines()[0]) == (0, "Removed peer 3")


async def test_a_member_without_a_vote_may_be_its_own_successor_with_the_same_disk(server, cli):
    a = member("a", "1", leader=True)
    server.will_answer("GET", CONFIGURATION, json=members(a, member("c", "3", voter=False)))
    server.will_answer("DELETE", "/v1/operator/raft/peer?id=3", text="")
    server.will_answer("GET", CONFIGURATION, json=members(a, member("c", "3")))
    result = await cli("operator", "replace", "c", "c", "--timeout=1ms")
    assert (result.code, result.stdout.splitlines()[-1]) == (0, "c is a member with a vote")


async def test_only_a_member_can_be_replaced(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("GET", CONFIGURATION, json=members(member("a", "1")))
    assert (await cli("operator", "replace", "x", "y")).stderr == "x is not a member; members are a\n"


@pytest.fixture
def admin() -> OneNode:
    return OneNode()


@pytest.fixture
async def node(admin: OneNode, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[InProcessRegistry]:
    """One node of our own; VOLSTORE_ADDR leads there."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    registry = InProcessRegistry()
    for command in sample_nodes():
        registry.apply(command)
    server = api_server(registry, HttpSettings(deadline=0.3), operator_routes(admin))
    monkeypatch.setenv("VOLSTORE_ADDR", await server.start("127.0.0.1", 0))
    yield registry
    await server.stop()
    structlog.reset_defaults()


async def test_health_is_one_table_and_words(node: InProcessRegistry, cli: Cli) -> None:
    result = await cli("operator", "health")
    assert result.code == 0, result.stderr
    lines = result.stdout.splitlines()
    assert " ".join(lines[0].split()) == "Node Role Term Applied Lag Index Digest Disk free Sync Version"
    assert " ".join(lines[1].split()) == "server1 leader 2 9 0 7 abababababab 80.0 GiB 1ms 0.1.0"
    assert lines[-1] == "No problems; no voter may fail. The cluster can't survive the loss of a server."
    assert lines[3:8] == [
        "Certificates end = there are none",
        "Key of data      = not encrypted",
        "Key of backups   = not encrypted",
        "Last backup      = none",
        "Backup of        = the registry; for volumes, see volstore volume backup list",
    ]
    assert (await cli("operator", "snapshot", "save", "b.snap")).code == 0
    assert re.search(
        r"Last backup += \d{4}-\d\d-\d\d \d\d:\d\d:\d\d \(by server1\)", (await cli("operator", "health")).stdout
    )


def test_the_last_backup_may_be_one_that_the_leader_has_found_at_its_destination() -> None:
    server = {"name": "s1", "certificate_days": None, "last_backup": None, "data_key": "", "backup_key": ""}
    assert dict(_care([server | {"schedule": {"last": 1.8e9}}]))["Last backup"].endswith("(by s1)")
    assert dict(_care([server | {"schedule": {"last": 0.0}}]))["Last backup"] == "none"


async def test_health_on_a_terminal_speaks_of_servers_and_of_the_registry(
    node: InProcessRegistry, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    assert (await cli("operator", "health")).stdout.splitlines()[-3:] == [
        "Registry backup  = none",
        "",
        "No problems. The cluster can't survive the loss of a server.",
    ]


async def test_health_on_a_terminal_counts_causes_and_leaves_out_the_ids_of_nodes(
    server: RecordedServer, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    problems, warning = ["one", "two"], "node a (4c1e1eef-7b1d-4c55-9e0a-000000000001, up) is slow"
    body = {"FailureTolerance": 0, "Healthy": False, "Nodes": [], "Problems": problems, "Warnings": [warning]}
    body["Details"] = [{"Kind": "server", "Text": text} for text in problems]
    body["Causes"] = [{"Text": "host b is down", "Effects": [0, 1], "Weight": "problem"}]
    body["Causes"] += [{"Text": warning, "Effects": [], "Weight": "notice"}]
    body["Notices"] = [{"Text": warning}]
    for _ in range(2):
        server.will_answer("GET", "/v1/operator/health", json=body)
    assert (await cli("operator", "health")).stderr == f"Warning: {warning}\n2 problems\n"
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    assert (await cli("operator", "health")).stderr == "Warning: node a (up) is slow\n1 problem\n"


async def test_bad_health_is_exit_code_1_and_says_what(server: RecordedServer, cli: Cli) -> None:
    lost = {"Name": "s2", "Node": None, "Why": "no answer"}
    body = {"FailureTolerance": 0, "Healthy": False, "Nodes": [lost], "Problems": ["s2 does not answer: no answer"]}
    body |= {"Causes": [], "Details": [], "Notices": [], "Warnings": []}
    for _ in range(2):
        server.will_answer("GET", "/v1/operator/health", json=body)
    result = await cli("operator", "health")
    assert (result.code, result.stderr) == (1, "1 problem\n")
    assert result.stdout.splitlines()[-1] == "* s2 does not answer: no answer"
    assert json.loads((await cli("operator", "health", "-json")).stdout) == body


def files() -> list[str]:
    return [path.name for path in Path().iterdir()]


def mode(file: str) -> int:
    return stat.S_IMODE(Path(file).stat().st_mode)


async def test_a_backup_goes_there_and_back(node: InProcessRegistry, cli: Cli) -> None:
    node.apply(RegisterVolumes((volume("v", plugin_id="plugin-id1"),)))
    saved = await cli("operator", "snapshot", "save", "x.snap")
    assert (saved.code, saved.stderr) == (0, "")
    assert saved.stdout == f"State at index {node.state.index} saved to x.snap\n"
    assert mode("x.snap") == 0o600
    shown = await cli("operator", "snapshot", "inspect", "x.snap")
    assert f"Cluster = {NODE.cluster_id}\n" in shown.stdout
    assert json.loads((await cli("operator", "snapshot", "inspect", "-json", "x.snap")).stdout)["Term"] == 2
    node.apply(DeregisterVolume("default", "v"))
    restored = await cli("operator", "snapshot", "restore", "--yes", "x.snap")
    assert (restored.code, "The restore adds:\n* volume default/v\n" in restored.stderr) == (0, True)
    assert restored.stdout.endswith(f"restored, at index {node.state.index}\n")


async def test_a_backup_that_lacks_what_is_in_the_servers_log_says_so(
    node: InProcessRegistry, admin: OneNode, cli: Cli
) -> None:
    node.cut_off = True
    assert (await cli("operator", "snapshot", "save", "-stale", "all.snap")).code == 0
    admin.view = replace(NODE, last_index=752, applied_index=1)
    saved = await cli("operator", "snapshot", "save", "-stale", "x.snap")
    assert (saved.code, saved.stdout) == (3, f"State at index {node.state.index} saved to x.snap\n")
    assert saved.stderr.startswith("Warning: the server's log holds 751 more entries, which are NOT in this backup")
    replayed = await cli("operator", "snapshot", "save", "--from-log", "y.snap")
    assert (replayed.code, f"holds {752 - NODE.commit_index} more" in replayed.stderr) == (3, True)


async def test_a_sealed_backup_is_told_for_one_and_names_its_key(node: InProcessRegistry, cli: Cli) -> None:
    meta, sealed = BackupKeys(Keyring([bytes(32)])).seal(BackupMeta("2-7-1", 7, 2, 0), [b"state"])
    packed = pack(meta, [sealed])
    write("x.snap", packed)
    shown = json.loads((await cli("operator", "snapshot", "inspect", "-json", "x.snap")).stdout)
    assert (shown["Sealed"], shown["KeyID"], shown["Index"]) == (True, meta.key, 7)
    assert f"KeyID   = {meta.key}\n" in (await cli("operator", "snapshot", "inspect", "x.snap")).stdout
    refused = await cli("operator", "snapshot", "restore", "x.snap")
    assert (refused.code, refused.stdout) == (1, "")
    assert f"validation: the backup is sealed under backup key {meta.key}, and this server has none" in refused.stderr


async def test_a_diff_without_the_key_names_its_own_option(node: InProcessRegistry, cli: Cli) -> None:
    meta, sealed = BackupKeys(Keyring([bytes(32)])).seal(BackupMeta("2-7-1", 7, 2, 0), [b"state"])
    write("x.snap", pack(meta, [sealed]))
    await cli("keys", "create", "other.keys")
    for flags, lacking in (((), ""), (("--backup-key-file", "other.keys"), ", which other.keys lacks")):
        refused = await cli("operator", "diff", *flags, "x.snap")
        assert refused.code == 1
        assert f"backup key {meta.key}{lacking}: give a file with that key as --backup-key-file" in refused.stderr


async def test_a_backup_that_is_named_by_nobody_is_named_by_the_time(node: InProcessRegistry, cli: Cli) -> None:
    result = await cli("operator", "snapshot", "save")
    (name,) = files()
    assert result.stdout.endswith(f"saved to {name}\n")


async def test_a_file_that_is_no_backup_is_not_sent(server: RecordedServer, cli: Cli) -> None:
    write("bad.snap", "nonsense")
    for command in ("inspect", "restore"):
        result = await cli("operator", "snapshot", command, "bad.snap")
        assert (result.code, result.stderr[:42]) == (1, "bad.snap: this is not a backup of volstore")
        assert (await cli("operator", "snapshot", command, "none")).stderr == (
            "Error reading none: No such file or directory\n"
        )


async def test_an_answer_that_was_damaged_on_its_way_leaves_no_file(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("GET", "/v1/operator/snapshot", text="half of it")
    result = await cli("operator", "snapshot", "save", "x.snap")
    assert (result.code, result.stderr) == (1, "Error saving the snapshot: it was damaged in transit; try again\n")
    assert files() == []


async def test_a_backup_that_cannot_be_written_is_one_line(node: InProcessRegistry, cli: Cli) -> None:
    result = await cli("operator", "snapshot", "save", "none/x.snap")
    assert (result.code, result.stderr) == (1, "Error writing none/x.snap: No such file or directory\n")


async def test_a_report_of_a_defect_holds_what_could_be_had(node: InProcessRegistry, cli: Cli) -> None:
    result = await cli("operator", "debug", "-token=31d5a4e0-secret", "d.tar.gz")
    assert (result.code, result.stdout[:16]) == (0, "Wrote d.tar.gz; ")  # no metrics here
    assert mode("d.tar.gz") == 0o600
    with tarfile.open("d.tar.gz") as archive:
        # None is for folders alone, of which it has none.
        found = {entry.name: archive.extractfile(entry).read() for entry in archive}  # type: ignore[union-attr]
    assert json.loads(found["d/health.json"])["Healthy"] is True
    assert b"404" in found["d/metrics.txt.failed"]
    assert not any(b"31d5a4e0-secret" in content for content in found.values())


async def test_only_a_members_directory_is_recovered_and_only_after_a_yes(cli: Cli, monkeypatch) -> None:
    result = await cli("operator", "recover", "nowhere")
    assert (result.code, result.stderr) == (1, "nowhere is not a directory\n")
    recovered = []
    monkeypatch.setattr("volstore.registry.server.offline.plan_recovery", lambda *arguments: "the plan")
    monkeypatch.setattr(
        "volstore.registry.server.offline.recover", lambda *arguments: recovered.append(arguments) or "done"
    )
    piped = await cli("operator", "recover", "data", stdin=b"y\n")
    assert (piped.code, piped.stderr.endswith("give --yes\n"), recovered) == (1, True, [])
    assert ((await cli("operator", "recover", "--yes", "data")).code, len(recovered)) == (0, 1)
    monkeypatch.setattr("volstore.terminal.questions.has_terminal", lambda: True)
    codes = [(await cli("operator", "recover", "data", stdin=answer)).code for answer in (b"n\n", b"y\n")]
    assert (codes, len(recovered)) == ([1, 0], 2)


async def test_a_peer_is_moved_by_its_name_and_keeps_its_disk(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("GET", CONFIGURATION, json=members(member("a", "0a1b", leader=True), member("b", "0c2d")))
    server.will_answer("PUT", "/v1/operator/raft/peer", text="")
    result = await cli("operator", "move-peer", "b", "10.0.0.7:4647")
    assert (result.code, result.stdout) == (0, "b is at 10.0.0.7:4647 now\n")
    assert server.asked[-1].body == {"Name": "b", "Address": "10.0.0.7:4647", "Incarnation": "0c2d"}
    server.will_answer("GET", CONFIGURATION, json=members(member("a", "0a1b", leader=True), member("b", "0c2d")))
    result = await cli("operator", "move-peer", "c", "10.0.0.7:4647")
    assert result.code == 1
    assert "no member is called c; the members are a, b" in result.stderr


def test_a_node_is_restarted_while_the_others_are_a_majority() -> None:
    peers = [{"server": {"name": name, "voter": True}} for name in ("s1", "s2", "s3")]

    def health(leader: str = "s3", **nodes: dict[str, Any] | None) -> dict[str, Any]:
        well = {"fault": "", "caught_up": True, "peers": peers}
        views = {name: {**well, "role": "leader" if name == leader else "follower"} for name in ("s1", "s2", "s3")}
        return {"Nodes": [{"Name": name, "Node": view, "Why": "no answer"} for name, view in (views | nodes).items()]}

    behind = {"fault": "", "caught_up": False, "peers": peers, "role": "follower"}
    short = "without s2 there would be 1 of 3 voters, and writes need 2; s1 "
    assert risk_of_restarting(health(), "s2") == ""
    assert risk_of_restarting(health(), "s2", ["s1"]) == ""
    assert risk_of_restarting(health(s1=None), "s2") == f"{short}does not answer: no answer"
    assert risk_of_restarting(health(s1=behind), "s2") == f"{short}has not caught up yet"
    assert risk_of_restarting(health(s1=None), "s1") == ""  # a node that is down already may be restarted
    assert risk_of_restarting(health(s1=behind), "s1", ["s1"]) == "s1 has not caught up yet"
    assert risk_of_restarting(health(leader=""), "s2") == "no server leads"


async def test_the_only_voter_has_no_plan(node: InProcessRegistry, cli: Cli) -> None:
    result = await cli("operator", "restart-plan")
    assert (result.code, result.stderr) == (1, "without server1 there would be 0 of 1 voters, and writes need 1\n")


async def test_the_leader_hands_over_and_is_restarted_last(server: RecordedServer, cli: Cli) -> None:
    host, port = server.url.removeprefix("http://").split(":")
    tags = {"http_addr": host, "http_port": port, "region": "global"}
    known = [{"Name": f"{name}.global", "Status": "alive", "Tags": tags} for name in ("s1", "s3")]
    for _ in range(2):  # Of s2, only the log has an address.
        server.will_answer("GET", "/v1/agent/members", json={"Members": known})
    peers = [{"server": {"name": name, "voter": True, "raft_address": f"{host}:1"}} for name in ("s1", "s2", "s3")]
    well = {"fault": "", "caught_up": True, "peers": peers}
    # The plan; before s2; s2 hasn't stopped yet; before s3; before s1; at the end.
    for new in ((), (), (), (2,), (2, 3), (1, 2, 3)):
        views = {n: {**well, "role": "leader" if n == 1 else "follower", "started": int(n in new)} for n in (1, 2, 3)}
        nodes = [{"Name": f"s{n}", "Node": view} for n, view in views.items()]
        server.will_answer("GET", "/v1/operator/health", json={"Nodes": nodes})
    server.will_answer("PUT", "/v1/operator/raft/transfer-leadership", json={"Leader": "s2"})
    result = await cli("operator", "restart-plan", "--run", "echo $NODE $HOST >> restarted")
    assert (result.code, result.stderr) == (0, "")
    assert read("restarted") == "".join(f"{name} {host}\n" for name in ("s2", "s3", "s1"))
    assert [method for method, _ in server.requests] == [*["GET"] * 7, "PUT", "GET"]


@pytest.mark.slow
async def test_a_backup_goes_to_a_bucket_and_back(
    node: InProcessRegistry, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    with bucket(monkeypatch) as name:
        to = f"s3://{name}/volstore"
        refused = await cli("operator", "snapshot", "save", to)
        assert (refused.code, "unencrypted. Run `volstore keys create FILE`" in refused.stderr) == (1, True)
        content, meta = (await asyncio.to_thread(backups.fetch, SyncClient(patience=0)))[:2]
        monkeypatch.setattr(backups, "fetch", lambda *_, **__: (content, replace(meta, key="0a"), ""))
        saved = await cli("operator", "snapshot", "save", to)
        assert (saved.code, saved.stderr) == (0, "")
        address = saved.stdout.partition(",")[0].split()[-1]
        assert address.startswith(f"{to}/volstore-")
        assert files() == []
        (listed,) = json.loads((await cli("operator", "backup", "list", "-json", to)).stdout)
        assert listed["Address"] == address
        assert address in (await cli("operator", "backup", "list", to)).stdout
        assert f"Cluster = {NODE.cluster_id}\n" in (await cli("operator", "snapshot", "inspect", address)).stdout
        refused = await cli("operator", "snapshot", "restore", to)
        assert refused.stderr == f"{to} is a folder of backups; its newest one is {address}\n"
        assert "restored, at index" in (await cli("operator", "snapshot", "restore", address)).stdout
        assert (await cli("operator", "backup", "prune", "-keep=1h", to)).stdout == ""


async def test_the_leaders_own_backups_are_shown_and_a_failure_is_a_problem(
    node: InProcessRegistry, admin: OneNode, cli: Cli
) -> None:
    assert "<none>" in (await cli("operator", "backup", "schedule")).stdout
    schedule = BackupSchedule("s3://b/x", 3600, 0, last=1767225600.0, fault="there is no such bucket")
    admin.view = replace(NODE, schedule=schedule)
    shown = (await cli("operator", "backup", "schedule")).stdout.splitlines()
    assert " ".join(shown[1].split()) == (
        "server1 leader s3://b/x 1h for ever 2026-01-01T00:00:00Z there is no such bucket"
    )
    health = (await cli("operator", "health")).stdout
    assert "* server1 can't save or remove backups as its settings say: there is no such bucket" in health
    admin.view = replace(NODE, schedule=replace(schedule, problems=("2 backup(s) are dated in the future",)))
    assert "* in s3://b/x, 2 backup(s) are dated in the future" in (await cli("operator", "health")).stdout


async def test_a_backup_that_nobody_keeps_is_not_the_last_backup(node: InProcessRegistry, cli: Cli) -> None:
    assert (await cli("volume", "export", "-secrets")).code == 0
    assert "= none" in (await cli("operator", "health")).stdout


@pytest.mark.parametrize(("words", "field"), [("server members", "Name"), ("operator raft list-peers", "Node")])
async def test_lists_that_servers_do_not_filter_are_filtered_here(
    node: InProcessRegistry, cli: Cli, words: str, field: str
) -> None:
    whole = (await cli(*words.split())).stdout
    assert (await cli(*words.split(), f'-filter={field} matches "global"', f"-sort={field}")).stdout == whole
    assert len((await cli(*words.split(), f'-filter={field} == "other"')).stdout.splitlines()) == 1
    for wrong in ("-filter=Nmae == x", "-filter===", "-sort=Nmae"):
        assert (await cli(*words.split(), wrong)).code == 2


async def test_a_folder_of_backups_is_watched(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    names = ["a.snap", "a.snap", "b.snap"]

    def meanwhile(seconds: float) -> None:
        if not names:
            raise KeyboardInterrupt
        write(names.pop(0), "")

    monkeypatch.setattr("volstore.terminal.watching.time", SimpleNamespace(sleep=meanwhile))
    shown = await cli("operator", "backup", "list", ".", "-watch", "-sort=name", "-t", "{{range .}}{{.Name}} {{end}}")
    assert (shown.code, shown.stdout) == (130, "\na.snap \na.snap b.snap \n")


async def test_an_earlier_moment_that_a_wrong_date_spoils_is_saved_with_a_warning(
    node: InProcessRegistry, admin: OneNode, cli: Cli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def as_of(index: int | None, time: int | None) -> Past:
        return Past(1, 0, b"".join(node.fsm.capture().chunks()), "a server's clock was wrong")

    monkeypatch.setattr(admin, "as_of", as_of)
    saved = await cli("operator", "snapshot", "save", "-as-of=1h", str(tmp_path / "b.snap"))
    assert (saved.code, saved.stderr) == (3, "Warning: a server's clock was wrong\n")
    assert (await cli("operator", "diff", "1h")).stderr == "Warning: a server's clock was wrong\n"


@pytest.mark.parametrize(
    ("terminal", "flags", "typed", "restores"),
    [
        (False, (), "", False),
        (False, ("--yes",), "", True),
        (True, ("-yes",), "", True),
        (True, (), "y", True),
        (True, (), "n", False),
        (True, (), "\x04", False),
    ],
)
async def test_a_restore_lists_what_it_removes_and_asks_on_a_terminal(
    node: InProcessRegistry, cli: Cli, terminal: bool, flags: tuple[str, ...], typed: str, restores: bool
) -> None:
    node.apply(RegisterVolumes((volume("earlier", plugin_id="plugin-id1"),)))
    assert (await cli("operator", "snapshot", "save", "b.snap")).code == 0
    node.apply(RegisterVolumes((volume("later", plugin_id="plugin-id1"),)))
    before = node.fsm.digest()
    ours, theirs = os.openpty()
    with os.fdopen(ours, "r+b", buffering=0) as keyboard:
        keyboard.write(f"{typed}\n".encode())
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "volstore", "operator", "snapshot", "restore", *flags, "b.snap"),
            stdin=theirs if terminal else subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=theirs,
            env={**os.environ, "TERM": "dumb"},
        )
        async with asyncio.timeout(60):
            assert await process.wait() == (0 if restores else 1)
        os.close(theirs)
        shown = b""
        with suppress(OSError):  # the end of a terminal's output
            while piece := keyboard.read(4096):
                shown += piece
    assert b"The restore removes:\r\n* volume default/later\r\n" in shown
    assert b"earlier" not in shown
    assert (b"[y/N]" in shown) == bool(typed)
    assert node.state.volume("default", "later") is None if restores else node.fsm.digest() == before
