"""The storage below a copy goes back in time, rots or has a bad sector, and the link passes only small packets."""

import mmap
import re
import shutil

import pytest

from tests.machines import clones
from tests.machines.replicas import PATH, VOLUME

MARKED = "a record that is easy to find on the disk"
_ONLY_SMALL_PACKETS = """nft add table ip6 narrow
nft add chain ip6 narrow input '{{ type filter hook input priority 0; }}'
for end in sport dport; do nft add rule ip6 narrow input tcp $end {port} meta length gt 1200 drop; done"""


@pytest.fixture
def image(replicas):
    folder = replicas.lab.work / "image"
    yield folder
    shutil.rmtree(folder, ignore_errors=True)


def below(replicas, host, kind):
    names = replicas.on(host, f"cat /sys/block/drbd{replicas.minor(host)}/slaves/*/dm/name").split()
    return next(f"/dev/mapper/{name}" for name in names if f"-volstore_{kind}_" in name)


def take_image(replicas, host, folder):
    """Returns when the image is old enough for its mark to tell."""
    last_block = f"device={below(replicas, host, 'meta')}; skip=$(($(blockdev --getsz $device) / 8 - 1))"
    reading = f"{last_block}; dd if=$device bs=4k skip=$skip iflag=direct status=none | tr -d '\\0'"
    host.save(folder)
    host.wake()
    replicas.settle()
    marks = set()
    replicas.until(lambda: marks.add(replicas.on(host, reading)) or len(marks) > 3, "the mark has risen three times")


def times_gone_back(replicas, host):
    """Counts since the host's boot, which may include earlier scenarios."""
    return replicas.on(host, "journalctl -b -o cat -u volstore-node").count("copy_went_back")


def go_back(replicas, host, image):
    """Returns when the host has noticed. For the first seconds, both kernels may still call the copies connected."""
    before = times_gone_back(replicas, host)
    host.load(image)
    host.wake()
    replicas.until(lambda: times_gone_back(replicas, host) > before, f"{host.name} has noticed")


def cures(replicas, words):
    """Waits for the problem with these words, and returns its commands from there on."""
    line = replicas.until(lambda: re.search(f"{words}.*", replicas.problems()), f"health says: {words}")[0]
    return re.findall("`(.*?)`", line)


def compared(replicas):
    def result():
        found = replicas.cluster.api("GET", f"/v1/volume/csi/{VOLUME}/copies")["Comparison"]
        return not found["Pending"] and found

    asking = f"volstore volume copy compare {VOLUME}"
    replicas.until(lambda: replicas.cluster.run(asking).returncode == 0, "both hosts have checked their copies")
    return replicas.until(result, "the comparison has ended")


def write_marked_file(replicas, holder):
    """Returns the text in the middle of a file that the service never reads."""
    text = replicas.new_name(MARKED)
    noise = "head -c 512K /dev/urandom"
    replicas.on(holder, f"({noise}; echo {text}; {noise}) > {PATH}/marked; sync -f {PATH}")
    return text


def spoil_sector(replicas, host, text):
    """The host must have its copies on its own disk."""
    with host.own_disk.file.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as disk:
        offset = replicas.until(lambda: max(0, disk.find(text.encode())), "the disk has the file")
    host.own_disk.set_bad_sectors(offset)


def test_a_holder_that_goes_back_with_its_memory_writes_nothing_to_the_other_copy(replicas, image):
    """Nothing stands by, so the other copy would accept the holder's old state without a question."""
    holder, standby = replicas.settle()
    take_image(replicas, holder, image)
    replicas.stop_writer(standby)
    go_back(replicas, holder, image)
    replicas.start_writer(standby)
    replicas.compare_copies()


def test_a_standby_that_goes_back_with_its_memory_is_copied_whole(replicas, image):
    _, standby = replicas.settle()
    take_image(replicas, standby, image)
    go_back(replicas, standby, image)
    replicas.compare_copies()


def test_a_holder_that_goes_back_to_the_memory_of_an_earlier_boot_gives_up_and_is_cured_by_a_reboot(replicas, image):
    reverted, other = replicas.settle()
    reverted.save(image)
    reverted.wake()
    reverted.reboot()
    replicas.in_step()
    reverted.load(image)
    reverted.wake()
    reboot = cures(replicas, "reverted to a snapshot")[0]
    replicas.gives_up(reverted)
    replicas.serves(other)
    boots = reverted.boots
    reverted.run(f"{reboot} --no-block &")
    reverted.wait_for_boot(boots)
    replicas.compare_copies()
    assert (times_gone_back(replicas, reverted) > 0, clones.problem(replicas.cluster)) == (True, "")


def test_after_a_power_cut_a_holder_from_an_image_does_not_overwrite_the_standby(replicas, image):
    holder, standby = replicas.settle()
    take_image(replicas, holder, image)
    for host in (holder, standby):
        host.pause(True)
    standby.power_cut()
    holder.load_disks(image)
    replicas.heal()
    replicas.compare_copies()
    assert (times_gone_back(replicas, holder) > 0, times_gone_back(replicas, standby)) == (True, 0)


