"""Who counts as a user of a disk that must be given up. test_users.py has real processes and mounts."""

import contextlib
import errno
import os
import signal
import stat
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from volstore.hosts.node.replicas import users
from volstore.hosts.node.replicas.users import DeviceUsers, Use
from volstore.linux.devices.kernel_users import Device
from volstore.linux.mounts.mountinfo import Mount, MountTable
from volstore.linux.process.open_files import OpenFile, OpenFiles, User
from volstore.linux.syscalls import FileFacts

DEVICE, DISK = Path("/dev/drbd7800"), Device("drbd7800", "147:7800", ("/base/db", "/mnt/db"))
SERVICE, PLUGIN, CONTAINED = range(2**23, 2**23 + 3)  # No process has such an ID.
FACTS = FileFacts(DISK.number, 1, stat.S_IFREG, 1, 0)
FILE = OpenFile("/elsewhere/rows", "", SERVICE, DISK.number, FACTS, True)
NOBODY, PROCESSES, KERNEL = Use(mounted=True), Use(processes=True, mounted=True), Use(kernel=True, mounted=True)


class Host(DeviceUsers):
    """Also stands in for the reconciler, and for the modules that search and that send signals."""

    def __init__(self):
        super().__init__(self)
        self.files, self.gaps, self.given, self.deeds = [], [], {}, []
        self.program, self.is_ending, self.paths = "/bin/postgres", False, SimpleNamespace(base="/base")
        self.namespaces = ["host", "container"]
        numbers = {"db": (DISK.number, "8:2"), "other": ("8:1",)}
        self.records = {key: Mock(disks=[Mock(device=one) for one in some]) for key, some in numbers.items()}

    def _describe(self, device):
        return DISK

    def _plugins(self):
        return {PLUGIN}

    def table(self):
        return []

    def abandon(self, key):
        self.deeds.append(f"abandon {key}")

    async def search(self, device):
        assert device == DISK.number
        found = {file.pid: User(file.pid, 5, "", self.program, self.is_ending) for file in self.files}
        return OpenFiles(found, self.files, self.gaps)

    async def containers_using(self, table, base, points):
        assert points == ["/base/db"]
        return self.given

    def container_of(self, pid):
        return {PLUGIN: "plugin", CONTAINED: "app"}.get(pid, "")

    def send(self, process, number):
        self.deeds.append((process.pid, number))

    async def every(self):
        for namespace in self.namespaces:
            yield namespace


@pytest.fixture
def host(monkeypatch):
    host = Host()
    for module in ("open_files", "hold_stop", "namespaces"):
        monkeypatch.setattr(users, module, host)
    monkeypatch.setattr(users, "containers", SimpleNamespace(every=list))
    monkeypatch.setattr(users, "overlay_on", lambda namespace, *points: "")
    monkeypatch.setattr(users, "kernel_uses", lambda disk: False)
    monkeypatch.setattr(users, "ask_child", AsyncMock(side_effect=lambda ask, **how: ask()))
    return host


CASES = {
    "a writer": ({}, {}, PROCESSES),
    "a reader": ({"is_for_writing": False}, {}, PROCESSES),
    "the node": ({"device": "0:5", "facts": FACTS._replace(mode=stat.S_IFBLK, stands_for=DISK.rdev)}, {}, PROCESSES),
    "a file system that has shut down": ({"device": "", "facts": None, "name": "/mnt/db/rows"}, {}, PROCESSES),
    "the same name on another disk": ({"device": "8:1", "name": "/mnt/db/rows"}, {}, NOBODY),
    "a killed process": ({}, {"is_ending": True}, NOBODY),
    "the plugin": ({"pid": PLUGIN}, {}, NOBODY),
    "init reads": ({"pid": 1, "is_for_writing": False}, {}, NOBODY),
    "Docker writes": ({}, {"program": "/bin/dockerd"}, KERNEL),
    "LVM reads": ({"is_for_writing": False}, {"program": "/sbin/lvm"}, NOBODY),
    "Docker in a container": ({"pid": CONTAINED}, {"program": "/bin/dockerd"}, PROCESSES),
}


@pytest.mark.parametrize(("file", "process", "use"), CASES.values(), ids=CASES)
async def test_every_user_is_killed_unless_the_whole_host_needs_it(host, file, process, use):
    file = FILE._replace(**file)
    vars(host).update(process, files=[file, file._replace(is_for_writing=False), FILE._replace(pid=os.getpid())])
    assert await host.look(DEVICE) == use
    await host.kill(DEVICE)
    assert host.deeds == ["abandon db", *[(file.pid, signal.SIGKILL)] * use.processes]


async def test_a_search_with_a_gap_never_says_that_nobody_is_left(host):
    host.gaps = [OSError(errno.EACCES, "hidden")]
    with pytest.raises(OSError, match="can't be found: hidden"):
        await host.look(DEVICE)
    host.files = [FILE]
    assert await host.look(DEVICE) == PROCESSES


