"""What a release stored opens whole: the same outcomes and digests, and the same answers to reads."""

import json
import lzma
import re

import msgspec
import pytest

from tests.hosts.csi.world import needs_root
from tests.hosts.node.backups.servers import program
from tests.releases import backup_target, trees
from tests.releases.site import running
from volstore.common import other_servers
from volstore.hosts.node.backups import batches
from volstore.hosts.node.holds.bare_containers import BareContainers
from volstore.hosts.node.holds.hold_store import HoldStore
from volstore.hosts.node.holds.left_containers import LeftContainers
from volstore.hosts.node.host import state_dir as place
from volstore.hosts.node.host.state_dir import load_identity
from volstore.hosts.node.last_boot import LastBoot
from volstore.hosts.node.reconcile.record_store import RecordStore
from volstore.hosts.node.replicas.tunnel_store import TunnelStore
from volstore.linux.mounts.mountinfo import MountTable
from volstore.registry.core.codec import decode, encode
from volstore.registry.core.fsm import Fsm
from volstore.terminal import contexts

ARCHIVES = sorted(
    str(one.relative_to(trees.RECORDS))
    for one in trees.RECORDS.glob("*/*.tar.xz")
    if one.name in ("story.tar.xz", "requests.tar.xz")
)
WITH_FILES = [one for one in trees.RELEASES if (trees.RECORDS / one / "files.tar.xz").exists()]
WITH_COPIES_AND_BACKUPS = sorted(set(trees.RELEASES) - {"a31797f", "1db1853f", "cc3796d3", "91cd7c68"})
WITH_HOLDS = [one for one in WITH_COPIES_AND_BACKUPS if one != "9c88811d"]
SINCE_LEVEL_13 = [one for one in WITH_HOLDS if one != "3325e9e6"]
SINCE_LEVEL_14 = [one for one in SINCE_LEVEL_13 if one != "92799699"]
SINCE_LEVEL_15 = [one for one in SINCE_LEVEL_14 if one not in ("340bdfb5", "8597ea1c")]
ALWAYS_REFUSED = "begin-job"
"""No release has a kind of job that this command could begin, so only its refusal can be recorded."""
FILLED_SINCE = ("Hash", "AccessMode", "AttachmentMode")
"""Texts that a release left empty: a namespace's hash, and the modes of an unused volume."""
MOVED_BY_A_RESTORE = ("ModifyIndex", "Epoch")
OF_THE_CLUSTER = ("Fenced", "Reason", "Revoked", "Error")
"""A restore ignores the backup's fences, and waits for each node to say what it has."""


def unpacked(archive, folder):
    trees.unpack((trees.RECORDS / archive).read_bytes(), folder)
    return json.loads((folder / "expected.json").read_text())


def kinds_of(release):
    return set(json.loads((trees.RECORDS / release / "surface.json").read_text())["log"])


def losses(was, now, ignored, place=""):
    """What `was` has, and `now` lacks or has changed. An answer may gain fields, and may fill one that was null."""
    if was is None or (not was and now is None):
        return
    if isinstance(was, dict) and isinstance(now, dict):
        for name in was.keys() - ignored:
            if was[name] == "" and name in FILLED_SINCE:
                continue
            yield from losses(was[name], now.get(name), ignored, f"{place}.{name}")
    elif isinstance(was, list) and isinstance(now, list) and len(was) == len(now):
        if not place:  # The order of lists differs between the releases.
            was, now = sorted(was, key=identity), sorted(now, key=identity)
        for number, (before, after) in enumerate(zip(was, now, strict=True)):
            yield from losses(before, after, ignored, f"{place}[{number}]")
    elif was != now:
        yield f"{place} was {json.dumps(was)[:200]}, is {json.dumps(now)[:200]}"


def identity(row):
    return [str(row.get(name)) for name in ("Namespace", "ID", "AccessorID", "Name")]


