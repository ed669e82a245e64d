"""The lab's disks behave like real disks. Without that, the other scenarios would miss a sync that volstore lacks."""

from tests.machines.disks import Model

MIB = 2**20


def device(disk):
    return f"/dev/disk/by-id/virtio-{disk.name}"


def read(disk, offset):
    """The text in the sector at this byte, or None if the sector can't be read."""
    reading = f"dd if={device(disk)} bs={disk.machine.model.sector_size} skip={offset}B count=1 iflag=direct"
    done = disk.machine.run(f"{reading} status=none")
    return None if "Input/output error" in done.stdout else done.stdout.rstrip("\0")


def write(disk, offset, text, flags="direct"):
    disk.machine.sh(f"printf {text} | dd of={device(disk)} bs=512 seek={offset}B conv=sync oflag={flags}")


def test_a_power_cut_loses_unflushed_writes_and_mends_no_bad_sector(cluster):
    guest = cluster.guest("a")
    disks = (guest.root_disk, guest.own_disk)
    guest.sh("fsfreeze -f /")  # The journal would flush the root disk. ext4 doesn't use the first two sectors.
    for disk in disks:
        disk.set_bad_sectors(disk.size - 8 * MIB)
        write(disk, 0, "flushed", "direct,dsync")
        write(disk, 512, "cached")
        assert read(disk, 512) == "cached"
    guest.boot()
    for disk in disks:
        assert [read(disk, offset) for offset in (0, 512, disk.size - 8 * MIB)] == ["flushed", "", None]


def test_sectors_go_bad_under_a_running_guest(cluster):
    disk = cluster.guest("a").own_disk
    write(disk, MIB, "data")
    disk.set_bad_sectors(MIB, MIB + 1024)
    assert [read(disk, MIB + offset) for offset in (-512, 0, 512, 1024)] == ["", None, "", None]
    disk.set_bad_sectors()
    assert read(disk, MIB) == "data"


def test_a_guest_goes_back_to_a_snapshot_with_its_memory(cluster):
    guest, snapshot = cluster.guest("a"), cluster.lab.work / "snapshot"
    guest.sh("echo before >/run/note")
    write(guest.own_disk, 0, "before")
    guest.save(snapshot)
    guest.wake()
    guest.sh("echo after >/run/note")
    write(guest.own_disk, 0, "after", "direct,dsync")
    guest.load(snapshot)
    guest.wake()
    assert (guest.sh("cat /run/note"), read(guest.own_disk, 0)) == ("before\n", "before")


def test_disks_can_have_large_sectors_and_lack_trim(cluster):
    for name, model in (("a", Model()), ("b", Model(sector_size=4096, has_trim=False))):
        guest = cluster.guest(name, model)
        for disk in (guest.root_disk, guest.own_disk):
            assert guest.sh(f"blockdev --getss {device(disk)}") == f"{model.sector_size}\n"
        for trimming in ("fstrim /", f"blkdiscard {device(guest.own_disk)}"):
            assert (guest.run(trimming).returncode == 0) == model.has_trim
