"""The volume plugin of a real node agent, asked as Docker and podman ask."""

import json
import os
import re
from pathlib import Path

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.frontends.engines import (
    ABOUT,
    CASES,
    CLOSED,
    Engine,
    listed,
    node,
    put_class,
    socket_of,
    start_agent,
)
from tests.hosts.node.frontends.helpers import allocations
from volstore.hosts.node.host.state_dir import load_identity

pytestmark = needs_root


def counts(host):
    rows = json.loads(host.run("mounts", "--json")[1])
    return [hold["Count"] for row in rows for hold in row["Holds"]]


@pytest.fixture
def fleet(tmp_path):
    with fleet_of(tmp_path) as made:
        yield made


def test_no_recorded_call_gets_an_answer_that_misleads_its_engine(fleet):
    """The recording's plugin had faults injected, so the answers are held to the rules and not to the recording."""
    host = node(fleet)
    put_class(fleet, "fast")
    exists, mounted = set(), set()
    for case in CASES:
        engine = Engine(host, case["engine"])
        for method, body, status in ([*call, None, None][:3] for call in case["calls"]):
            text = json.dumps(body).replace("PODMAN", ABOUT["PODMAN"])
            body = json.loads(re.sub(r"HEX(\d+)", lambda found: found[1].zfill(64), text))
            name = (body or {}).get("Name", "")
            anonymous = len(name) == 64
            if method in ("Get", "Mount") and status == 200 and name and not anonymous and name not in exists:
                fleet.volume(name)  # by another host
                exists.add(name)
            answer, where = engine.call(method, body), (case["engine"], case["case"], method, body)
            if method in ("Activate", "Capabilities"):
                assert answer == ABOUT["answers"][method], where
            elif method == "List":
                assert {volume["Name"] for volume in answer["Volumes"]} == exists, where
            elif method == "Get" and body is None:
                assert answer == CLOSED, where
            elif method == "Get":
                assert answer["Volume"]["Name"] == name if name in exists else "no such volume" in answer["Err"], where
            elif method == "Unmount":
                assert answer == {}, where
            elif body is None or (anonymous and method != "Remove"):
                assert answer["Err"], where
            elif method == "Mount":
                (Path(answer["Mountpoint"]) / f"of-{name}").touch()
                mounted.add(name)
            else:
                assert answer == {}, where
                if method == "Create":
                    until(lambda name=name: name in listed(fleet), "it is created")
                    exists.add(name)
    assert set(listed(fleet)) == exists
    assert len(mounted) > 10
    for name in mounted:
        disk = fleet.driver_settings.volumes / fleet.shown(name)["ExternalID"]
        assert [file.name for file in disk.rglob("of-*")] == [f"of-{name}"]


def test_mounts_are_counted_and_the_mount_point_goes_with_the_last(fleet):
    host, other = node(fleet), node(fleet, "h2")
    fleet.volume()
    docker = Engine(host)
    path = docker.mount("db1")
    assert docker.mount("db1") == path  # docker cp
    docker.unmount("db1")
    assert counts(host) == [1]
    assert docker.call("Path", {"Name": "db1"}) == {"Mountpoint": str(path)}
    assert "h1" in Engine(other).call("Mount", {"Name": "db1", "ID": "1"})["Err"]

    host.kill_agent()
    start_agent(host)
    docker.unmount("db1")
    docker.unmount("db1", "never mounted")
    until(lambda: all(row["DesiredStatus"] == "stop" for row in allocations(fleet, host)), "the servers know of it")

    assert (Engine(other).mount("db1") / "data").read_text() == "precious"
    assert not path.exists()

    fleet.volume("archive", "multi-node-reader-only")
    for one in (host, other):
        assert os.statvfs(Engine(one).mount("archive")).f_flag & os.ST_RDONLY
    # Only the driver's bind is read-only, and podman would drop that flag.
    assert "read-only mount writable" in Engine(host, "podman").call("Mount", {"Name": "archive", "ID": "p"})["Err"]
    assert counts(host) == [1]


