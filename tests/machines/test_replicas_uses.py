"""A replicated volume is an ordinary volume: containers, fstab, reboots, xfs, block devices, the bin and backups."""

import shutil
import subprocess
from functools import partial

import pytest

from tests.machines import lvm
from tests.machines.lab import HUB, at_once
from tests.machines.replicas import PATH, VOLUME


def in_volume(replicas, host, volume, script):
    """The output of a script that runs in the volume's directory."""
    running = f"volstore run {volume} /srv/{volume} -- sh -ec 'cd /srv/{volume}; {script}'"
    return replicas.on(host, f"{running} 2>/run/errors || {{ cat /run/errors; exit 1; }}")


def create_from_file(replicas, hosts, size, attachment, more=""):
    volume, names = replicas.new_name("filed"), ",".join(host.name for host in hosts)
    (replicas.lab.work / "volume.hcl").write_text(
        f'id = "{volume}"\nname = "{volume}"\ntype = "csi"\nplugin_id = "replicated"\ncapacity_min = "{size}"\n'
        f'capability {{\n access_mode = "single-node-writer"\n attachment_mode = "{attachment}"\n}}\n'
        f'parameters {{ hosts = "{names}" }}\n{more}\n'
    )
    replicas.hub("volstore volume create volume.hcl")
    return volume


def other_host(replicas, volume, host):
    (name,) = set(replicas.copies(volume)) - {host.name}
    return replicas.hosts[name]


def test_docker_and_podman_create_a_volume_at_its_first_use(replicas):
    holder, other = replicas.settle()
    of_docker, of_podman = replicas.new_name("docker"), replicas.new_name("podman")
    writing = "--rm --network none busybox sh -c 'echo hello >/data/file'"

    def with_docker():
        replicas.on(other, "systemctl start docker; docker import /busybox.tar busybox")
        options = "volume-driver=volstore,volume-opt=class=replicated,volume-opt=size=64MiB"
        replicas.on(other, f"docker run --mount src={of_docker},dst=/data,{options} {writing}")
        replicas.on(other, "systemctl stop docker.socket docker containerd")

    def with_podman():
        holder.import_busybox()
        replicas.on(holder, f"podman volume create --driver volstore -o class=replicated -o size=64MiB {of_podman}")
        replicas.on(holder, f"podman run -v {of_podman}:/data {writing}")

    at_once(with_docker, with_podman)
    for volume, host in ((of_docker, other), (of_podman, holder)):
        assert in_volume(replicas, other_host(replicas, volume, host), volume, "cat file") == "hello\n"
    replicas.destroy(of_docker, of_podman)


def test_an_orderly_reboot_hands_the_service_over_and_mounts_fstab_again(replicas):
    old, new = replicas.settle()
    volume = replicas.new_name("fstab")
    options = "_netdev,nofail,class=replicated,size=64MiB,wait=170s"
    replicas.on(old, f"mkdir /srv/{volume}; echo '{volume} /srv/{volume} volstore {options} 0 0' >>/etc/fstab")
    replicas.on(old, f"systemctl daemon-reload; systemctl start srv-{volume}.mount; echo unsynced >/srv/{volume}/file")
    at_once(partial(old.reboot, timeout=240), partial(replicas.serves, new))
    replicas.until(lambda: replicas.succeeds(old, f"mountpoint /srv/{volume}"), "the volume of fstab is mounted")
    assert replicas.on(old, f"cat /srv/{volume}/file") == "unsynced\n"
    replicas.in_step(volume)
    replicas.on(old, f"systemctl stop srv-{volume}.mount; sed -i /{volume}/d /etc/fstab; sync -f /etc")
    replicas.destroy(volume)
    assert replicas.settle() == (new, old)


def test_a_mount_of_a_damaged_file_system_prints_the_repair(replicas):
    first, second = hosts = replicas.settle()
    volume = replicas.create("damaged", hosts)
    in_volume(replicas, first, volume, "echo kept >kept")
    replicas.released(volume)
    for host in hosts:  # DRBD lets nobody write to an unused volume, so both copies get the damage from below.
        replicas.on(host, lvm.damaging(replicas.data_device(host, volume)))
    log = f"/run/{volume}.log"
    replicas.on(first, f"volstore mount --wait 24h {volume} /srv/{volume} >{log} 2>&1 &")
    replicas.until(lambda: "needs a repair" in replicas.on(first, f"cat {log}"), "the mount names the cure")
    repair = lvm.repair_in(replicas.on(first, f"cat {log}"))
    # e2fsck refuses the device at the moments at which the plugin tries again.
    replicas.until(lambda: first.run(repair).returncode == 1, "e2fsck has corrected the errors")
    replicas.until(lambda: replicas.succeeds(first, f"mountpoint /srv/{volume}"), "the waiting mount succeeds")
    replicas.on(first, f"volstore unmount {volume}")
    assert in_volume(replicas, second, volume, "cat kept") == "kept\n"
    replicas.destroy(volume)


def test_xfs_grows_while_it_is_mounted_and_moves(replicas):
    first, second = hosts = replicas.settle()
    volume = create_from_file(replicas, hosts, "300MiB", "file-system", 'mount_options { fs_type = "xfs" }')
    replicas.on(first, f"volstore mount {volume} /srv/{volume}; echo hello >/srv/{volume}/file")
    before = lvm.mebibytes(first, f"/srv/{volume}")
    replicas.hub(f"volstore volume expand {volume} --size 364MiB")
    replicas.until(lambda: lvm.mebibytes(first, f"/srv/{volume}") > before + 50, "the file system has grown")
    replicas.on(first, f"volstore unmount {volume}")
    assert in_volume(replicas, second, volume, "stat -fc %T .; cat file") == "xfs\nhello\n"
    replicas.destroy(volume)


