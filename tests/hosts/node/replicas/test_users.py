"""A host that gives a disk up finds and kills all its users, and nobody else. A loop device stands for DRBD's."""

import asyncio
import contextlib
import errno
import os
import shlex
import shutil
import signal
import subprocess
import sys
import uuid
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.hosts.csi.agent_process import FileReports
from tests.hosts.csi.world import PLUGIN, attachment, claim, needs_root, until
from tests.hosts.node.host.helpers import disk, frozen, write_note
from tests.hosts.node.reconcile.helpers import MAPS
from tests.linux import threaded
from volstore.hosts.node.holds import hold_stop
from volstore.hosts.node.host.host import Host
from volstore.hosts.node.plugins.plugins import Plugins
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.reconcile.reconciler import Reconciler
from volstore.hosts.node.reconcile.record_store import RecordStore
from volstore.hosts.node.replicas.users import DeviceUsers, Use
from volstore.hosts.node.settings import PluginSettings
from volstore.linux import syscalls
from volstore.linux.devices import block_devices
from volstore.linux.mounts import namespaces
from volstore.linux.process import cgroups, open_files, proc_stat, processes
from volstore.protocol.replica_notes import CLOSED
from volstore.protocol.work import Work

pytestmark = needs_root

LOCKS_ITS_MEMORY = """
import ctypes, mmap, os, sys, threading, time
mapped = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
address, libc = ctypes.c_void_p(ctypes.addressof(ctypes.c_char.from_buffer(mapped))), ctypes.CDLL(None)
print(flush=True)
sys.stdin.readline()
threading.Thread(target=libc.madvise, args=(address, 4096, 23)).start()  # MADV_POPULATE_WRITE
while True:
    libc.mprotect(address, 4096, 3)
    time.sleep(0.01)
"""
VISITS = """
import ctypes, os, sys, threading
def visit():
    libc = ctypes.CDLL(None)
    assert libc.unshare(0x200) == libc.setns(os.open(f"/proc/{sys.argv[1]}/ns/mnt", os.O_RDONLY), 0) == 0
    print(flush=True)
    sys.stdin.readline()
threading.Thread(target=visit).start()
threading.Event().wait()
"""
IDLE = Use(mounted=True)


class Lab:
    """A reconciler in this process, with one volume."""

    def __init__(self, world, stack):
        self.world, self._stack, self.path = world, stack, world.user / "db"
        self.reconciler = Reconciler(
            Host(world.paths),
            RecordStore(world.agent_settings.state),
            partial(Plugins, {PLUGIN: PluginSettings(world.driver_settings.socket)}),
            FileReports(world.agent_settings),
            boot_id="boot",
            notes=world.root / "notes",
        )
        self.users = DeviceUsers(self.reconciler)

    async def mount(self, *, block=False):
        self.key = VolumeKey(PLUGIN, self.world.block(self.world.root.name).name if block else disk(self.world))
        await self.want(attachment_mode="block-device" if block else "file-system")
        await self.until(lambda: self.world.state("a1") == "published")
        number = block_devices.number_at(str(self.path)) or self.reconciler.table().at(str(self.path))[0].device
        self.device = Path("/dev", processes.link(f"/sys/dev/block/{number}").rpartition("/")[2])
        # DRBD's device outlasts its mounts. A loop device that nobody has open would go to a test that runs beside
        # this test, whose mounts would then be removed as this device's.
        self._stack.enter_context(self.device.open("rb"))
        if not block:
            (self.path / "data").write_bytes(bytes(4096))

    async def want(self, *, released=False, **fields):
        wanted = attachment(claim(path=str(self.path), released=released), external_id=self.key.external_id, **fields)
        await self.reconciler.take_work(Work(index=self.world.want(), attachments=[wanted]), 0)

    async def until(self, condition):
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(30):
                while not condition():
                    await self.reconciler.news()
        assert condition(), self.world.error()

    def note(self, **fields):
        write_note(self.world.root / "notes", self.key.external_id, **fields)

    def start(self, *command):
        process = self._stack.enter_context(subprocess.Popen(command, stdin=-1, stdout=-1, bufsize=0))
        self._stack.callback(process.kill)
        assert process.stdout.readline() == b"\n"
        return process

    def shell(self, script, *prefix):
        return self.start(*prefix, "sh", "-ec", f"{script}; echo; exec cat")

    def container(self, script):
        try:
            cgroup = cgroups.own_cgroup() / f"docker-{uuid.uuid4().hex * 2}.scope"
        except OSError:
            pytest.skip("there is no cgroup v2 to write to")
        cgroup.mkdir()
        self._stack.callback(cgroups.remove_cgroup, cgroup)
        return self.shell(f"echo 0 > {cgroup}/cgroup.procs; {script}", "unshare", "-m")

    def loop_on(self, file):
        loop = subprocess.check_output(["losetup", "--find", "--show", file], text=True).strip()
        self._stack.callback(subprocess.run, ["losetup", "--detach", loop], check=True)

    async def kills(self, user):
        self.note(state=CLOSED, frozen=True)
        assert await self.users.look(self.device) == Use(processes=True, mounted=True)
        await self.users.kill(self.device)
        assert user.wait(60) == -signal.SIGKILL
        assert await self.users.look(self.device) == IDLE