def test_names_are_known_without_a_registry_and_without_a_copy_nothing_is_denied(fleet):
    host = node(fleet)
    fleet.volume()
    put_class(fleet, "fast", Prefix="fast-")
    copy = host.root / "state/names-default.json"
    until(lambda: copy.exists() and "db1" in copy.read_text() and "fast-" in copy.read_text(), "the copy follows")
    fleet.servers[0].kill()
    host.kill_agent()
    start_agent(host)
    docker = Engine(host)

    assert (docker.has("db1"), docker.has("fast-new"), docker.has("other")) == (True, True, False)
    assert docker.names() == ["db1"]
    assert "registry" in docker.create("other")["Err"]

    host.kill_agent()
    copy.write_text("{damaged")
    start_agent(host)
    assert [docker.call("Get", {"Name": "db1"}), docker.call("List")] == [CLOSED, CLOSED]
    fleet.serve()
    until(lambda: docker.has("db1"), "the names are back")


def test_create_chooses_a_class_and_refuses_what_it_cannot_do(fleet):
    host = node(fleet)
    docker, podman = Engine(host), Engine(host, "podman")
    assert "no class" in docker.create("db1")["Err"]
    put_class(fleet, "fast", Prefix="fast-", MaxSize=1 << 30)
    put_class(fleet, "slow")
    for name, options, words in (
        ("db1", {}, "one of: fast, slow"),
        ("db1", {"class": "none"}, "none"),
        ("db1", {"class": "fast", "size": "2GiB"}, "fast"),
        ("db1", {"class": "fast", "size": "big"}, "'big' is not a size"),
        ("db1", {"sise": "1G"}, "no option 'sise'"),
        ("a/b", {"class": "fast"}, "no name"),
        ("f" * 64, {"class": "fast"}, "anonymous"),
    ):
        assert words in docker.create(name, **options)["Err"]
        assert not docker.has(name)
    for body in (b"{", b"[]", b'{"Name": 1}', b'{"Name": "\xff"}'):
        assert "can't be read" in docker.call("Mount", body)["Err"]
        assert docker.call("Get", body) == CLOSED
    assert "no method" in docker.call("Grow", {})["Err"]
    assert "Err" in docker.call("Mount", {"Name": "db1", "ID": "1"})
    assert listed(fleet) == []

    put_class(fleet, "default")
    assert not podman.has("fast-1")  # or podman wouldn't send its options
    assert podman.create("fast-1", size="1MiB") == podman.create("db1") == {}
    for name in ("db1", "fast-1", "fast-2"):
        docker.mount(name)
    assert [fleet.ask("GET", f"/v1/volume/csi/{name}/disk")["Class"] for name in listed(fleet)] == [
        "default",
        "fast",
        "fast",
    ]
    assert fleet.shown("fast-1")["RequestedCapacityMin"] == 1 << 20


def test_a_volume_exists_while_it_is_made_and_stays_for_an_engine_that_hung_up(fleet):
    host = node(fleet)
    put_class(fleet, "fast")
    podman = Engine(host, "podman")
    fleet.faults(Fault(call="CreateVolume", kind="delay", seconds=2))
    assert podman.create("db1") == {}
    host.kill_agent()
    start_agent(host)
    assert Engine(host).has("db1")

    podman.send("Mount", {"Name": "db1", "ID": "1"}).close()

    until(lambda: "hold_ended" in host.text(), host.text)
    assert counts(host) == []
    podman.mount("db1")
    assert counts(host) == [1]
    assert len(fleet.calls("NodePublishVolume")) == 1


def test_a_volume_that_another_host_creates_is_not_denied(fleet):
    host = node(fleet)
    put_class(fleet, "fast")
    put_class(fleet, "slow")
    docker = Engine(host)
    assert not docker.has("db1")
    fleet.faults(Fault(call="CreateVolume", kind="delay", seconds=2))
    volume = {"ID": "db1", "Class": "slow", "RequestedCapacityMin": 1 << 20}
    assert fleet.ask("PUT", "/v1/volume/csi/db1/create", {"Volumes": [volume]}, detach="true")

    assert docker.has("db1")

    docker.mount("db1")
    assert fleet.shown("db1")["RequestedCapacityMin"] == 1 << 20
    assert len(fleet.calls("CreateVolume")) == 1


