"""End to end: a volume is mounted, written, released, and mounted on another host, with kills at any moment."""

import json
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from tests.hosts.csi.driver import SECRET, Fault
from tests.hosts.csi.fleet import Fleet, first_reason, fleet_of
from tests.hosts.csi.world import PLUGIN, contents, needs_root, remove_sealed, until
from tests.hosts.node.helpers import nothing_left, one_host, two_hosts

pytestmark = needs_root


def test_a_volume_goes_from_host_to_host(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    path = one.mount()
    assert (path / "data").read_text() == "precious"
    (path / "more").write_text("from h1")
    code, _, err = two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))
    assert code == 1
    assert f"node {one.name} ({one.id}, up) has it" in err
    assert not two.holds()
    one.unmount()
    assert not one.holds()
    moved = two.mount()
    assert (moved / "more").read_text() == "from h1"
    two.unmount()
    nothing_left(one, two)
    shown = fleet.shown()
    assert not shown["WriteClaims"]
    assert not shown["PastClaims"]
    until(lambda: len(fleet.calls("ControllerUnpublishVolume")) == 2, "it was detached from both")
    nodes = [call["request"]["node_id"] for call in fleet.calls("ControllerPublishVolume")]
    assert nodes == ["storage-h1", "storage-h2"]


def test_a_client_that_repeats_a_mount_and_hangs_up_unmounts_nothing(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount()
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(host.socket))
        client.shutdown(socket.SHUT_RD)
        client.sendall(json.dumps({"Do": "mount", "Volume": "db1", "Path": str(path)}).encode() + b"\n")
    assert "published" in host.run("mounts")[1]
    assert not fleet.shown()["PastClaims"]
    assert (path / "data").exists()


def test_a_path_that_cannot_be_mounted_on_is_refused_before_the_claim(fleet: Fleet) -> None:
    host = one_host(fleet)
    (host.user / "full").mkdir()
    (host.user / "full" / "file").touch()
    for path, reason in {
        "/": "the system's own files",
        str(host.user / "full"): "is not empty",
        str(host.user / "no" / "parent"): "there is no directory",
        "/proc": "the system's own files",
        host.paths.base: "where volstore keeps its own mounts",
    }.items():
        code, _, err = host.run("mount", "db1", path)
        assert (code, reason in err) == (1, True), err
    assert not fleet.calls("ControllerPublishVolume")
    (host.user / "full" / "file").unlink()
    host.mount(volume="db1")