@pytest.fixture
async def lab(world, monkeypatch):
    """The searches see only this process and its children, so a mistake can kill nothing else on the machine, and
    unmount nothing in the namespaces of other tests."""

    def cannot_list():
        raise OSError(errno.ENOTTY, "as with a kernel before 6.12")

    monkeypatch.setattr(syscalls, "mount_namespaces", cannot_list)
    every, own = processes.every, os.getpid()
    monkeypatch.setattr(
        processes, "every", lambda: [each for each in every() if own in (int(each.name), proc_stat.parent_of(each))]
    )
    world.start_driver()
    with contextlib.ExitStack() as stack:
        made = Lab(world, stack)
        running = asyncio.create_task(made.reconciler.run())
        yield made
        running.cancel()
        await asyncio.wait([running])


@pytest.mark.parametrize("script", ["cd {path}", "exec 3< {path}/data", "exec 3< {device}"])
async def test_a_process_with_anything_open_is_killed(lab, script):
    await lab.mount()
    await lab.kills(lab.shell(script.format(path=lab.path, device=lab.device)))


@pytest.mark.parametrize("flags", ["MAP_SHARED", "MAP_PRIVATE"])
async def test_a_user_that_has_only_a_mapping_is_killed(lab, flags):
    await lab.mount()
    await lab.kills(lab.start(sys.executable, "-c", MAPS.replace(", 0)", f", 0, mmap.{flags})"), lab.path / "data"))


@pytest.mark.parametrize("way", threaded.WAYS)
async def test_a_user_in_any_thread_is_found_for_a_pause_and_is_killed(lab, way):
    await lab.mount()
    user = lab.start(*threaded.writer(way, lab.path / "data"))
    binds = {str(lab.path): lab.reconciler.table().at(str(lab.path))[0].origin}
    assert [each.pid for each in await hold_stop.working_in(binds)] == [user.pid]
    await lab.kills(user)


async def test_an_idle_container_whose_first_thread_has_ended_is_killed(lab, tmp_path):
    await lab.mount()
    idle = shlex.join(threaded.writer("first thread ended", os.devnull))
    await lab.kills(lab.container(f"mount --bind {lab.path} {tmp_path}; exec {idle}"))


async def test_a_monitor_whose_thread_visits_a_container_is_not_killed_with_it(lab, tmp_path):
    await lab.mount()
    user = lab.container(f"mount --bind {lab.path} {tmp_path}")
    monitor = lab.container("exec " + shlex.join([sys.executable, "-ISc", VISITS, str(user.pid)]))
    lab.note(state=CLOSED, frozen=True)
    await lab.users.kill(lab.device)
    assert user.wait(60) == -signal.SIGKILL
    assert proc_stat.living_threads(Path(f"/proc/{monitor.pid}"))
    await lab.kills(monitor)  # It has stayed, and now it alone keeps the container's mounts.


@pytest.mark.parametrize(("opening", "use"), [("<", IDLE), ("<>", Use(kernel=True, mounted=True))])
async def test_the_daemon_of_lvm_is_spared(lab, tmp_path, opening, use):
    await lab.mount(block=True)
    daemon = lab.start(
        shutil.copy("/bin/sh", tmp_path / "dmeventd"), "-ec", f"exec 3{opening} {lab.device}; echo; read x"
    )
    await lab.users.kill(lab.device)
    assert await lab.users.look(lab.device) == use
    assert daemon.poll() is None


async def test_a_user_of_a_lazily_unmounted_path_is_killed(lab):
    await lab.mount()
    user = lab.shell(f"exec 3>> {lab.path}/data")
    syscalls.unmount(str(lab.path), detach=True)
    await lab.kills(user)


async def test_an_idle_container_is_killed_and_a_copy_of_the_mounts_is_only_unmounted(lab, tmp_path):
    await lab.mount()
    monitor = lab.container("true")
    assert await lab.users.look(lab.device) == IDLE
    await lab.kills(lab.container(f"mount --bind {lab.path} {tmp_path}"))
    await lab.users.unmount(lab.device, lab.key)
    assert monitor.poll() is None
    assert f"{lab.device} " not in Path(f"/proc/{monitor.pid}/mountinfo").read_text()  # noqa: ASYNC240
    assert not lab.world.mounts(lab.world.staging(lab.key.external_id))


