"""A thin pool fails, or its metadata is damaged while its host is down, and a person types what health prints."""

import re

from tests.machines import thin_damage
from tests.machines.pools import FILE, PoolFile
from tests.machines.replicas import LVM, VOLUME

PLUGIN = "volstore-replicated"
COMMITS = """import itertools, os, sys
file = os.open(sys.argv[1], os.O_WRONLY)
for number in itertools.count(1):
    os.pwrite(file, b"%12d" % number, 0)
    os.fdatasync(file)
    print(number, flush=True)
"""


def damage(replicas, host, part):
    """The host shuts down in order, so its node agent notes that its copies are whole."""
    replicas.on(host, f"systemctl disable --no-reload {PLUGIN}")
    host.reboot()
    if isinstance(host.pool, PoolFile):
        replicas.on(host, f"losetup --find --direct-io=on {FILE}; udevadm settle")
    replicas.on(host, f"{thin_damage.command(host.pool.group, part)}; systemctl enable --now {PLUGIN}")


def printed(replicas, words):
    """Waits until health prints commands with these words, and returns them. No command may be cut off."""

    def commands():
        lines = replicas.problems().splitlines()
        assert not [line for line in lines if line.count("`") % 2]
        return sorted({command for line in lines for command in re.findall("`(.*?)`", line) if words in command})

    return replicas.until(commands, f"health prints {words}")


def give_up_pool(replicas, host, refusal):
    replicas.on(host, re.search("`(lvremove .*?)`", refusal)[1])
    replicas.on(host, printed(replicas, f"setup node --replicated {host.pool.option}")[0])
    volumes = [volume["ID"] for volume in replicas.cluster.api("GET", "/v1/volumes?type=csi")]
    faults = lambda: {replicas.copies(volume)[host.name]["Fault"] for volume in volumes}  # noqa: E731
    replicas.until(lambda: faults() == {"disk-lost"}, "the copies are missing from the new pool")
    for command in printed(replicas, "copy replace"):
        replicas.hub(command)