@pytest.mark.parametrize("search", ["overlay_on", "kernel_uses"])
async def test_a_use_that_no_open_file_shows_counts_and_its_search_must_succeed(host, monkeypatch, search):
    monkeypatch.setattr(users, search, lambda where, *points: where != "host")
    assert await host.look(DEVICE) == KERNEL
    monkeypatch.setattr(users, search, Mock(side_effect=OSError(errno.ETIMEDOUT, "it hangs")))
    with pytest.raises(OSError, match="it hangs"):
        await host.look(DEVICE)


async def test_a_container_that_was_given_the_volume_is_a_user_without_an_open_file(host, monkeypatch):
    members = {"app": (10, 11), "killed": (10,), "plugin": (11,), "stranger": (11,)}
    running = [Mock(container=name, members=[(0, pid) for pid in pids]) for name, pids in members.items()]
    monkeypatch.setattr(users, "containers", SimpleNamespace(every=lambda: running))
    monkeypatch.setattr(users, "proc_stat", SimpleNamespace(living_threads=lambda path: path.name == "11"))
    host.given = dict.fromkeys(("app", "killed", "plugin"))
    assert await host.look(DEVICE) == PROCESSES
    await host.kill(DEVICE)
    assert [each.container for each in running if each.kill.called] == ["app"]


@pytest.mark.parametrize(
    ("mount", "shows"),
    [
        ("147:7800 ext4 /data /mnt/db", True),
        ("0:5 devtmpfs /drbd7800 /mnt/raw", True),
        ("0:5 devtmpfs /drbd7800 /dev/drbd7800", False),
        ("0:5 devtmpfs /drbd7801 /mnt/raw", False),
        ("8:1 ext4 /drbd7800 /mnt/db", False),
    ],
)
def test_only_the_mounts_of_this_disk_are_removed(mount, shows):
    device, fs_type, root, point = mount.split()
    assert users._shows(DISK, SimpleNamespace(device=device, fs_type=fs_type, root=root, point=point)) == shows


async def test_an_unmount_fails_while_a_namespace_with_the_disk_eludes_it(host, monkeypatch):
    having = Mock(mounts=lambda: [Mock(device="8:1"), Mock(device=DISK.number)])
    host.namespaces = [Mock(mounts=list), having]
    ends = [None, ProcessLookupError, None, None, ProcessLookupError, ProcessLookupError]
    monkeypatch.setattr(users, "_unmount_in", unmount := AsyncMock(side_effect=ends))
    await host.unmount(DEVICE, "db")
    assert (host.deeds, [call.args[1] for call in unmount.call_args_list]) == (["abandon db"], [None, having, having])
    with pytest.raises(ProcessLookupError):
        await host.unmount(DEVICE, "db")


def mount_of(device, point, id, parent=1):
    return Mount(device, "/", point, frozenset(), "ext4", False, id=id, parent=parent)


@pytest.mark.parametrize("failure", ["", "another mount covers it", "refused"])
async def test_an_unmount_removes_all_that_it_can_of_this_disk_and_never_hides_a_rest(host, monkeypatch, failure):
    def unmount(point, *, detach):
        assert detach
        if (point, failure) == ("/base/db", "refused"):
            raise OSError(errno.EPERM, failure)
        mounts.remove(MountTable(mounts).holding(point))

    others = [mount_of("8:1", "/", 1, 0), *[mount_of("8:2", "/base/db", 4, 2)] * ("covers" in failure)]
    first = mount_of(DISK.number, "/base/db", 2)
    mounts, in_container = [], [*others, first, mount_of(DISK.number, "/mnt/db", 3)]
    host.namespaces = [SimpleNamespace(mounts=lambda: in_container, enter=lambda: mounts.extend(in_container))]
    monkeypatch.setattr(users, "os", MagicMock())
    monkeypatch.setattr(users, "syscalls", SimpleNamespace(unmount=unmount))
    monkeypatch.setattr(users, "mountinfo", SimpleNamespace(parse=lambda text: MountTable(mounts)))
    monkeypatch.setattr(users, "in_child", AsyncMock(side_effect=lambda work, **how: work()))
    with pytest.raises(OSError, match=failure) if failure else contextlib.nullcontext():
        await host.unmount(DEVICE, "db")
    assert mounts == ([*others, first] if failure else others)


async def test_a_disk_counts_as_mounted_only_by_a_mount_with_its_own_number(host, monkeypatch, tmp_path):
    monkeypatch.setattr(users, "Path", lambda *parts: tmp_path / parts[-1])
    mounts = [mount_of("8:1", "/", 1, 0)]
    finder = DeviceUsers(SimpleNamespace(table=lambda: mounts, paths=host.paths, plugins=SimpleNamespace(all=list)))
    assert await finder.look(DEVICE) == Use()
    (tmp_path / "dev").write_text(f"{DISK.number}\n")
    assert await finder.look(DEVICE) == Use()
    mounts.append(mount_of(DISK.number, "/mnt/db", 2))
    assert await finder.look(DEVICE) == NOBODY
