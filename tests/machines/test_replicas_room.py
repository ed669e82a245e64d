"""Copies take only the room of their data. The host a has a pool file, which is like a disk without TRIM."""

from tests.machines.pools import FILE


def taken(replicas, host, volume):
    """The MiB that the host's copy has in its pool."""
    return int(replicas.on(host, f"dmsetup status {replicas.data_device(host, volume)}").split()[3]) / 2048


def test_deleted_files_give_their_room_back_and_a_new_copy_is_thin(replicas):
    a, b = hosts = replicas.hosts["a"], replicas.hosts["b"]
    volume = replicas.create("thin", hosts)
    replicas.on(a, f"volstore mount {volume} /srv/{volume}; cd /srv/{volume}; yes | head -c 36M >large")
    written = replicas.on(a, f"cd /srv/{volume}; head -c 1M /dev/urandom | tee small | md5sum; sync -f .")
    assert all(taken(replicas, host, volume) > 36 for host in hosts)
    replicas.on(a, f"rm /srv/{volume}/large")
    replicas.until(lambda: all(taken(replicas, host, volume) < 8 for host in hosts), "both pools have the room back")
    assert int(replicas.on(a, f"du -m {FILE}").split()[0]) >= 1024, "the pool file has holes"
    replicas.on(a, f"volstore unmount {volume}")
    replicas.on(b, f"volstore mount {volume} /srv/{volume}")
    replicas.hub(f"volstore volume copy replace {volume} a a")
    replicas.in_step(volume)
    assert taken(replicas, a, volume) < 8
    replicas.on(b, f"volstore unmount {volume}")
    assert written in replicas.on(a, f"volstore run {volume} /srv/{volume} -- sh -c 'md5sum </srv/{volume}/small'")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_a_create_that_promises_too_much_is_warned(replicas):
    volumes = [replicas.new_name("large") for _ in range(2)]
    said = [replicas.hub(f"volstore volume create {volume} --class replicated --size 500MiB") for volume in volumes]
    replicas.destroy(*volumes)
    assert ["Warning: the replicated volumes may together take" in text for text in said] == [False, True]