def test_the_only_current_copy_goes_back_with_its_pool_and_a_person_chooses(replicas, image):
    holder, standby = replicas.with_holder("b")
    take_image(replicas, holder, image)
    before = set(replicas.records())
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    holder.power_cut()
    replicas.hub(f"cp --sparse=always {image / holder.own_disk.name} {holder.own_disk.file}")
    replicas.accepted_losses |= set(replicas.records()) - before
    replicas.heal()
    use = next(command for command in cures(replicas, "went back in time") if command.endswith(f" {standby.name}"))
    assert [replicas.drbd(host).role == "Primary" for host in (holder, standby)] == [False, False]
    replicas.hub(use.replace(" -- ", " --accept-loss -- "))
    replicas.compare_copies()


def test_a_comparison_finds_a_rotten_block_and_a_person_chooses_the_copy_that_is_renewed(replicas):
    holder, standby = replicas.settle()
    run = replicas.writes(holder)
    assert compared(replicas)["Result"] == "equal"
    rot = f"dd if=/dev/urandom of={below(replicas, standby, 'copy')} bs=4k seek=16000 count=2 oflag=direct"
    replicas.on(standby, rot)
    assert compared(replicas)["DifferingBytes"] == 8192
    saved = "cat /var/lib/volstore/node/replicas/differences_*/{65536000,65540096} | md5sum"
    for host in (holder, standby):
        own = replicas.on(host, f"dd if={below(replicas, host, 'copy')} bs=4k skip=16000 count=2 iflag=direct | md5sum")
        replicas.until(lambda host=host, own=own: host.run(saved).stdout in own, f"{host.name} has saved its version")
    replicas.hub(cures(replicas, f"To keep the data of {holder.name}")[0])
    replicas.compare_copies()
    assert ("differ" in replicas.problems(), replicas.writes(holder)) == (False, run)


def test_a_comparison_finds_an_unreadable_standby(replicas):
    holder, standby = replicas.with_holder("a")
    run = replicas.writes(holder)
    spoil_sector(replicas, standby, write_marked_file(replicas, holder))
    try:
        replicas.hub(f"volstore volume copy compare {VOLUME}")
        replicas.hub(cures(replicas, "the disk of b can't read its copy")[0])
        replicas.settle()
        assert (compared(replicas)["Result"], replicas.writes(holder)) == ("equal", run)
    finally:
        standby.own_disk.set_bad_sectors()


def test_the_only_whole_copy_serves_with_a_bad_sector_until_a_person_gives_that_sector_up(replicas):
    holder, _ = replicas.with_holder("b")
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    spoil_sector(replicas, holder, write_marked_file(replicas, holder))
    try:
        replicas.link_between(up=True)
        _, discard = cures(replicas, "No other copy is whole")
        run = replicas.writes(holder)
        replicas.stays(lambda: replicas.writes(holder) == run, "the service goes on")
        offset, device = re.search(r"--offset=(\d+) .* (\S+)$", discard).groups()
        size = int(replicas.on(holder, f"stat -fc %S {PATH}"))
        inode = replicas.on(holder, f"debugfs -DR 'icheck {int(offset) // size}' {device}").split()[-1]
        assert replicas.on(holder, f"find {PATH} -inum {inode}").strip() == f"{PATH}/marked"
        replicas.on(holder, discard)
        replicas.compare_copies()
        assert replicas.writes(holder) == run
    finally:
        holder.own_disk.set_bad_sectors()


def test_a_link_that_passes_only_small_packets_is_left_alone_between_the_tries(replicas):
    """The tunnel would fit a narrow network by itself, so the large packets of this volume are dropped inside it."""
    holder, standby = replicas.settle()
    run = replicas.writes(holder)
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    replicas.on(standby, _ONLY_SMALL_PACKETS.format(port=replicas.minor(standby)))
    try:
        write_marked_file(replicas, holder)
        replicas.link_between(up=True)
        (restart,) = cures(replicas, "has failed to catch up several times, because .*the link between")
        replicas.until(lambda: replicas.drbd(holder).connection == "StandAlone", "the holder stays disconnected")
        assert replicas.writes(holder) == run
    finally:
        replicas.on(standby, "nft delete table ip6 narrow")
    replicas.on(holder, restart)
    replicas.compare_copies()


def test_a_resync_that_stands_still_is_named_and_begun_anew(replicas):
    holder, standby = replicas.settle()
    run = replicas.writes(holder)
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    replicas.on(standby, f"drbdsetup pause-sync {replicas.minor(standby)}")
    try:
        replicas.link_between(up=True)
        cures(replicas, "the transfer stopped advancing")
    finally:
        replicas.on(standby, f"drbdsetup resume-sync {replicas.minor(standby)}")
    replicas.compare_copies()
    assert replicas.writes(holder) == run


def test_a_holder_whose_disk_fails_freezes_without_its_node_agent(replicas):
    holder, other = replicas.settle()
    heard = replicas.on(other, "dmesg").count("pdsk( UpToDate -> Failed )")
    replicas.on(holder, "systemctl kill --kill-whom=main -s STOP volstore-node")
    try:
        holder.pool.fail()
        replicas.freezes(holder)
        assert replicas.on(other, "dmesg").count("pdsk( UpToDate -> Failed )") == heard + 1
        replicas.writes(other)
    finally:
        replicas.on(holder, "systemctl kill --kill-whom=main -s CONT volstore-node")
    replicas.gives_up(holder)
    holder.pool.restore()
    replicas.compare_copies()
