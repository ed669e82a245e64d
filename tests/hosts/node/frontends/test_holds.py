"""Holds with a real registry, node agent and driver: as `volstore run` and the helpers of mount(8) take them."""

import asyncio
import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.frontends.helpers import allocations, mount, run_hold, umount
from tests.hosts.node.helpers import nothing_left, one_host, two_hosts
from volstore.hosts.node.frontends.claiming import Claiming, OwnAllocations, WantedMount
from volstore.hosts.node.host.state_dir import load_identity
from volstore.hosts.node.registry import Registry
from volstore.hosts.node.work import RegistryUnavailable
from volstore.linux import syscalls

pytestmark = needs_root


def quiet(result: tuple[int, str, str]) -> tuple[int, str, str]:
    """Without the reasons for waiting, which a busy machine brings about."""
    code, out, err = result
    return code, out, "".join(line for line in err.splitlines() if not line.startswith("waits: "))


def listed(host: Host) -> list[dict[str, Any]]:
    return list(json.loads(host.run("mounts", "--json")[1]))


def test_holds_share_one_claim_that_outlasts_the_agent_and_ends_after_the_last(fleet: Fleet) -> None:
    a, b = two_hosts(fleet)
    first, second = a.user / "first", a.user / "second"
    assert run_hold(a, Path=str(first)) == str(first)
    assert quiet(mount(a, second, "ro,noexec,_netdev")) == (0, "", "")
    assert mount(a, second, "ro")[0] == 0
    assert len(a.table().at(str(second))) == 1
    assert {"ro", "noexec"} <= a.table().at(str(second))[0].options
    (first / "more").write_text("kept")
    with pytest.raises(OSError, match="Read-only"):
        (second / "more").write_text("lost")
    assert len(fleet.calls("NodePublishVolume")) == 1
    assert "in use here by volstore run" in a.run("unmount", "db1")[2]
    assert "use umount" in a.run("unmount", str(second))[2]

    code, _, said = mount(b, b.user / "db")
    assert code == 32
    assert f"node {a.name} ({a.id}, up) has it" in said

    a.kill_agent()
    a.start_agent()
    a.ready()
    until(lambda: [(len(one["Holds"]), one["State"]) for one in listed(a)] == [(2, "published")], a.text)
    shown = [line.split() for line in a.run("mounts")[1].splitlines()]
    assert sorted(line[2:4] + line[5:6] for line in shown[1:]) == [
        [str(first), "rw", "run"],
        [str(second), "ro", "fstab"],
    ]
    assert run_hold(a, "end-hold", AtOnce=True) == "ended"
    assert not first.exists()
    assert quiet(umount(a, second)) == (0, "", "")
    second.rmdir()
    until(lambda: all(row["DesiredStatus"] == "stop" for row in allocations(fleet, a)), "the servers know of it")

    code, _, said = mount(b, b.user / "db")
    assert code == 0, said
    assert (b.user / "db" / "more").read_text() == "kept"
    assert b.run("node", "release")[0] == 0
    assert not b.holds()
    with pytest.raises(PermissionError):  # services that still run must not write to the host's disk
        (b.user / "db" / "stray").touch()
    until(lambda: {one["ClientStatus"] for one in allocations(fleet, a)} == {"complete"}, a.text)
    assert a.leftovers() == []


