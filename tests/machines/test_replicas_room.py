"""Copies take only the room of their data, and what can't fit into a pool is refused.

The host a has a pool file, b a volume group, and c a small volume group on a disk without TRIM.
"""

import re

from tests.machines.disks import Model
from tests.machines.pools import FILE, SpareDisk
from tests.machines.replicas import VOLUME
from tests.machines.test_replicas_uses import create_from_file, settle_with_backups


def taken(replicas, host, volume):
    """The MiB that the host's copy has in its pool."""
    return int(replicas.on(host, f"dmsetup status {replicas.data_device(host, volume)}").split()[3]) / 2048


def fill(replicas, host, volume, mebibytes):
    writing = f"yes | head -c {mebibytes}M >/srv/{volume}/large; sync -f /srv/{volume}"
    replicas.on(host, f"volstore mount {volume} /srv/{volume}; {writing}")


def check_stays_thin(replicas, volume, hosts, most=8):
    """Deletes a file on the first host, and renews that host's copy. Each copy may then take `most` MiB."""
    first, second = hosts
    fill(replicas, first, volume, 36)
    written = replicas.on(first, f"cd /srv/{volume}; head -c 1M /dev/urandom | tee small | md5sum; sync -f .")
    full = {host: taken(replicas, host, volume) for host in hosts}
    assert min(full.values()) > 36
    replicas.on(first, f"rm /srv/{volume}/large")

    def is_thin(host):
        return taken(replicas, host, volume) < min(most, full[host] - 28)

    replicas.until(lambda: all(map(is_thin, hosts)), "both pools have the room back")
    replicas.on(first, f"volstore unmount {volume}")
    replicas.on(second, f"volstore mount {volume} /srv/{volume}")
    replicas.hub(f"volstore volume copy replace {volume} {first.name} {first.name}")
    replicas.in_step(volume)
    assert is_thin(first)
    replicas.on(second, f"volstore unmount {volume}")
    assert written in replicas.on(first, f"volstore run {volume} /srv/{volume} -- sh -c 'md5sum </srv/{volume}/small'")
    replicas.destroy(volume)


def small_host(replicas):
    if "c" not in replicas.hosts:
        guest = replicas.cluster.guest("c", Model(has_trim=False))
        guest.pool = SpareDisk(guest)
        guest.pool.make()
        guest.sh("pvresize --yes --setphysicalvolumesize 256m /dev/mapper/own")
    return replicas.host("c")


def test_deleted_files_give_their_room_back_and_a_new_copy_is_thin(replicas):
    a, _ = hosts = replicas.hosts["a"], replicas.hosts["b"]
    check_stays_thin(replicas, replicas.create("thin", hosts), hosts)
    assert int(replicas.on(a, f"du -m {FILE}").split()[0]) >= 1024, "the pool file has holes"
    replicas.compare_copies()


def test_xfs_stays_thin(replicas):
    """Its log takes up to 64 MiB."""
    hosts = replicas.hosts["a"], replicas.hosts["b"]
    volume = create_from_file(replicas, hosts, "300MiB", "file-system", 'mount_options { fs_type = "xfs" }')
    replicas.in_step(volume)
    check_stays_thin(replicas, volume, hosts, most=64 + 8)


def test_a_create_that_promises_too_much_is_warned(replicas):
    volumes, options = [replicas.new_name("large") for _ in range(2)], "--class replicated --size 500MiB --hosts a,b"
    said = [replicas.hub(f"volstore volume create {volume} {options}") for volume in volumes]
    replicas.destroy(*volumes)
    assert ["Warning: the replicated volumes may together take" in text for text in said] == [False, True]


def test_a_disk_without_trim_stays_thin(replicas):
    c, _ = hosts = small_host(replicas), replicas.hosts["b"]
    assert int(replicas.on(c, "lsblk -bdno DISC-MAX /dev/mapper/own")) == 0
    check_stays_thin(replicas, replicas.create("plain", hosts), hosts)


def test_what_cannot_fit_is_refused_while_the_writer_goes_on_in_that_pool(replicas):
    """This comes last, because the writer's second copy stays on c."""
    a, b, c = replicas.hosts["a"], replicas.hosts["b"], small_host(replicas)
    holder, other = settle_with_backups(replicas)
    run = replicas.writes(holder)
    replicas.hub(f"volstore volume copy replace {VOLUME} {other.name} c")
    wide, ballast = replicas.create("wide", (a, b)), replicas.new_name("ballast")
    fill(replicas, a, wide, 40)
    replicas.hub(f"volstore volume backup create {wide}")
    replicas.in_step()

    # A pool of about 220 MiB that is 85% full has room for 22 MiB, because a twentieth must stay free.
    replicas.hub(f"volstore volume create {ballast} --class replicated --size 200MiB --hosts a,c")
    replicas.in_step(ballast)
    replicas.on(c, f"volstore mount {ballast} /srv/{ballast}")
    chunks = replicas.on(c, "dmsetup status vg0-volstore--pool-tpool").split()[5]
    used, size = (int(number) // 16 for number in chunks.split("/"))
    replicas.on(c, f"dd if=/dev/zero of=/srv/{ballast}/zeros bs=1M count={size * 85 // 100 - used} oflag=direct")
    replicas.on(c, f"volstore unmount {ballast}")
    replicas.released(ballast)

    def is_tight():
        return "storage-nearly-full" in str(replicas.cluster.api("GET", "/v1/operator/health"))

    replicas.until(is_tight, "the servers know how full the pool is")
    before, moving = replicas.logical_volumes(c), f"copy replace {wide} b c"
    for words in (
        moving,
        f"create restored --from-backup {wide} --hosts a,c",
        f"revert {ballast} --from-backup {wide}",
    ):
        refused = replicas.cluster.run(f"volstore volume {words}")
        assert refused.returncode == 1, refused.stdout
        assert re.search(r"room for \d+ MiB in its pool, and [45]\d MiB are needed", refused.stdout)
    assert replicas.logical_volumes(c) <= before
    assert sorted(replicas.copies(wide)) == ["a", "b"]

    # A tight pool is trimmed even while the other copy is away, and that copy gets its room back later.
    replicas.on(c, f"volstore mount {ballast} /srv/{ballast}")
    replicas.link_of(c, ballast, up=False)
    replicas.until(lambda: replicas.drbd(c, ballast).peer_disk == "Outdated", "c goes on alone")
    replicas.on(c, f"rm /srv/{ballast}/zeros")
    replicas.until(lambda: not is_tight(), "the servers know that the pool has room")
    assert taken(replicas, a, ballast) > 100
    replicas.link_of(c, ballast, up=True)
    replicas.in_step(ballast)
    replicas.until(lambda: taken(replicas, a, ballast) < 32, "the copy that missed the trim has its room back")
    replicas.hub(f"volstore volume {moving}")
    for volume in (wide, VOLUME):
        replicas.in_step(volume)
    assert 40 <= taken(replicas, c, wide) < 50
    replicas.serves(holder)
    assert replicas.writes(holder) == run
