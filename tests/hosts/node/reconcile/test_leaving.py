"""A volume leaves a host only when nothing there can write to it, and force gets it out without its plugin."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import PLUGIN, World, attachment, claim, needs_root, remove_sealed, until
from tests.hosts.node.helpers import ask_snapshot_route, rebuild
from tests.hosts.node.reconcile.helpers import MAPS, container, done, mounted, release, running, share, told
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo
from volstore.protocol.work import Revoked

pytestmark = needs_root


@pytest.mark.parametrize(
    ("script", "force"),
    [
        ("mount --bind {path} {inside}", False),
        ("mount --bind {path}/part {inside}; umount {path} {target}", False),
        ("umount {target}; mount --make-rprivate /", False),
        ("cd {path}", False),
        ("mount --bind {path} {inside}; cd {inside}", True),
        ("mount --bind {path} {inside}", True),
    ],
)
def test_a_volume_stays_while_a_container_can_write_to_it(world: World, script: str, force: bool) -> None:
    (world.volume() / "part").mkdir()
    (inside := world.root / "inside").mkdir()
    path = mounted(world)
    with container(script.format(path=path, inside=inside, target=world.target())) as pid:
        release(world, force=force)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}]: stop that container" in world.error()
        assert world.mounts(path) == 1
    release(world, force=not force)
    world.gone()


def test_a_volume_stays_while_the_host_has_a_bind_of_it(world: World) -> None:
    world.volume()
    (inside := world.root / "inside").mkdir()
    syscalls.bind(str(mounted(world)), str(inside))
    release(world)
    until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
    assert f"also mounted at {inside}, for this host" in world.error()
    syscalls.unmount(str(inside))


def test_a_fenced_host_has_not_given_up_what_a_container_can_write_to(world: World) -> None:
    """Otherwise its fence could end, and the host would get its way to the storage back."""
    disk = f"fenced-{os.getpid()}"  # Other tests' agents on this kernel have "db1", and would pass for its next host.
    world.volume(disk)
    (inside := world.root / "inside").mkdir()
    with container(f"mount --bind {mounted(world, disk)} {inside}") as pid:
        world.want(revoked=[Revoked(plugin_id=PLUGIN, external_id=disk)])
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}]: stop that container" in world.error()
    remove_sealed(world.user / "db")
    world.gone()


def test_a_copy_of_the_hosts_mounts_and_a_read_only_bind_hold_nothing(world: World) -> None:
    world.volume()
    (inside := world.root / "inside").mkdir()
    with container(f"mount -o bind,ro {mounted(world)} {inside}"):
        release(world)
        world.gone()


@pytest.mark.parametrize("script", ["true", "mount --rbind {user} {inside}"], ids=["a service", "a view of the host"])
def test_a_namespace_from_before_the_agent_holds_nothing_that_it_got_by_propagation(world: World, script: str) -> None:
    """Under systemd, `/` is shared, and logind has such a namespace. It gets users' paths, but no targets."""
    world.volume()
    (inside := world.root / "inside").mkdir()
    share(world.user)
    with container(script.format(user=world.user, inside=inside)) as pid:
        path = mounted(world)
        assert mountinfo.parse(Path(f"/proc/{pid}/mountinfo").read_bytes()).at(str(path))
        release(world)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert world.error() == ""
        assert f"{world.user}/db" not in Path(f"/proc/{pid}/mountinfo").read_text()


def test_a_writer_in_a_namespace_from_before_the_agent_holds_the_volume(world: World) -> None:
    world.volume()
    share(world.user)
    with container("true") as service:
        script = f"exec 3>> {mounted(world)}/data; echo; exec cat"
        with running("nsenter", "-m", "-t", str(service), "sh", "-ec", script) as pid:
            release(world, force=True)
            until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
            assert f"[{pid}]" in world.error()


def test_an_idle_private_copy_of_the_hosts_mounts_loses_the_volume(world: World) -> None:
    world.driver_settings.stage_mounts = world.driver_settings.stages_below = True
    world.volume()
    (world.user / "db").mkdir()  # The agent removes a directory that it made, and all mounts on it end then.
    mounted(world)
    with running("unshare", "-m", "sh", "-c", "echo; exec cat") as pid:
        release(world)
        until(lambda: (found := world.report()) and not found.attachments, world.error)
        assert mountinfo.parse(Path(f"/proc/{pid}/mountinfo").read_bytes()).below(str(world.user)) == ()
        assert str(world.staging()) not in Path(f"/proc/{pid}/mountinfo").read_text()


@pytest.mark.parametrize("script", ["exec 3< {path}/data", "mount -t tmpfs none {path}"])
def test_a_private_copy_that_cannot_be_unmounted_holds_the_volume(world: World, script: str) -> None:
    world.volume()
    (world.user / "db").mkdir()
    with running("unshare", "-m", "sh", "-ec", f"{script.format(path=mounted(world))}; echo; exec cat") as pid:
        release(world)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}]" in world.error()
    release(world, force=True)
    until(lambda: world.state("a1") == "gone", world.error)


def test_force_sees_a_writer_without_an_open_file(world: World) -> None:
    world.volume()
    with running(sys.executable, "-ISc", MAPS, str(mounted(world) / "data")) as pid:
        release(world, force=True)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert f"[{pid}] would go on writing" in world.error()