def test_a_mount_that_is_there_is_not_undone_by_a_second_one_that_fails(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount("--ro")
    code, _, err = host.run("mount", "--wait", "0s", "db1", str(path))
    assert (code, "read-only: unmount it first" in err) == (1, True), err
    for server in fleet.servers:
        server.kill()
    host.kill_agent()
    host.start_agent()
    until(lambda: host.run("mount", "--ro", "--wait", "0s", "db1", str(path))[0] == 0, host.text)
    for server in fleet.servers:
        server.start()
    host.ready()
    assert (path / "data").read_text() == "precious"
    host.unmount()


def test_the_second_host_waits_for_the_first(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    one.mount()
    waiting = two.popen("mount", "db1", str(two.user / "db1"))
    assert "one node at a time" in first_reason(waiting)
    one.unmount()
    out, err = waiting.communicate(timeout=100)
    assert (waiting.returncode, out.strip()) == (0, str(two.user / "db1")), err


def test_a_mount_that_is_broken_off_leaves_nothing(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.faults(Fault(call="NodePublishVolume", kind="fails", times=1000))
    mounting = host.popen("mount", "db1", str(host.user / "db1"))
    assert "a fault of the test" in first_reason(mounting)
    mounting.send_signal(signal.SIGINT)
    mounting.wait(60)
    fleet.faults()
    nothing_left(host, doubts=True)
    until(lambda: not fleet.shown()["WriteClaims"] and not fleet.shown()["PastClaims"], "the claim is gone")


def test_an_agent_that_was_killed_goes_on_with_what_is_mounted(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    path = one.mount()
    one.kill_agent()
    assert (path / "data").read_text() == "precious"
    one.start_agent()
    one.ready()
    until(lambda: one.run("mounts")[1].count("published") == 1, one.text)
    assert len(fleet.calls("NodePublishVolume")) == 1
    one.unmount()
    two.mount()
    nothing_left(one)


def test_agent_and_driver_killed_while_they_mount(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.faults(Fault(call="NodeStageVolume", kind="hang"))
    mounting = host.popen("mount", "db1", str(host.user / "db1"))
    until(lambda: fleet.calls("NodeStageVolume"), "staging began")
    host.kill_agent()
    host.kill_driver()
    assert mounting.wait(60) == 1  # the agent that it asked is gone
    host.start()
    host.ready()
    # The claim wasn't released, so the volume is mounted anyway, and a repeated command finds it.
    assert (host.mount() / "data").read_text() == "precious"
    host.unmount()
    nothing_left(host, doubts=True)


@pytest.mark.main_job
def test_the_leader_is_killed_in_the_middle(tmp_path: Path) -> None:
    with fleet_of(tmp_path, servers=3, attaches=True, needs_secret=True) as fleet:
        one, two = two_hosts(fleet)
        fleet.faults(Fault(call="ControllerPublishVolume", kind="late", seconds=2))
        mounting = one.popen("mount", "db1", str(one.user / "db1"))
        until(lambda: fleet.calls("ControllerPublishVolume"), "attaching began")
        leader = fleet.ask("GET", "/v1/status/leader")
        victim = next(server for server in fleet.servers if server.raft == leader)
        victim.kill()
        out, err = mounting.communicate(timeout=100)
        assert (mounting.returncode, out.strip()) == (0, str(one.user / "db1")), (err, one.text())
        code, _, _ = two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))
        assert code == 1
        assert not two.holds()
        one.unmount()
        two.mount()
        nothing_left(one)


def test_a_fenced_host_gives_up_its_volumes_when_it_returns(fleet: Fleet) -> None:
    one, two = two_hosts(fleet)
    one.mount()
    assert fleet.ask("PUT", f"/v1/node/{one.id}/fence", {"Reason": "test"}) is None  # it is heard
    assert fleet.shown()["WriteClaims"]
    one.kill_agent()
    until(lambda: fleet.node(one.id)["Status"] == "down", "its agent is silent")
    code, _, err = two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))
    assert code == 1
    assert f"volstore node fence -- {one.name}" in err
    fleet.ask("PUT", f"/v1/node/{one.id}/fence", {"Reason": "its power was cut"})
    two.mount()
    assert one.holds()  # in truth it wasn't off
    one.start_agent()
    remove_sealed(one.user / "db1")
    nothing_left(one)
    code, _, err = one.run("mount", "--wait", "0s", "db1", str(one.user / "db1"))
    assert code == 1
    assert "its power was cut" in err
    until(lambda: not fleet.ask("GET", f"/v1/node/{one.id}/volumes")["Revoked"], "it reported that")
    fleet.ask("DELETE", f"/v1/node/{one.id}/fence")
    two.unmount()
    one.mount()


def test_readers_share_and_cannot_write(fleet: Fleet) -> None:
    fleet.driver_settings.attaches = False
    hosts = [fleet.host("h1"), fleet.host("h2")]
    for host in hosts:
        host.start()
        host.ready()
    fleet.volume(mode="multi-node-reader-only")
    for host in hosts:
        path = host.mount("--ro")
        with pytest.raises(OSError, match="Read-only"):
            (path / "data").write_text("no")
    for host in hosts:
        host.unmount()
    nothing_left(*hosts)


def test_no_secret_is_in_any_file_or_log(fleet: Fleet, tmp_path: Path) -> None:
    one, _ = two_hosts(fleet)
    one.mount()
    one.unmount()
    files = contents(one.root) | {path: path.read_bytes() for path in tmp_path.glob("*.log")}
    assert files
    for path, text in files.items():
        assert SECRET.encode() not in text, path
    assert PLUGIN in one.run("mounts", "--json")[1] or one.run("mounts")[1] == "Nothing is mounted"


def test_two_agents_do_not_share_one_memory(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    first = host.agent
    host.start_agent()
    assert host.agent is not None
    assert host.agent.wait(60) == 1
    assert "another node agent runs with" in host.text()
    host.agent = first


def test_a_new_memory_beside_old_mounts_is_refused(fleet: Fleet) -> None:
    """The host would become another node, and nobody would ever unmount what the old one had."""
    host = one_host(fleet)
    host.mount()
    host.kill_agent()
    (host.root / "state").rename(host.root / "lost")
    host.start_agent()
    assert host.agent is not None
    assert host.agent.wait(60) == 1
    assert "another node agent's volumes are still mounted here" in host.text()
    (host.root / "lost").rename(host.root / "state")
    host.start_agent()
    host.ready().unmount()
    nothing_left(host)


def test_a_release_that_no_server_heard_is_told_so(fleet: Fleet) -> None:
    host = one_host(fleet)
    host.mount()
    for server in fleet.servers:
        server.kill()
    code, _, err = host.run("unmount", "--wait", "1s", "db1")
    assert (code, "stays mounted" in err) == (1, True), err
    fleet.serve()
    host.ready()
    assert host.holds()
    host.unmount()


def test_an_agent_that_has_not_heard_what_is_claimed_does_not_call_it_unmounted(fleet: Fleet) -> None:
    host = one_host(fleet)
    host.mount()
    for server in fleet.servers:
        server.kill()
    host.kill_agent()
    host.start_agent()
    until(lambda: "no server has said yet" in host.run("mounts")[1], host.text)
    code, _, err = host.run("unmount", "--wait", "1s", "db1")
    assert (code, "no server has said yet what is claimed here" in err) == (1, True), err
    waiting = host.popen("unmount", "db1")
    fleet.serve()
    _, err = waiting.communicate(timeout=100)
    assert waiting.returncode == 0, err
    nothing_left(host)


def test_a_mount_that_cannot_be_undone_at_once_is_undone_later(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.faults(Fault(call="NodePublishVolume", kind="dies"))
    code, _, err = host.run("mount", "--wait", "8s", "db1", str(host.user / "db1"))
    assert (code, "still being undone" in err) == (1, True), err
    host.kill_driver()
    host.start_driver()
    nothing_left(host, doubts=True)
    until(lambda: not fleet.shown()["WriteClaims"] and not fleet.shown()["PastClaims"], "the claim is gone")


def test_a_controllers_call_that_fails_is_made_again(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.faults(
        Fault(call="ControllerPublishVolume", kind="fails", times=2),
        Fault(call="ControllerUnpublishVolume", kind="fails"),
    )
    mounting = host.popen("mount", "db1", str(host.user / "db1"))
    out, err = mounting.communicate(timeout=100)
    assert (mounting.returncode, out.strip()) == (0, str(host.user / "db1")), err
    assert "can't be attached to node" in err
    assert len(fleet.calls("ControllerPublishVolume")) == 3
    host.unmount()
    # Failed calls may still be carried out: the detach that succeeded is confirmed by another one.
    until(lambda: not fleet.ask("GET", f"/v1/node/{host.id}/volumes")["Attachments"], "it is detached")
    assert len(fleet.calls("ControllerUnpublishVolume")) == 3


@pytest.mark.parametrize("has_path", [True, False])
def test_a_fence_kills_the_users_of_a_permanent_mount_and_nobody_else(fleet: Fleet, has_path: bool) -> None:
    one, _ = two_hosts(fleet)
    place = one.mount() if has_path else one.run("mount", "db1", "-")[1]
    user, stranger = (
        subprocess.Popen(["sleep", "300"], cwd=cwd) for cwd in (place, fleet.driver_settings.volumes / "db1")
    )
    try:
        fleet.ask("PUT", f"/v1/node/{one.id}/fence", {"Force": True})
        assert user.wait(60) == -signal.SIGKILL
        until(lambda: not one.holds(), one.text)
        assert stranger.poll() is None
    finally:
        for process in (user, stranger):
            process.kill()
            process.wait()
    if has_path:
        remove_sealed(one.user / "db1")
