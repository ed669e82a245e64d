"""A cluster that was rebuilt from an old backup, and a host that has more than it lists."""

import json
import shutil
import signal
import socket

import pytest

from tests.hosts.csi.fleet import Fleet
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.helpers import ask_snapshot_route, rebuild

pytestmark = needs_root


def test_a_mount_of_another_disk_than_its_name_has_is_not_adopted(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    fleet.volume("db1")
    backup = ask_snapshot_route(fleet, "GET")
    fleet.ask("DELETE", "/v1/volume/csi/db1")
    (fleet.volume("newer") / "data").write_text("NEW")
    fleet.ask("DELETE", "/v1/volume/csi/newer")
    fleet.ask("PUT", "/v1/volume/csi/newer/restore", new_id="db1")
    path = host.mount()
    rebuild(fleet, backup)
    until(lambda: (fleet.ask("GET", f"/v1/node/{host.id}/volumes") or {}).get("Unexpected"), "it is unexpected")
    code, _, err = host.run("node", "adopt")
    assert (code, 'shows the disk "newer", but volume db1 has the disk "db1"' in err) == (1, True), err
    assert (fleet.shown()["WriteAllocs"], (path / "data").read_text()) == ({}, "NEW")


def test_adopt_does_not_trust_the_work_from_before_a_restore(fleet: Fleet) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    backup = ask_snapshot_route(fleet, "GET")
    fleet.volume("db1")
    path = host.mount()
    (server,) = fleet.servers
    server.kill()
    # The request arrives while the node agent still has the old work, because it has met no new server yet.
    until(lambda: "registry_unavailable" in host.text(), host.text)
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(str(host.socket))
        host.agent.send_signal(signal.SIGSTOP)
        line.sendall(b'{"Do": "adopt"}\n')
        rebuild(fleet, backup)
        host.agent.send_signal(signal.SIGCONT)
        with line.makefile() as answers:
            said = answers.read()
    assert f"db1 at {path} can't be adopted" in said, said


def test_adopt_says_how_to_keep_a_volume_that_a_restored_registry_has_on_its_former_host(fleet: Fleet) -> None:
    former, present = fleet.host("h1"), fleet.host("h2")
    present.start()
    present.ready()
    former.start_driver()
    former.start_agent("--node-only", "dirs")  # No call must go to this host once it is dead.
    former.ready()
    fleet.volume("db1")
    former.mount()
    backup = ask_snapshot_route(fleet, "GET")
    former.unmount()
    present.mount()
    former.agent.kill()  # A living host may wait ten minutes before it gives up a mount that it doesn't remember.
    rebuild(fleet, backup)
    until(lambda: "once the other host has given it up" in present.run("node", "adopt")[2], present.text)
    fleet.ask("PUT", f"/v1/node/{former.id}/fence", {"Reason": "it is off", "Force": True})
    # If the restore has held the detach back, the controller learns of it only when its poll of a minute ends.
    until(lambda: present.run("node", "adopt")[0] == 0, lambda: present.run("node", "adopt")[2], seconds=180)


def test_a_volume_that_a_restored_registry_does_not_list_stays_mounted_and_is_adopted(fleet: Fleet) -> None:
    one, two = fleet.host("h1"), fleet.host("h2")
    for host in (one, two):
        host.start()
        host.ready()
    fleet.volume("db1")
    fleet.volume("db2")
    backup = ask_snapshot_route(fleet, "GET")
    path = one.mount(volume="db1")
    one.mount(volume="db2")
    rebuild(fleet, backup)
    until(lambda: "hasn't said" not in str(fleet.ask("GET", "/v1/operator/health")["Problems"]), two.text)
    unexpected = until(lambda: fleet.ask("GET", f"/v1/node/{one.id}/volumes")["Unexpected"], "it is unexpected")
    assert {item["ExternalID"] for item in unexpected} == {"db1", "db2"}
    problems = fleet.ask("GET", "/v1/operator/health")["Problems"]
    assert any("volstore node adopt" in problem for problem in problems), problems
    assert (path / "data").read_text() == "precious"
    until(lambda: one.run("mounts")[1].count("unlisted") == 2, one.text)
    assert "volstore node adopt" in one.run("unmount", "db1")[2]
    mount = ("mount", "--wait", "0s", "db1", str(two.user / "db1"))
    until(lambda: "can't be asked" not in two.run(*mount)[2], "h2 has found the new server")

    def adopts():
        """An adoption waits for the report of h2, whose lack health names only once that node counts as lost."""
        result = one.run("node", "adopt")
        return "hasn't said yet" not in result[2] and result

    for _ in range(2):
        code, _, err = two.run(*mount)
        assert code == 1
        assert f"node {one.name} ({one.id}, up) has it" in err
        code, out, err = until(adopts, two.text)
        assert code == 0, err
        until(lambda: one.run("mounts")[1].count("published") == 2, one.text)
    assert out == "The registry lists all that is here"
    for name in ("db1", "db2"):
        one.unmount(volume=name)
    assert not one.holds("db1")
    two.mount()


@pytest.mark.parametrize("force", [False, True])
def test_an_unmount_whose_claim_the_servers_lose_meanwhile_does_not_end_with_the_volume_mounted(
    fleet: Fleet, force: bool
) -> None:
    host = fleet.host("h1")
    host.start()
    host.ready()
    fleet.volume("db1")
    host.mount()
    (server,) = fleet.servers
    server.kill()
    shutil.rmtree(server.folder / server.name)
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(str(host.socket))
        line.sendall(json.dumps({"Do": "unmount", "What": "db1", "Force": force, "Wait": 60}).encode() + b"\n")
        fleet.serve()
        with line.makefile() as answers:
            *_, last = map(json.loads, answers)
    if force:
        assert ("Done" in last, host.holds()) == (True, False), last
    else:
        assert "volstore unmount --force removes it" in str(last.get("Failed")), last
        assert host.holds()