def test_force_leaves_no_file_system_of_a_disk_to_a_reader(world: World) -> None:
    image = world.block(size=4 << 20)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, world.volume()], check=True)
    (file := mounted(world) / "data").touch()
    with file.open():
        release(world, force=True)
        until(lambda: world.error() or world.state("a1") == "gone", "it was tried")
        assert "is busy" in world.error()
    release(world)
    until(lambda: world.state("a1") == "gone", world.error)


def test_a_file_that_a_driver_leaves_in_the_staging_directory_holds_no_volume(world: World) -> None:
    world.driver_settings.stage_mounts = world.driver_settings.stages_below = True
    data = world.volume() / "data"
    mounted(world)
    (world.staging() / "note").write_text("the driver's")
    release(world)
    until(lambda: (found := world.report()) and not found.attachments, world.error)
    assert not mountinfo.read().within(str(world.staging()))
    assert data.read_text() == "precious"


@pytest.mark.skipif(not Path("/dev/fuse").exists(), reason="this kernel has no FUSE")
def test_a_mount_that_died_with_its_driver_is_made_again(world: World) -> None:
    world.volume()
    world.start_driver(Fault(call="NodePublishVolume", kind="mounts_fuse"))
    world.start_agent()
    world.want(attachment(claim()))
    world.published()
    world.kill_driver()
    world.start_driver()
    until(lambda: any(one.fs_type != "fuse" for one in mountinfo.read().at(str(world.target()))), world.error)
    assert (world.target() / "data").read_text() == "precious"


def test_a_revoked_volume_is_reported_while_it_is_mounted_even_if_its_record_was_lost(world: World) -> None:
    world.volume(disk := f"lost-{os.getpid()}")
    path = mounted(world, disk)
    world.kill_agent()
    for record in world.agent_settings.state.iterdir():
        record.unlink()
    world.want(revoked=[Revoked(plugin_id=PLUGIN, external_id=disk)])
    world.start_agent()
    assert [one.external_id for one in until(world.report, "it reports").attachments] == [disk]
    until(lambda: f"also mounted at {path}" in str(world.report()), world.error)
    syscalls.unmount(str(path))
    until(lambda: world.calls("NodeUnstageVolume"), world.error)
    assert world.calls("NodeUnpublishVolume")


def test_force_and_fences_free_a_volume_however_it_is_stuck(tmp_path: Path) -> None:
    with fleet_of(tmp_path, stage_mounts=True) as fleet:
        one, two = fleet.host("h1"), fleet.host("h2")
        one.start()
        two.start()
        fleet.volume()
        until(lambda: fleet.ask("GET", f"/v1/plugin/csi/{PLUGIN}")["NodesHealthy"] == 2, two.text)
        backup = ask_snapshot_route(fleet, "GET")
        *_, last = told(one, Do="mount", Volume="db1", AccessMode="multi-node-multi-writer", Wait=1)
        assert "Failed" in last

        # The plugin is dead. It hears of the unmount when it is back.
        done(one, Do="mount", Volume="db1", AccessMode="single-node-writer")
        one.kill_driver()
        done(one, Do="unmount", What="db1", Force=True)
        assert not one.holds()
        done(two, Do="mount", Volume="db1")
        one.start_driver()
        until(lambda: not one.leftovers(), one.text)
        assert len(fleet.calls("NodeUnpublishVolume")) == len(fleet.calls("NodeUnstageVolume")) == 1

        # It dies between the two calls.
        fleet.faults(Fault(call="NodeUnstageVolume", kind="dies"))
        assert any("plugin" in line.get("Text", "") for line in told(two, Do="unmount", What="db1"))
        assert [row["Volume"] for row in done(two, Do="mounts")] == ["db1"]
        done(two, Do="unmount", What="db1", Force=True)
        assert not two.holds()
        two.start_driver()

        # The registry doesn't list it.
        for host in (one, two):
            done(host, Do="mount", Volume="db1")
            rebuild(fleet, backup)
            until(lambda id=host.id: fleet.ask("GET", f"/v1/node/{id}/volumes")["Unexpected"], host.text)  # type: ignore[misc]
            if host is one:
                until(lambda: "unlisted" in str(done(one, Do="mounts")), one.text)
                done(one, Do="unmount", What="db1", Force=True)
                assert not one.holds()
        two.kill_agent()
        fleet.ask("PUT", f"/v1/node/{two.id}/fence", {"Force": True})
        done(one, Do="mount", Volume="db1")
        two.start_agent()
        until(lambda: not two.leftovers(), two.text)


@pytest.mark.parametrize("restored_index", [0, 1], ids=["never restored", "restored"])
def test_a_volume_without_a_record_is_unstaged_even_if_no_report_or_mount_shows_its_stage(
    world: World, restored_index: int
) -> None:
    world.volume()
    world.start_driver()
    world.want(attachment(claim(released=True), state="leaving"), restored_index=restored_index)
    world.start_agent()
    until(lambda: world.calls("NodeUnstageVolume"), "it is unstaged")
    world.gone()
    assert len(world.calls("NodeUnstageVolume")) == 1