@pytest.mark.parametrize("namespace_ends", [True, False])
async def test_a_process_that_ends_after_the_search_leaves_no_mount_behind(lab, monkeypatch, namespace_ends):
    await lab.mount()
    first = lab.shell("true", "unshare", "-m")
    second = lab.shell("true", *(("unshare", "-m") if namespace_ends else ("nsenter", "-m", "-t", str(first.pid))))

    async def ending_the_first():
        async for namespace in namespaces.every():
            first.kill()
            first.wait()
            yield namespace

    # Only this search is changed, because the reconciler searches too.
    monkeypatch.setattr("volstore.hosts.node.replicas.users.namespaces", SimpleNamespace(every=ending_the_first))
    await lab.users.unmount(lab.device, lab.key)
    assert f"{lab.device} " not in Path(f"/proc/{second.pid}/mountinfo").read_text()  # noqa: ASYNC240


async def test_a_block_volume_loses_its_user_and_its_binds(lab):
    await lab.mount(block=True)
    await lab.kills(lab.shell(f"exec 3<> {lab.path}"))
    await lab.users.unmount(lab.device, lab.key)
    assert await lab.users.look(lab.device) == Use()


async def test_a_killed_writer_that_cannot_end_is_no_user_and_acknowledges_nothing(lab):
    await lab.mount()
    writer = lab.start("sh", "-c", f"exec 3>> {lab.path}/data; echo; read go; echo x >&3; echo written")
    lab.note(state=CLOSED, frozen=True)
    with frozen(lab.path):
        writer.stdin.write(b"\n")
        until(lambda: proc_stat.waits_for_storage(Path(f"/proc/{writer.pid}")), "the write waits")
        await lab.users.kill(lab.device)
        assert (await lab.users.look(lab.device), writer.poll()) == (IDLE, None)
    assert writer.stdout.read() == b""


async def test_a_process_whose_memory_is_locked_hangs_no_search(lab):
    await lab.mount()
    user = lab.start(sys.executable, "-c", LOCKS_ITS_MEMORY, lab.path / "data")
    lab.note(state=CLOSED, frozen=True)
    with frozen(lab.path):
        user.stdin.write(b"\n")
        until(lambda: processes.is_memory_locked(Path(f"/proc/{user.pid}")), "its memory is locked", 20)
        files = await open_files.search()
        assert files.within(str(lab.path))
        assert [gap.strerror for gap in files.gaps] == [f"process {user.pid} waits for storage, and can't be read"]
        assert not await Host(lab.world.paths).may_detach(lab.world.paths.base), "its mappings might be anywhere"
        assert Host(lab.world.paths).named_by(str(uuid.uuid4())) == ""
        await lab.users.kill(lab.device)
        assert await lab.users.look(lab.device) == IDLE
    until(lambda: not processes.is_memory_locked(Path(f"/proc/{user.pid}")), "the lock is free")


@pytest.mark.parametrize("block", [False, True])
async def test_a_loop_device_is_a_use_by_the_kernel(lab, block):
    await lab.mount(block=block)
    lab.loop_on(lab.device if block else lab.path / "data")
    assert (await lab.users.look(lab.device)).kernel


async def test_the_node_agent_is_no_user_and_a_missing_device_has_none(lab):
    await lab.mount()
    with (lab.path / "data").open("a"):
        assert await lab.users.look(lab.device) == IDLE
    assert await lab.users.look(Path("/dev/drbd8799")) == Use()


async def test_a_process_that_cannot_be_read_is_not_taken_for_a_bystander(lab, monkeypatch):
    def refuse(process):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))

    await lab.mount()
    monkeypatch.setattr(proc_stat, "thread_ids", refuse)
    with pytest.raises(OSError, match="can't be found: Permission denied"):
        await lab.users.look(lab.device)


async def test_a_claim_that_stands_is_sealed_until_the_disk_opens_and_is_then_mounted_again(lab):
    await lab.mount()
    lab.note(state=CLOSED, why="it is catching up")
    await lab.users.unmount(lab.device, lab.key)
    await lab.until(lambda: "it is catching up" in lab.world.error())
    assert len(lab.world.calls("NodeStageVolume")) == len(lab.world.calls("NodeUnstageVolume")) == 1
    with pytest.raises(PermissionError):
        (lab.path / "data").touch()
    lab.note()
    await lab.until(lambda: lab.world.state("a1") == "published")
    assert (lab.path / "data").read_bytes() == bytes(4096)


async def test_a_frozen_disk_is_not_unmounted_before_its_thaw(lab):
    await lab.mount()
    lab.note(frozen=True)
    await lab.want(released=True, state="leaving")
    await lab.until(lambda: "it is frozen" in lab.world.error())
    assert lab.world.mounts(lab.path)
    lab.note(state=CLOSED)
    await lab.until(lambda: not lab.reconciler.records)
    assert not lab.path.exists()
