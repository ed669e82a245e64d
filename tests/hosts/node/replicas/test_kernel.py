"""What DRBD's programs are told."""

import errno
import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import MINOR, orders, replica
from tests.simulation.replicas.options import check_options, resync_limit
from volstore.hosts.node.replicas import kernel
from volstore.hosts.node.replicas.drbd import Device
from volstore.hosts.node.replicas.kernel import DISK_OPTIONS, NET_OPTIONS, Commands, Kernel, link_of

LOCK = 99
WHOLE, PARTLY_WRITTEN = "A1:0:B2:C3:1:1:0:0:0:0:0", "A1:0:B2:C3:0:1:1:0:0:0:0"


class Programs:
    def __init__(self, metadata=WHOLE, *, has_device=False):
        self.metadata, self.has_device, self.lines = metadata, has_device, []
        self.commands = Commands(self, MINOR, LOCK)

    def devices(self):
        return {MINOR: Device()} if self.has_device else {}

    async def run(self, program, *arguments, lock):
        assert lock == LOCK
        check_options(*arguments)
        self.lines.append(" ".join((program, *arguments)))
        return self.metadata if "get-gi" in arguments else ""


@pytest.mark.parametrize("metadata", [WHOLE, PARTLY_WRITTEN, "unknown words"])
@pytest.mark.parametrize("holes", [True, False])
@pytest.mark.parametrize("has_device", [True, False])
async def test_a_disk_is_copied_whole_unless_it_is_known_to_be_whole(metadata, holes, has_device):
    programs = Programs(metadata, has_device=has_device)
    await programs.commands.attach("/dev/data", "/dev/meta", may_have_holes=holes)
    meta = "drbdmeta 7800 v08 /dev/meta flex-external"
    assert [line.partition(" --")[0] for line in programs.lines if "get-gi" not in line] == [
        *["drbdsetup down volstore-7800"] * has_device,
        "drbdsetup new-resource volstore-7800",
        "drbdsetup new-minor volstore-7800 7800 0",
        f"{meta} apply-al",
        *[f"{meta} set-gi ::::::::1"] * (holes or metadata != WHOLE),
        "drbdsetup attach 7800 /dev/data /dev/meta flexible",
    ]


async def secret_of(told):
    programs = Programs()
    await programs.commands.connect(told)
    return programs.lines[0].partition("--shared-secret=")[2]


async def test_only_the_two_present_copies_have_the_same_secret():
    told = orders()
    own, other = told.pair.copies

    def with_copies(*copies, node_id="a"):
        return replica(replace(told, node_id=node_id, pair=replace(told.pair, copies=copies, epoch=77)))

    secret = await secret_of(replica(told))
    assert secret == await secret_of(with_copies(other, own, node_id="b"))
    assert secret == "f48e77cd5b7ad71f0c6b6f17bfb86c980f0e9a2733256a69", (
        "a host must connect to one that still runs an earlier release"
    )
    for stranger in (
        with_copies(replace(own, id="new"), other),
        with_copies(own, replace(other, id="new")),
        replace(replica(told), secret="of another disk"),
    ):
        assert secret != await secret_of(stranger)


async def test_a_connection_is_named_by_its_two_ends():
    (own, other), programs = orders().pair.copies, Programs()
    told = replica(replace(orders(), pair=replace(orders().pair, copies=(own, replace(other, address="fd00::2")))))
    await programs.commands.connect(told)
    await programs.commands.disconnect(link_of(told))
    assert all(" ipv4:10.0.0.1:7800 ipv6:[fd00::2]:7800 --" in line for line in programs.lines)
    assert link_of(told).peer_id == "other"


async def test_a_flush_reaches_the_data_and_the_metadata(tmp_path, monkeypatch):
    disks = [tmp_path / "data", tmp_path / "metadata"]
    for disk in disks:
        disk.touch()
    monkeypatch.setattr(kernel, "_disks_of", {MINOR: disks}.get)
    monkeypatch.setattr(os, "fsync", lambda descriptor: Path(f"/proc/self/fd/{descriptor}").write_text("synced"))
    await Kernel().flush(MINOR)
    assert [disk.read_text() for disk in disks] == ["synced"] * 2


async def test_only_an_error_of_the_disk_itself_makes_it_unreadable(monkeypatch):
    def read(code):
        if code:
            raise OSError(code, "no")

    monkeypatch.setattr(kernel, "_disks_of", [0, errno.EIO, errno.ENOENT, errno.ENODATA].__getitem__)
    monkeypatch.setattr(kernel.block_devices, "read_from_each", read)
    assert await Kernel().unreadable(range(4)) == [1, 3]


async def test_a_command_inherits_the_lock_and_its_failure_is_an_error(tmp_path):
    with (tmp_path / "the-lock").open("w") as lock:
        assert "the-lock" in await Kernel().run("ls", "-l", "/proc/self/fd", lock=lock.fileno())
        with pytest.raises(OSError, match="sh -c failed: refused"):
            await Kernel().run("sh", "-c", "echo refused >&2; exit 11", lock=lock.fileno())


def test_each_look_reads_the_kernel_anew(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "Path", lambda path: tmp_path / Path(path).name)
    host = Kernel()
    assert (host.devices(), host.size(MINOR)) == ({}, 0)
    for flag in "rsr":
        line = f"7800: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C {flag}-----\n    ns:0\n"
        (tmp_path / "drbd").write_text(line)
        assert host.devices()[MINOR].seen.frozen == (flag == "s")
    (tmp_path / "size").write_text("8\n")
    host.use_handler(Path("/our/handler"))
    assert (host.size(MINOR), (tmp_path / "usermode_helper").read_text()) == (4096, "/our/handler")


def test_a_device_that_goes_away_during_the_read_has_no_size(monkeypatch):
    def read_text(path):
        raise OSError(errno.ENODEV, "No such device")

    monkeypatch.setattr(Path, "read_text", read_text)
    assert Kernel().size(MINOR) == 0


@pytest.mark.parametrize(
    ("ordered", "present", "expected"),
    [(False, True, False), (True, False, True), (None, False, False), (None, True, True)],
)
async def test_checksums_follow_the_orders_because_both_ends_must_agree(ordered, present, expected):
    programs, before = Programs(), link_of(replica(replace(orders(), checksums=present)))
    told = replica(replace(orders(), checksums=ordered))
    await programs.commands.connect(told, before)
    assert ("--csums-alg=sha256" in programs.lines[0]) == link_of(told, before).checksums == expected


def test_the_options_allow_a_resync_of_10_gbit():
    assert resync_limit(*DISK_OPTIONS, *NET_OPTIONS) * 8 >= 10**10
    assert resync_limit() == 40 * 2**20


async def test_two_barred_copies_share_no_secret():
    programs = Programs()
    for _ in range(2):
        await programs.commands.bar(link_of(replica(orders())))
    assert len({line.partition("--shared-secret=")[2] for line in programs.lines}) == 2


async def test_a_copy_that_forgets_its_past_gets_the_uuids_of_a_new_disk():
    programs = Programs()
    await programs.commands.forget("/dev/meta")
    assert [line.split()[5:-1] for line in programs.lines] == [["apply-al"], ["set-gi", "4:0:0:0"]]
