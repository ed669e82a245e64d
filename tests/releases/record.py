"""Records a release for the tests beside this file: `python -m tests.releases.record COMMIT`.

The release's own code, from git's history, writes everything into recorded/COMMIT. A record never changes afterwards.
All keys, tokens and secrets in it are throw-away values.

surface.json      commands of the log, command lines, settings, routes, metrics, Python names
lists.json        the lists and patterns that its commands read
story.tar.xz      a plain and an encrypted data directory and backup with every kind of command (story.py), with the
                  digest after each command and the release's answers to reads
histories.xz      short lists of commands from the release's own tests, with their outcomes, digests and states
files.tar.xz      a node agent's state directory, a server's note of the other servers, and a contexts file
replicas.tar.xz   the files that a host keeps beside a replicated copy, and the mark in that copy's metadata
backups.tar.xz    a target with backups of volumes, its password, and the files of each backup (backup_target.py)

An archive with the layout of story.tar.xz may be added beside it, as requests.tar.xz is: clients wrote that over HTTP.
"""

import json
import lzma
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from tests.releases import backup_target, surface, trees

FLAGS = ["--name", "s1", "--cluster-id", "recorded", "--raft-advertise", "127.0.0.1:1", "--acl-enabled"]
FLAGS += ["--min-heartbeat-ttl", "24h", "--node-gc-threshold", "87600h"]
STORES = {"plain": [], "sealed": ["--encryption-key-file", "../data.key", "--backup-key-file", "../backup.key"]}
LISTS = {
    "/v1/volumes?type=csi&namespace=*": (
        "/v1/volume/csi/{ID}?namespace={Namespace}",
        "/v1/volume/csi/{ID}/history?namespace={Namespace}",
    ),
    "/v1/volumes?type=host": ("/v1/volume/host/{ID}",),
    "/v1/volumes/claims": (),
    "/v1/nodes": ("/v1/node/{ID}", "/v1/node/{ID}/volumes"),
    "/v1/node/pools": ("/v1/node/pool/{Name}",),
    "/v1/allocations?namespace=*&resources=true": ("/v1/allocation/{ID}",),
    "/v1/plugins?type=csi": ("/v1/plugin/csi/{ID}",),
    "/v1/namespaces": ("/v1/namespace/{Name}",),
    "/v1/classes": ("/v1/class/{Name}",),
    "/v1/snapshots?namespace=*": (),
    "/v1/fence-devices": (),
    "/v1/fences": ("/v1/fence/{ID}",),
    "/v1/acl/policies": ("/v1/acl/policy/{Name}",),
    "/v1/acl/tokens": ("/v1/acl/token/{AccessorID}",),
    "/v1/acl/roles": ("/v1/acl/role/{ID}",),
    "/v1/acl/auth-methods": ("/v1/acl/auth-method/{Name}",),
    "/v1/acl/binding-rules": ("/v1/acl/binding-rule/{ID}",),
}
"""What is read: each list that the release has, and these paths for each of its rows."""


def record_surface(tree, folder, target):
    offered = surface.of(tree, folder, {})
    parts = []
    for part, things in sorted(offered.items()):
        lines = [f"{json.dumps(name)}: {json.dumps(things[name], sort_keys=True)}" for name in sorted(things)]
        parts.append(f'"{part}": {{\n' + ",\n".join(lines) + "\n}")
    (target / "surface.json").write_text("{\n" + ",\n".join(parts) + "\n}\n")


def record_lists(tree, folder, target):
    (target / "lists.json").write_text(trees.inside(tree, folder, "lists"))


def record_story(tree, folder, target):
    for name in ("data.key", "backup.key"):
        trees.volstore(tree, folder, "keys", "create", name)
    stores = {}
    for kind, flags in STORES.items():
        with trees.server(tree, folder / kind, *FLAGS, *flags, program="serve_story") as server:
            told = folder / kind / "told"
            server.wait_until(told.exists)
            tokens = json.loads(told.read_text())
            reads = list(_reads(server, tokens))
            status, backup = server.ask("GET", "/v1/operator/snapshot", token=tokens["management"])
            assert status == 200
        (folder / kind / "backup.snap").write_bytes(backup)
        told.unlink()
        stores[kind] = {"flags": flags, "tokens": tokens, "reads": reads}
    pack_stores(tree, folder, {"flags": FLAGS, "stores": stores}, target / "story.tar.xz")


def _reads(server, tokens):
    def read(path, token):
        status, answer = server.ask("GET", path, token=tokens[token])
        return {"method": "GET", "path": path, "token": token, "status": status} | (
            {"answer": answer} if status == 200 else {}
        )

    for path, details in LISTS.items():
        if (listed := read(path, "management"))["status"] == 200 and listed["answer"]:
            yield from (listed, read(path, "reader"))
            rows = [read(one.format(**row), "management") for row in listed["answer"] for one in details]
            yield from (row for row in rows if row["status"] == 200)


def pack_stores(tree, folder, expected, archive):
    """Pack the stores in `folder`, with what the release applies when it opens a copy of each."""
    for file in (*folder.glob("*/applied"), *folder.glob("*/server.log")):
        file.unlink()
    _pack(folder, archive)
    for kind, store in expected["stores"].items():
        with tempfile.TemporaryDirectory() as scratch:
            copy = trees.unpack(archive.read_bytes(), Path(scratch))
            opened = time.time_ns()
            with trees.server(tree, copy / kind, *expected["flags"], *store["flags"]) as server:
                server.ask("GET", "/v1/namespaces", token=store["tokens"]["management"])  # waits for the whole log
                store["applied"] = [row for row in server.applied() if row[1] < opened]
    (folder / "expected.json").write_text(json.dumps(expected))
    _pack(folder, archive)


def record_histories(tree, folder, target):
    tests = [name for name in ("tests/registry/core", "tests/registry/health") if (tree / name).exists()]
    trees.inside(tree, tree, "histories", folder / "all", *tests, "-k", "not laws and not fuzz", timeout=3600)
    (target / "histories.xz").write_bytes(lzma.compress((folder / "all").read_bytes()))


def record_files(tree, folder, target):
    if "volstore node run" not in json.loads((target / "surface.json").read_text())["commands"]:
        return
    (folder / "expected.json").write_text(trees.inside(tree, folder, "node_files", "node"))
    for name in ("prod", "test"):
        flags = [f"-address=https://{name}.example:4646", f"-namespace={name}", "-token=throw-away"]
        trees.volstore(tree, folder, "context", "set", name, *flags, XDG_CONFIG_HOME=str(folder / "config"))
    _pack(folder, target / "files.tar.xz")


def record_replicas(tree, folder, target):
    (folder / "expected.json").write_text(trees.inside(tree, folder, "replica_files", "."))
    _pack(folder, target / "replicas.tar.xz")


def record_backups(tree, folder, target):
    """This needs root and restic."""
    (folder / "expected.json").write_text(json.dumps({"backups": backup_target.write(tree, folder)}))
    _pack(folder, target / "backups.tar.xz")


def _pack(folder, archive):
    def unowned(member):
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(archive, "w:xz") as tar:
        for path in sorted(folder.iterdir()):
            tar.add(path, path.name, filter=unowned)


def main(commit):
    target = trees.RECORDS / commit
    target.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as scratch:
        tree = trees.check_out(commit, Path(scratch, "tree"))
        of_hosts = (record_files, record_replicas, record_backups)
        for record in (record_surface, record_lists, record_story, *of_hosts, record_histories):
            record(tree, Path(tempfile.mkdtemp(dir=scratch)), target)


if __name__ == "__main__":
    main(*sys.argv[1:])
