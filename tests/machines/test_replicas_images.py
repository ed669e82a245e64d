"""A standby returns with or without its newest disk, a pool file lies on a bad sector, and a large volume rots."""

import re
import shlex
import shutil
from contextlib import contextmanager

import pytest

from tests.machines.cluster import until
from tests.machines.lab import at_once
from tests.machines.pools import FILE
from tests.machines.replicas import PATH, VOLUME
from tests.machines.test_replicas_storage import cures, take_image, times_gone_back, write_marked_file
from tests.machines.three_hosts import SHARED_DISK
from tests.real_hosts.host import CHECKOUT
from volstore.hosts.node.replicas.comparing import BLOCK, PIECE

# This prints where a file has a text: as a block of that file, and as a block of its disk. The ioctl is FIBMAP.
_LOCATE = """import fcntl, mmap, os, sys
file, buffer = os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, 2**20)
for start in range(0, os.fstat(file).st_size, len(buffer)):
    os.preadv(file, [buffer], start)
    if (found := buffer.find(sys.argv[2].encode(), 0)) >= 0:
        block = (start + found) // 4096
        print(block, int.from_bytes(fcntl.ioctl(file, 1, block.to_bytes(4, sys.byteorder)), sys.byteorder))
        sys.exit()
sys.exit("the file lacks the text")"""
_CHECKSUM = f"dd if={PATH}/marked bs=2M iflag=direct status=none | md5sum"


@contextmanager
def bad_sector_below_the_pool_file(replicas, host, writer=None):
    """The sector is in the middle of the volume's file `marked`, and its bytes are gone for good. The file is written
    by `writer`, if that is another host. Yields the file's checksum."""
    locating = shlex.join(["python3", "-ISc", _LOCATE, FILE, write_marked_file(replicas, writer or host)])
    written = replicas.on(writer or host, _CHECKSUM)
    in_file, on_disk = map(int, replicas.on(host, locating).split())
    replicas.on(host, f"dd if=/dev/zero of={FILE} bs=4k seek={in_file} count=1 oflag=direct conv=notrunc,fsync")
    host.root_disk.set_bad_sectors(on_disk * 4096)
    try:
        reading = f"dd if={FILE} of=/dev/null bs=4k skip={in_file} count=1 iflag=direct"
        assert not replicas.succeeds(host, reading), "the sector can still be read"
        yield written
    finally:
        host.root_disk.set_bad_sectors()


@pytest.mark.parametrize("is_orderly", [True, False], ids=["reboot", "power_cut"])
def test_a_standby_that_restarts_is_resynced_whole_only_after_a_power_cut(replicas, is_orderly):
    holder, standby = replicas.with_holder("b")
    run = replicas.writes(holder)
    replicas.on(holder, "dmesg -c >/dev/null")
    (standby.reboot if is_orderly else standby.boot)()
    replicas.compare_copies()
    kibibytes = re.findall(r"Began resync as SyncSource \(will sync (\d+) KB", replicas.on(holder, "dmesg"))
    mebibytes = sum(map(int, kibibytes)) / 1024
    assert 0 < mebibytes < 32 if is_orderly else mebibytes >= 64, f"of 64 MiB, the resyncs had these KiB: {kibibytes}"
    assert (times_gone_back(replicas, standby), replicas.writes(holder)) == (0, run)


def test_a_standby_from_a_disk_image_gets_the_file_that_its_image_lacks(replicas):
    image = replicas.lab.work / replicas.new_name("image")
    holder, standby = replicas.with_holder("b")
    take_image(replicas, standby, image)
    written = replicas.on(holder, f"head -c 8M /dev/urandom | tee {PATH}/newer | md5sum; sync -f {PATH}")
    replicas.writes(holder)  # After these syncs, the holder no longer counts the file as missed.
    standby.load_disks(image)
    shutil.rmtree(image)
    standby.boot()
    replicas.compare_copies()
    assert times_gone_back(replicas, standby) > 0
    replicas.hub(f"volstore volume move {VOLUME} {standby.name}")
    replicas.serves(standby)
    assert replicas.on(standby, f"md5sum <{PATH}/newer") == written