def test_a_plain_mount_stops_with_its_disk_and_keeps_every_commit_through_a_power_cut_of_the_other_host(replicas):
    holder, other = hosts = replicas.settle()
    volume = replicas.create("plain", hosts)
    file, log = f"/srv/{volume}/count", f"/run/{volume}.log"
    holder.write("/run/commits.py", COMMITS)
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}; echo 0 >{file}; sync -f {file}")
    replicas.on(holder, f"python3 -IS /run/commits.py {file} >{log} 2>/dev/null &")
    replicas.until(lambda: len(replicas.on(holder, f"cat {log}").split()) > 5, "the writer commits")
    holder.pool.fail()
    replicas.until(lambda: not replicas.succeeds(holder, "pgrep -f '^python3 -IS /run/commits'"), "it is killed")
    replicas.until(lambda: f"is stopped on {holder.name}" in replicas.problems(), "health says that the volume stopped")
    other.power_cut()
    acknowledged = int(replicas.on(holder, f"tail -n 1 {log}"))
    replicas.heal()
    replicas.in_step(volume)
    replicas.until(lambda: replicas.succeeds(holder, f"test -e {file}"), "the mount is back")
    assert int(replicas.on(holder, f"cat {file}")) >= acknowledged
    replicas.compare_bytes(holder, other, volume)
    replicas.on(holder, f"volstore unmount {volume}")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_a_copy_that_has_lost_a_leaf_is_filled_anew_beside_the_metadata_of_an_earlier_repair(replicas):
    """Debian 13's repair fails unless it finds an older tree without that leaf. The pool is then given up."""
    a, b = hosts = replicas.with_holder("a")
    volume = replicas.create("leaf", hosts)
    file = f"/srv/{volume}/large"
    replicas.on(a, f"volstore mount {volume} /srv/{volume}")
    written = replicas.on(a, f"head -c 32M /dev/urandom | tee {file} | md5sum; sync -f {file}")
    replicas.on(a, f"volstore unmount {volume}")
    empty = '<superblock uuid="" time="0" transaction="0" data_block_size="128" nr_data_blocks="8"></superblock>'
    b.write("/run/empty.xml", empty)
    replicas.on(b, f"lvcreate {LVM} -y -L 4M -n earlier vg0; thin_restore -i /run/empty.xml -o /dev/vg0/earlier")
    replicas.on(b, f"lvrename {LVM} vg0 earlier volstore-pool_meta0")
    damage(replicas, b, "a leaf")
    (repair,) = printed(replicas, "repair-pool")
    replicas.link_between(up=False)  # The record of the loss must outlast a reboot.
    assert "blocks may be lost" in replicas.on(b, repair)
    assert {"volstore-pool_meta0", "volstore-pool_meta1"} <= replicas.logical_volumes(b)
    b.reboot()
    assert replicas.copies(volume)["b"]["State"] != "current"
    replicas.link_between(up=True)
    replicas.in_step(volume)
    assert written in replicas.on(b, f"volstore mount {volume} /srv/{volume}; md5sum <{file}")
    replicas.compare_bytes(b, a, volume)
    replicas.on(b, f"volstore unmount {volume}")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_an_interrupted_repair_keeps_a_pool_file_stopped_across_a_reboot(replicas):
    _, a = replicas.with_holder("b")
    damage(replicas, a, "the list of volumes")
    (repair,) = printed(replicas, "repair-pool")
    killing = '#!/bin/sh\ncase "$*" in *_meta0) rm "$0"; kill -9 $PPID;; *) exec /usr/sbin/thin_dump "$@";; esac\n'
    a.write("/usr/local/sbin/thin_dump", killing, "755")
    assert a.run(repair).returncode != 0
    assert "volstore-pool_meta0" in replicas.logical_volumes(a)
    a.reboot()
    replicas.until(lambda: replicas.on(a, f"losetup -j {FILE}"), "the plugin has found its file")
    replicas.stays(lambda: "volstore--pool_tdata" not in replicas.on(a, "ls /dev/mapper"), "the pool is stopped")
    replicas.until(lambda: "hasn't ended" in replicas.problems(), "health says that the repair hasn't ended")
    assert "blocks may be lost" in replicas.on(a, printed(replicas, "repair-pool")[0])
    replicas.compare_copies()
    assert replicas.whole_resyncs(a)


def test_a_pool_without_its_superblock_is_repaired_and_its_copy_is_refilled(replicas):
    _, b = replicas.with_holder("a")
    damage(replicas, b, "the superblock")
    assert "blocks may be lost" in replicas.on(b, printed(replicas, "repair-pool")[0])
    replicas.compare_copies()


def test_a_pool_beyond_repair_is_given_up(replicas):
    _, b = replicas.with_holder("a")
    damage(replicas, b, "everything")
    ended = b.run(printed(replicas, "repair-pool")[0])
    assert (ended.returncode, "is unchanged" in ended.stdout) == (1, True), ended.stdout
    give_up_pool(replicas, b, ended.stdout)
    replicas.compare_copies()


def test_the_only_current_copy_serves_after_a_loss_only_if_a_person_chooses_it(replicas):
    """This comes last, because it may lose data."""
    b, a = replicas.with_holder("b")
    before = set(replicas.records())
    replicas.link_between(up=False)
    replicas.goes_on_alone(b)
    damage(replicas, b, "the list of volumes")
    replicas.on(b, printed(replicas, "repair-pool")[0])
    b.reboot()
    replicas.link_between(up=True)
    replicas.until(lambda: replicas.copies()["b"]["Cause"] in ("old", "disk-lost"), "b has looked at its copy")
    replicas.stays(lambda: "Primary" not in (replicas.drbd(a).role, replicas.drbd(b).role), "no copy serves")
    use = printed(replicas, f"copy use -- {VOLUME}")[-1]
    if use.endswith(" b"):  # The repair may have gone back to any older mappings, and the refusal must say so.
        assert "zeros" in replicas.cluster.run(use).stdout
        before = set()
    replicas.accepted_losses |= set(replicas.records()) - before
    replicas.hub(use.replace(" -- ", " --accept-loss -- "))
    replicas.compare_copies()