def test_a_block_volume_is_never_formatted_and_grows_while_it_is_unused(replicas):
    first, second = hosts = replicas.settle()
    volume = create_from_file(replicas, hosts, "16MiB", "block-device")
    device = f"/srv/{volume}"
    replicas.on(first, f"volstore mount {volume} {device}; cmp -n 16M {device} /dev/zero")
    replicas.on(first, f"echo hello | dd of={device} bs=1M seek=2 conv=fsync; volstore unmount {volume}")
    replicas.hub(f"volstore volume expand {volume} --size 32MiB")
    replicas.on(second, f"volstore mount {volume} {device}; cmp -n 2M {device} /dev/zero")
    assert replicas.on(second, f"dd if={device} bs=1 skip=2M count=6 status=none") == "hello\n"
    replicas.until(lambda: int(replicas.on(second, f"blockdev --getsize64 {device}")) == 32 * 2**20, "it has grown")
    replicas.on(second, f"volstore unmount {volume}")
    replicas.destroy(volume)


def test_the_bin_keeps_both_copies_and_emptying_it_frees_both_pools(replicas):
    first, second = hosts = replicas.settle()
    before = {host: replicas.logical_volumes(host) for host in hosts}
    volume = replicas.create("binned", hosts)
    assert all(replicas.logical_volumes(host) - before[host] for host in hosts)
    in_volume(replicas, first, volume, "echo hello >file")
    replicas.released(volume)
    replicas.hub(f"volstore volume delete {volume}; volstore volume restore {volume}")
    assert in_volume(replicas, second, volume, "cat file") == "hello\n"
    replicas.destroy(volume)
    replicas.until(lambda: all(replicas.logical_volumes(host) <= before[host] for host in hosts), "the pools are freed")
    assert [replicas.drbd(host, volume).connection for host in hosts] == ["Unconfigured"] * 2

    replicas.hub(f"volstore volume create {volume} --class replicated --size 64MiB --hosts {first.name},{second.name}")
    assert in_volume(replicas, first, volume, "ls") == ""
    replicas.destroy(volume)


def settle_with_backups(replicas):
    for program in ("restic", "rclone"):
        if shutil.which(program) is None:
            pytest.skip(f"there is no {program}")
    roles = replicas.settle()
    for host in replicas.hosts.values():
        replicas.on(host, "install /opt/restic/restic /usr/local/bin/; sync -f /usr")
    if not (target := replicas.lab.work / "backups").exists():
        target.mkdir()
        serving = ["rclone", "serve", "restic", f"--addr={HUB}:8000", target]
        replicas.lab.start_in_hub(serving, stderr=subprocess.DEVNULL)
        replicas.until(lambda: replicas.hub(f"ss -Hltn src {HUB}:8000"), "the target listens")
        replicas.hub(f"volstore volume backup setup rest:http://{HUB}:8000/; volstore volume backup schedule --off")
    return roles


def test_a_service_stays_put_in_maintenance_and_when_stopped_and_is_reverted_meanwhile(replicas):
    old, other = settle_with_backups(replicas)

    def nothing_runs():
        replicas.until(lambda: replicas.is_down(old), "the holder is down")
        count = len(replicas.records())
        replicas.stays(lambda: len(replicas.records()) == count and not replicas.has_address(other), "nothing runs")

    replicas.hub(f"volstore service maintain {VOLUME}")
    replicas.serves(old)
    old.power_cut()
    nothing_runs()
    assert replicas.drbd(other).role != "Primary"
    assert "is in maintenance" in replicas.problems()
    old.boot()
    replicas.until(lambda: replicas.has_address(old), "the holder goes on with its maintenance")
    replicas.hub(f"volstore service start {VOLUME}")
    assert replicas.settle() == (old, other)

    replicas.hub(f"volstore service stop {VOLUME}")
    old.power_cut()
    nothing_runs()
    old.boot()
    replicas.in_step()
    # The backup has all records, so only this file shows that the revert has worked.
    replicas.hub(f"volstore volume backup create {VOLUME}")
    replicas.released(VOLUME)
    replicas.on(other, f"volstore mount {VOLUME} /srv/look; touch /srv/look/mistake; volstore unmount /srv/look")
    replicas.released(VOLUME)
    replicas.hub(f"volstore volume revert {VOLUME} --from-backup {VOLUME}")
    replicas.has_new_disk()
    replicas.hub(f"volstore service start {VOLUME}")
    holder, _ = replicas.settle()
    assert "mistake" not in replicas.on(holder, f"ls {PATH}/")
    replicas.hub(f"volstore volume bin empty --yes {VOLUME}")
    replicas.compare_copies()


def test_a_backup_under_the_writer_has_all_earlier_records(replicas):
    holder, _ = settle_with_backups(replicas)
    run, restored = replicas.writes(holder), replicas.new_name("restored")
    acknowledged = max(record.number for record in replicas.records() if record.file == f"{run}.append")
    replicas.hub(f"volstore volume backup create {VOLUME}")
    assert replicas.cluster.api("GET", f"/v1/volumes/backups?volume_id={VOLUME}")[-1]["State"] == "good"
    assert replicas.writes(holder) == run
    replicas.hub(f"volstore volume create {restored} --from-backup {VOLUME} --class replicated")
    replicas.in_step(restored)
    for name in replicas.copies(restored):
        numbers = in_volume(replicas, replicas.hosts[name], restored, f"head -n {acknowledged} {run}.append").split()
        assert list(map(int, numbers)) == list(range(1, acknowledged + 1))
    replicas.destroy(restored)
    replicas.compare_copies()