@pytest.mark.parametrize("role", ["standby", "holder"])
def test_the_manuals_steps_keep_the_newer_file_when_an_image_could_pass_for_current(replicas, role):
    """No server runs between the image and the power cut, so no recorded mark shows the image's age."""

    def is_accepted(command):
        return replicas.cluster.run(command).returncode == 0

    image = replicas.lab.work / replicas.new_name("image")
    holder, standby = replicas.settle()
    restored, other = (holder, standby) if role == "holder" else (standby, holder)
    replicas.cluster.kill_server()
    other.pause(True)  # A running host would drop its link to the host that is paused for the image.
    restored.save_disks(image)
    at_once(restored.wake, other.wake)
    written = replicas.on(holder, f"head -c 8M /dev/urandom | tee {PATH}/newer | md5sum; sync -f {PATH}")
    replicas.writes(holder)
    other.pause(True)
    restored.load_disks(image)
    shutil.rmtree(image)
    replicas.cluster.start_server()
    if role == "holder":
        other.boot()  # Both hosts lose power, because the image couldn't pass for current after a takeover.
    else:
        other.wake()

    replicas.until(lambda: replicas.is_down(restored), f"{restored.name} is down")
    replicas.hub(f"volstore node fence --yes {restored.name}")
    using = f"volstore volume copy use {VOLUME} {other.name} --accept-loss"
    replicas.until(lambda: is_accepted(using), f"{other.name} has started its copy, and that copy is chosen")
    replicas.serves(other)
    restored.boot()
    replicas.until(lambda: is_accepted(f"volstore node fence --off {restored.name}"), "the fence ends after the boot")

    replicas.compare_copies()
    assert replicas.on(other, f"dd if={PATH}/newer bs=1M iflag=direct status=none | md5sum") == written


def test_a_holder_that_reads_a_bad_sector_hands_over_and_health_has_the_cure(replicas):
    """A resync compares checksums, so it meets the sector on its target too."""
    holder, standby = replicas.with_holder("a")
    with bad_sector_below_the_pool_file(replicas, holder):
        holder.run(f"dd if={PATH}/marked of=/dev/null bs=64k iflag=direct", timeout=180)  # The reader may be killed.
        run = replicas.writes(standby)
        replicas.hub(cures(replicas, "the disk of a gave errors or was full")[0])
        replicas.in_step()
    replicas.compare_copies()
    assert replicas.writes(standby) == run


def test_a_bad_sector_of_the_only_whole_copy_can_be_given_up_in_a_pool_file(replicas):
    holder, standby = replicas.with_holder("a")
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    with bad_sector_below_the_pool_file(replicas, holder):
        replicas.link_between(up=True)
        save, discard = cures(replicas, "No other copy is whole")
        replicas.on(standby, f"{save}; test -s /root/volstore-*-[0-9]*")
        run = replicas.writes(holder)
        replicas.on(holder, discard)
        replicas.until(lambda: "can't read its copy" not in replicas.problems(), "the holder has noticed")
        replicas.in_step()
    replicas.compare_copies()
    assert replicas.writes(holder) == run


def test_the_bytes_of_a_bad_sector_come_back_from_the_former_holder(replicas):
    former, heir = replicas.with_holder("b")
    with bad_sector_below_the_pool_file(replicas, heir, writer=former) as written:
        former.power_cut()
        replicas.serves(heir)
        former.boot()
        save, discard = cures(replicas, "No other copy is whole")
        replicas.on(former, f"{save}; dd if={re.search('of=([^ ]+)', save)[1]} of={SHARED_DISK} conv=fsync")
        offset, length, device = re.search(r"--offset=(\d+) --length=(\d+) -- (\S+)$", discard).groups()
        replicas.on(heir, f"dd if={SHARED_DISK} of=/root/saved bs={length} count=1 iflag=direct")
        writing = re.search("`(dd if=SAVED .*?)`", (CHECKOUT / "docs/setups/copies.md").read_text())[1]
        replicas.writes(heir)
        replicas.on(heir, writing.replace("SAVED", "/root/saved").replace("DEVICE", device).replace("BYTE", offset))
    replicas.compare_copies()  # A real disk replaces a bad sector at a write. Here the end of the block above does.
    assert replicas.on(heir, _CHECKSUM) == written


def test_a_comparison_of_two_pieces_finds_the_rot_at_their_ends(replicas):
    def result():
        found = replicas.cluster.api("GET", f"/v1/volume/csi/{volume}/copies")["Comparison"]
        return not found["Pending"] and found

    volume, size, host = replicas.new_name("pieces"), PIECE + 2**22, replicas.hosts["b"]
    replicas.hub(f"volstore volume create {volume} --class replicated --size {size // 2**20}MiB --hosts a,b")
    try:
        replicas.in_step(volume)
        rot = f"dd if=/dev/urandom of={replicas.data_device(host, volume)} bs={BLOCK} count=1 oflag=direct"
        for offset in (PIECE - BLOCK, PIECE, size - BLOCK):
            replicas.on(host, f"{rot} seek={offset // BLOCK}")
        asking = f"volstore volume copy compare {volume}"
        replicas.until(lambda: replicas.cluster.run(asking).returncode == 0, "both hosts have checked their copies")
        with replicas.explaining():
            found = until(result, "the comparison has ended", 900)
            assert found["DifferingBytes"] == 3 * BLOCK, found
        replicas.in_step(volume)
    finally:
        replicas.destroy(volume)