def differences(server, store, *, restored):
    for read in store["reads"]:
        if restored and read["path"].startswith(("/v1/fences", "/v1/fence/")):
            continue  # Fences belong to the cluster in which they happened, so a restore leaves them out.
        body, token, was = read.get("body"), store["tokens"][read["token"]], read.get("answer")
        if "work" in read:  # A node agent's report names the index of its work.
            body = {**body, "WorkIndex": server.ask("GET", read["work"], token=token)[1]["Index"]}
        status, now = server.ask(read["method"], read["path"], body, token)
        request = f"{read['method']} {read['path']} as {read['token']}"
        if status != read["status"]:
            yield f"{request}: the status was {read['status']}, is {status}: {now}"
            continue
        if restored and was and "/history" in read["path"] and isinstance(was, list):  # The restore is a change, too.
            now = [change for change in now if change["Index"] <= max(one["Index"] for one in was)]
        ignored = MOVED_BY_A_RESTORE + (OF_THE_CLUSTER if read["path"].endswith("/volumes") else ())
        yield from (f"{request}: {text}" for text in losses(was, now, ignored if restored else ()))


@pytest.mark.parametrize("kind", ["plain", "sealed"])
@pytest.mark.parametrize("archive", ARCHIVES)
def test_a_data_directory_gives_the_same_digests_and_answers(archive, kind, tmp_path):
    expected = unpacked(archive, tmp_path)
    store, folder = expected["stores"][kind], tmp_path / kind
    if kind == "sealed" and archive.startswith("a31797f"):  # the step that an upgrade from this release needs
        trees.volstore(trees.HERE, folder, "operator", "encrypt", "--encryption-key-file", "../data.key", "data")
    audit = folder / "audit.log"
    audited = audit.read_bytes() if audit.exists() else b""

    with trees.server(trees.HERE, folder, *expected["flags"], *store["flags"], "--audit-file", audit) as server:
        found = list(differences(server, store, restored=False))
        applied = server.applied()

    assert store["applied"]
    assert applied[: len(store["applied"])] == store["applied"]
    assert not found, "\n".join(found)
    assert audit.read_bytes().startswith(audited)
    if audited and kind == "plain":
        unchained = [] if b'"hash"' in audited else ["--allow-unchained"]
        trees.volstore(trees.HERE, folder, "audit", "verify", *unchained, audit)


@pytest.mark.parametrize("kind", ["plain", "sealed"])
@pytest.mark.parametrize("archive", ARCHIVES)
def test_a_backup_gives_the_same_answers_in_a_new_cluster(archive, kind, tmp_path):
    expected = unpacked(archive, tmp_path)
    store, backup = expected["stores"][kind], (tmp_path / kind / "backup.snap").read_bytes()
    with trees.server(trees.HERE, tmp_path / "new", *expected["flags"], *store["flags"]) as server:
        token = server.ask("POST", "/v1/acl/bootstrap")[1]["SecretID"]
        status, answer = server.ask("PUT", "/v1/operator/snapshot?hosts_checked=true", backup, token)
        assert status == 200, answer
        found = list(differences(server, store, restored=True))
    assert not found, "\n".join(found)


@pytest.mark.parametrize("release", trees.RELEASES)
def test_the_recorded_directories_apply_every_kind_of_command(release, tmp_path):
    for store in unpacked(f"{release}/story.tar.xz", tmp_path)["stores"].values():
        applied = {tag for tag, _, _, (_, status, _), _ in store["applied"] if status == 200 or tag == ALWAYS_REFUSED}
        assert applied == kinds_of(release)


def in_todays_words(outcome):
    """The refusal of a damaged backup quotes msgspec, which has changed its words for bytes that aren't UTF-8. No real
    log has that refusal, because a server loads a backup before it logs the restore."""
    index, status, text, *rest = fields = msgspec.msgpack.decode(outcome)
    if not text.startswith("validation: the backup can't be restored: "):
        return fields
    return [index, status, re.sub("'utf-8' codec can't decode .*", "Invalid UTF-8 encoded string", text), *rest]


@pytest.mark.parametrize("release", trees.RELEASES)
@pytest.mark.parametrize("share", [pytest.param("every tenth", marks=pytest.mark.main_job), "the others"])
def test_commands_keep_their_bytes_and_their_effects(release, share):
    histories = msgspec.msgpack.decode(lzma.decompress((trees.RECORDS / release / "histories.xz").read_bytes()))
    assert histories
    for number, history in enumerate(histories):
        if share != ("the others" if number % 10 else "every tenth"):
            continue
        machine = Fsm()
        for step, (command, outcome, digest) in enumerate(history["steps"]):
            stamped = decode(command)
            where = f"history {number}, step {step}: {stamped.command}"
            assert encode(stamped) == command, where
            assert msgspec.msgpack.decode(machine.apply(command)) == in_todays_words(outcome), where
            assert machine.digest() == digest, where
        assert b"".join(machine.capture().chunks()) == history["state"], f"history {number}"
        loaded = Fsm()
        loaded.restore([history["state"]])
        assert loaded.digest() == machine.digest(), f"history {number}"