def test_remove_deletes_only_what_a_class_allows_and_nobody_uses(fleet):
    host, other = node(fleet), node(fleet, "h2")
    docker, podman = Engine(host), Engine(other, "podman")
    put_class(fleet, "kept")
    put_class(fleet, "scratch", DeleteOnRemove=True, KeepDeleted="0")
    fleet.volume()
    for name in ("kept", "scratch"):
        assert docker.create(name, **{"class": name}) == {}
        docker.mount(name)
    assert podman.has("scratch")
    assert "isn't deleted" in podman.remove("scratch")["Err"]
    assert podman.has("scratch")

    for name in ("db1", "kept", "scratch"):
        docker.unmount(name)
        assert docker.remove(name) == {}

    assert listed(fleet) == docker.names() == ["db1", "kept"]
    assert len(fleet.calls("DeleteVolume")) == 1
    assert not docker.has("scratch")
    until(lambda: "scratch" not in Engine(other).names(), "the other host knows")
    assert podman.has("scratch")  # or `podman volume ls` would fail
    assert "Err" in podman.call("Mount", {"Name": "scratch", "ID": "1"})
    assert podman.remove("scratch") == {}
    assert not podman.has("scratch")

    disks = set(fleet.driver_settings.volumes.iterdir())
    fleet.faults(Fault(call="CreateVolume", kind="delay", seconds=1))  # usually the Remove comes first
    assert docker.create("brief", **{"class": "scratch"}) == docker.remove("brief") == {}

    def states():
        return {one["State"] for one in fleet.ask("GET", "/v1/volumes/operations")}

    until(lambda: states() <= {"done", "cancelled"}, lambda: str(states()))
    assert listed(fleet) == ["db1", "kept"]
    assert set(fleet.driver_settings.volumes.iterdir()) == disks


def test_with_access_control_a_nodes_own_policy_is_enough(tmp_path):
    with fleet_of(tmp_path, flags=("--acl-enabled",)) as fleet:
        fleet.identity["token"] = until(lambda: fleet.ask("POST", "/v1/acl/bootstrap"), "a token")["SecretID"]
        host = fleet.host("h1")
        (tmp_path / "token").write_text(fleet.identity["token"])
        host.start_driver()
        host.start_agent("--engine-socket", str(socket_of(host)), "--token-file", str(tmp_path / "token"))
        host.ready()
        docker = Engine(host)
        fleet.volume()
        put_class(fleet, "scratch", DeleteOnRemove=True, KeepDeleted="0")
        assert docker.names() == []
        assert "Permission denied" in docker.create("db2")["Err"]

        rules = 'namespace "default" { capabilities = ["csi-mount-volume"] }\nplugin { policy = "write" }'
        fleet.ask("PUT", f"/v1/acl/policy/node-{host.id}", {"Name": f"node-{host.id}", "Rules": rules})
        host.kill_agent()  # it reports its controller again
        start_agent(host)

        until(lambda: docker.create("db2") == {}, lambda: docker.create("db2"))
        docker.mount("db2")
        assert docker.names() == ["db1", "db2"]
        docker.unmount("db2")
        assert docker.remove("db1") == docker.remove("db2") == {}
        assert listed(fleet) == ["db1"]

        fleet.ask("PUT", "/v1/namespace/other", {"Name": "other"})
        assert fleet.ask("GET", "/v1/volumes", type="csi", namespace="other") == []
        fleet.identity["token"] = load_identity(host.root / "state").secret
        assert listed(fleet) == ["db1"]
        for path, kind in (("/v1/volumes", "csi"), ("/v1/volumes/names", "host")):
            assert [fleet.ask("GET", path, type=kind, namespace=name) for name in ("other", "*")] == [None, None]