def test_holds_and_a_permanent_mount_come_in_either_order(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.mount()
    directory = run_hold(host)
    assert Path(directory, "data").read_text() == "precious"
    assert len(fleet.calls("NodePublishVolume")) == 1
    assert "in use here by volstore run" in host.run("unmount", "db1")[2]
    assert run_hold(host, "end-hold", AtOnce=True) == "ended"
    assert (path / "data").exists()
    host.unmount()
    until(lambda: not fleet.shown()["PastClaims"], host.text)
    nothing_left(host)

    directory = run_hold(host)
    host.mount()
    host.unmount()
    assert Path(directory, "data").exists()
    assert run_hold(host, "end-hold", AtOnce=True) == "unmounted"
    assert not Path(directory).exists()
    nothing_left(host)


def test_a_hold_ends_with_its_process_and_with_its_bind(fleet: Fleet) -> None:
    host = one_host(fleet)
    request = {"Do": "hold", "Kind": "run", "ID": "one", "Volume": "db1", "Path": str(host.user / "run")}
    script = (
        "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect(sys.argv[1]); "
        "s.sendall(sys.argv[2].encode() + b'\\n'); print(s.makefile().readlines()[-1], end='', flush=True); input()"
    )
    command = [sys.executable, "-c", script, str(host.socket), json.dumps(request)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as owner:
        assert "Done" in json.loads(owner.stdout.readline())
        assert mount(host, host.user / "db")[0] == 0
        syscalls.unmount(str(host.user / "db"))
        until(lambda: len(listed(host)[0]["Holds"]) == 1, host.text)
        (host.user / "db").rmdir()
        host.kill_agent()
        owner.kill()
    host.start_agent()
    nothing_left(host)
    assert list((host.root / "state" / "holds").iterdir()) == []


def test_a_fence_takes_the_volume_from_a_hold_whose_process_does_nothing(fleet: Fleet) -> None:
    host = one_host(fleet)
    run_hold(host, Path=str(host.user / "run"))
    fleet.ask("PUT", f"/v1/node/{host.id}/fence", {"Force": True})
    assert run_hold(host, "watch-hold") in ("this node was fenced", "the hold has ended")
    until(lambda: host.target_mounts() == [], host.text)
    until(lambda: not (host.user / "run").exists(), host.text)
    assert "is fenced" in run_hold(host, id="two")


def test_a_drain_takes_the_volume_from_holds_as_they_let_go(fleet: Fleet) -> None:
    host = one_host(fleet)
    path = host.user / "db"
    assert mount(host, path)[0] == 0
    run_hold(host, Path=str(host.user / "run"))
    with (path / "data").open():
        assert fleet.ask("PUT", f"/v1/node/{host.id}/drain", {"DrainSpec": {"Deadline": 0}})
        assert run_hold(host, "watch-hold") == "its claim was released"
        assert "is drained" in run_hold(host, id="two")
        assert run_hold(host, "end-hold") == "ended"
        until(lambda: "is busy" in host.run("mounts")[1], host.text)
        assert (path / "data").read_text() == "precious"
    until(lambda: listed(host) == [], host.text)
    assert host.target_mounts() == []


def test_a_try_to_release_that_arrives_late_leaves_the_next_claim_alone(fleet: Fleet) -> None:
    host = one_host(fleet)
    late = []

    class Slow(Registry):
        async def done(self, *request: Any, **options: Any) -> Any:
            if not late:
                late.append(partial(super().done, *request, **options))
                raise RegistryUnavailable("no answer in time")
            return await super().done(*request, **options)

    async def play() -> None:
        identity = load_identity(host.root / "state")
        async with Slow((fleet.servers[0].url,), identity, tls=None, token_file=None) as registry:
            claiming = Claiming(registry, OwnAllocations(registry, host.name, "boot"), lambda: "")
            wanted = WantedMount(namespace="default", volume="db1", path="", read_only=False, job="mount")
            assert mount(host, host.user / "db")[0] == 0
            (id,) = fleet.shown("db1")["WriteAllocs"]
            await claiming.release(wanted, id, force=False)
            until(lambda: not fleet.shown("db1")["WriteAllocs"] and not host.target_mounts(), host.text)
            assert mount(host, host.user / "db")[0] == 0
            assert list(fleet.shown("db1")["WriteAllocs"]) == [id]
            until(lambda: "'published'" in str(fleet.ask("GET", f"/v1/node/{host.id}/volumes")), "it is reported")
            before = fleet.shown("db1")

            await late[0]()

            assert fleet.shown("db1") == before

    asyncio.run(play())
    assert umount(host, host.user / "db")[0] == 0