@pytest.mark.parametrize("release", WITH_FILES)
def test_a_node_agent_keeps_its_identity_and_its_records(release, tmp_path, monkeypatch):
    expected = unpacked(f"{release}/files.tar.xz", tmp_path)
    directory = tmp_path / "node"
    with pytest.raises(place.WrongStateDir, match="another machine"):
        place.check(directory, place.StateDirOwner(machine="other", base_dir="/base"), MountTable([]))
    place.check(directory, place.StateDirOwner(machine="m", base_dir="/base"), MountTable([]))
    found = load_identity(directory)
    assert (found.id, found.secret) == (expected["id"], expected["secret"])

    journal = RecordStore(directory / "volumes")
    records = {one.external_id: json.loads(msgspec.json.encode(one)) for one in journal.load().values()}
    journal.close()
    assert journal.damaged == []
    assert list(losses({one["external_id"]: one for one in expected["records"]}, records, ())) == []

    if release in WITH_HOLDS:
        holds = json.loads(msgspec.json.encode(HoldStore(directory / "holds").load()))
        assert list(losses(expected["holds"], holds, (), "holds")) == []
        assert batches.mark(directory / "restic", "/backups/v") == expected["batch"]
    if release in SINCE_LEVEL_13:
        monkeypatch.chdir(tmp_path)  # The recorded path of Docker's records is relative.
        assert LeftContainers(directory / "left-containers.json").of("v") == [expected["left"]]
    if release in SINCE_LEVEL_14:
        assert LastBoot(directory, "b").attributes() == expected["crash"] != {}
        assert other_servers.read(tmp_path / "server") == expected["other servers"]
        (directory / "crashed-at").unlink()  # Now only the recorded boot can tell of a crash.
        assert [bool(LastBoot(directory, boot).attributes()) for boot in ("b", "next")] == [False, True]
    if release in SINCE_LEVEL_15:
        tunnel = TunnelStore(directory, found.id)
        kept = {"private key": f"{tunnel.private_key()}\n", "stored": msgspec.to_builtins(tunnel.stored)}
        assert list(losses(expected["tunnel"], kept, ())) == []
        stopped = BareContainers(directory / "bare-containers.json", tuple)._stopped
        assert list(losses(expected["bare"], json.loads(msgspec.json.encode(stopped)), (), "bare")) == []


@pytest.mark.parametrize("release", WITH_FILES)
def test_contexts_stay(release, tmp_path, monkeypatch):
    unpacked(f"{release}/files.tar.xz", tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    found = contexts.load()
    assert found.current == "prod"
    assert found.named == {
        name: {"address": f"https://{name}.example:4646", "namespace": name, "token": "throw-away"}
        for name in ("prod", "test")
    }


@pytest.mark.parametrize("release", WITH_COPIES_AND_BACKUPS)
def test_a_host_finds_its_replicated_copies_and_what_it_knew_of_them(release, tmp_path):
    expected = unpacked(f"{release}/replicas.tar.xz", tmp_path)
    assert len(expected["pairs"]) == 3
    assert list(losses(expected, json.loads(trees.inside(trees.HERE, tmp_path, "read_replica_files", ".")), ())) == []


@needs_root
@pytest.mark.parametrize("release", WITH_COPIES_AND_BACKUPS)
def test_a_new_cluster_lists_and_restores_each_backup_of_a_volume(release, tmp_path):
    program("restic")
    expected = unpacked(f"{release}/backups.tar.xz", tmp_path)["backups"]
    assert len(expected) == 3
    with running(trees.HERE, tmp_path / "server") as site:
        backup_target.set_up(site, tmp_path)
        assert list(losses([backup["listed"] for backup in expected], backup_target.listed(site), ())) == []
        for number, backup in enumerate(expected):
            site.node.done(site.tree, f"volume create new{number} --from-backup {backup['listed']['Name']}")
            with backup_target.mounted(site, f"new{number}") as path:
                assert backup_target.files_below(path) == backup["files"]
        if release in SINCE_LEVEL_13:
            site.node.done(site.tree, "volume create db --from-backup db")
            assert site.ask("GET", "/v1/volume/csi/db/facts")["Protected"]
