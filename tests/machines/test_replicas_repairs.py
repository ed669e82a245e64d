"""Replicated volumes when programs die, storage fills, the servers forget, or a person must act."""

import re
from functools import partial

from tests.machines.lab import HUB, at_once
from tests.machines.replicas import LVM, VOLUME

WRITE = "dd if=/dev/urandom bs=4k count=1 oflag=direct,dsync conv=notrunc status=none of="
APPENDS = """import os, sys
source, file = open(sys.argv[1], "rb"), os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT)
while os.write(file, source.read(2**16)):
    os.fdatasync(file)
    print(os.lseek(file, 0, os.SEEK_CUR), flush=True)
"""
AGENT = "$(systemctl show -P MainPID volstore-node)"


def has_fault(replicas, host, fault, volume=VOLUME):
    replicas.until(lambda: replicas.copies(volume)[host.name]["Fault"] == fault, f"{host.name} reports {fault}")


def kill_agent_and_plugin(replicas, host):
    replicas.on(host, f"kill -9 {AGENT} $(systemctl show -P MainPID 'volstore-replicated*.service' | grep -vx 0)")


def mounted_with_a_standby(replicas, holder, other):
    """A new volume, with a file, under a plain `volstore mount`. The other host waits for it."""
    volume = replicas.create("plain", (holder, other))
    waiting = f"volstore run {volume} /srv/{volume} -- sh -c 'touch /run/{volume}; exec sleep 3000'"
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}; {WRITE}/srv/{volume}/file; sync /srv/{volume}")
    replicas.on(other, f"systemd-run -q --collect -u {volume} -p Delegate=yes -p KillMode=mixed {waiting}")
    replicas.until(lambda: replicas.cluster.api("GET", f"/v1/standbys?volume_id={volume}"), "the standby waits")
    return volume


def cut_off_with_a_waiting_write(replicas, old, new, volume, file):
    """The write's exit code will be in /run/VOLUME.code. The shell that notes it is no user of the volume."""
    old.link(up=False)
    replicas.on(old, f"(set +e; {WRITE}{file}; echo $? >/run/{volume}.code) >/dev/null 2>&1 &")
    replicas.until(lambda: replicas.succeeds(new, f"test -e /run/{volume}"), "the standby has taken over")
    replicas.serves(new)
    replicas.freezes(old, volume)


def test_a_frozen_holder_outlasts_the_death_of_its_agent_and_plugin_and_kills_the_user_of_a_plain_mount(replicas):
    old, new = replicas.settle()
    volume = mounted_with_a_standby(replicas, old, new)
    cut_off_with_a_waiting_write(replicas, old, new, volume, f"/srv/{volume}/file")
    kill_agent_and_plugin(replicas, old)
    replicas.until(lambda: replicas.succeeds(old, "volstore mounts"), "the new node agent answers")
    assert replicas.drbd(old, volume).frozen
    old.link(up=True)
    replicas.in_step(volume)
    assert replicas.on(old, f"cat /run/{volume}.code") == "137\n", "the writer wasn't killed before the thaw"
    assert not replicas.succeeds(old, f"grep -w /dev/drbd{replicas.minor(old, volume)} /proc/mounts")
    replicas.on(new, f"systemctl stop {volume}")
    replicas.destroy(volume)
    assert replicas.settle() == (new, old)


def test_a_new_agent_thaws_the_holder_whose_agent_died_before_it_could_ask(replicas):
    holder, _ = replicas.settle()
    replicas.cluster.kill_server()
    replicas.link_between(up=False)
    replicas.freezes(holder)
    kill_agent_and_plugin(replicas, holder)
    replicas.until(lambda: replicas.succeeds(holder, "volstore mounts"), "the new node agent answers")
    assert replicas.drbd(holder).frozen
    replicas.cluster.start_server()
    replicas.serves(holder)
    replicas.link_between(up=True)
    replicas.settle()


def test_a_loop_device_keeps_its_volume_frozen_until_a_reset_and_other_volumes_work(replicas):
    old, new = replicas.settle()
    volume = mounted_with_a_standby(replicas, old, new)
    loop = replicas.on(old, f"losetup -f --show /srv/{volume}/file; udevadm settle").strip()
    cut_off_with_a_waiting_write(replicas, old, new, volume, loop)
    old.link(up=True)
    has_fault(replicas, old, "needs-reset", volume)
    assert volume in replicas.problems()
    assert replicas.settle() == (new, old)
    another = replicas.create("another", (old, new))
    replicas.on(old, f"volstore run {another} /srv/{another} -- {WRITE}/srv/{another}/file")
    assert replicas.drbd(old, volume).frozen
    assert not replicas.succeeds(old, f"grep -x 0 /run/{volume}.code")
    old.boot()
    replicas.in_step(volume)
    replicas.on(new, f"systemctl stop {volume}")
    replicas.destroy(volume, another)
    replicas.settle()


def test_a_full_pool_loses_its_copy_until_it_has_room_again(replicas):
    holder, other = hosts = replicas.settle()
    volume = replicas.create("full", hosts)
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}")
    group = other.pool.group
    listing = f"lvs {LVM} --noheadings --nosuffix --units m -S segtype=thin-pool -o lv_name,lv_size,data_percent"
    pool, size, percent = replicas.on(other, f"{listing} {group} 2>/dev/null").split()
    nearly_all = int(float(size) * (1 - float(percent) / 100)) // 4 - 1
    replicas.on(other, f"lvcreate {LVM} -V 1G -n ballast {group}/{pool}")
    replicas.on(other, f"dd if=/dev/zero of=/dev/{group}/ballast bs=4M count={nearly_all} oflag=direct")
    file = f"/srv/{volume}/large"
    written = replicas.on(holder, f"head -c 24M /dev/urandom | tee {file} | md5sum; sync -f {file}")
    has_fault(replicas, other, "disk-failed", volume)
    assert "full" in replicas.problems()
    replicas.serves(holder)
    replicas.on(other, f"lvremove {LVM} -y {group}/ballast")
    replicas.in_step(volume)
    replicas.on(holder, f"volstore unmount {volume}")
    assert written in replicas.on(other, f"volstore run {volume} /srv/{volume} -- sh -c 'md5sum <{file}'")
    replicas.destroy(volume)
    replicas.compare_copies()


def test_a_host_boots_with_a_blank_disk_and_its_copy_is_replaced(replicas):
    holder, other = replicas.settle()
    run = replicas.writes(holder)
    other.pool.swap_for_blank()
    other.boot()
    has_fault(replicas, other, "disk-failed")
    other.pool.make()
    replicas.on(other, f"volstore setup node --replicated {other.pool.option}; sync")
    has_fault(replicas, other, "disk-lost")
    assert f"copy replace -- {VOLUME}" in replicas.problems()
    replicas.hub(f"volstore volume copy replace {VOLUME} {other.name} {other.name}")
    assert replicas.settle() == (holder, other)
    assert replicas.writes(holder) == run
    replicas.compare_copies()


def test_a_third_host_with_a_pool_file_replaces_a_copy_and_takes_over(replicas):
    holder, gone = replicas.settle()
    third = replicas.host("c")

    def replace(old, new):
        replicas.until(lambda: replicas.is_down(old), f"{old.name} is down")
        replicas.serves(holder)
        replicas.hub(f"volstore volume copy replace {VOLUME} {old.name} {new.name}")
        replicas.start_writer(new)
        assert replicas.settle() == (holder, new)

    empty, with_copy = replicas.logical_volumes(third), replicas.logical_volumes(gone)
    replicas.stop_writer(gone)
    gone.link(up=False)
    replace(gone, third)
    gone.link(up=True)
    replicas.until(lambda: replicas.logical_volumes(gone) < with_copy, "the replaced copy is erased")
    holder.pause(True)
    replicas.serves(third)
    holder.pause(False)
    replicas.compare_copies()

    replicas.on(third, f"systemctl disable --no-reload {VOLUME}; sync -f /etc")
    third.power_cut()
    third.link(up=False)
    at_once(third.boot, lambda: replace(third, gone))
    third.link(up=True)
    replicas.until(lambda: replicas.logical_volumes(third) == empty, "the pool file is back, and its copy is erased")


def test_only_copy_use_chooses_an_older_copy_and_it_loses_only_what_that_copy_missed(replicas):
    gone, stale = replicas.settle()
    on_both = set(replicas.records())
    replicas.link_between(up=False)
    replicas.goes_on_alone(gone)
    gone.power_cut()
    replicas.link_between(up=True)
    replicas.until(lambda: replicas.is_down(gone), "the holder is down")
    using = f"volstore volume copy use {VOLUME} {stale.name}"
    assert replicas.cluster.run(f"volstore volume copy replace {VOLUME} {gone.name} {gone.name}").returncode == 1
    assert "node fence" in replicas.cluster.run(f"{using} --accept-loss").stdout
    replicas.hub(f"volstore node fence --yes {gone.name}")
    assert "--accept-loss" in replicas.cluster.run(using).stdout
    assert replicas.drbd(stale).role == "Secondary"
    at_risk = set(replicas.records()) - on_both
    replicas.hub(f"{using} --accept-loss")
    replicas.writes(stale)
    lost = replicas.lost(stale)
    replicas.accepted_losses |= lost
    assert lost, "the check for lost records is blind"
    assert lost <= at_risk
    gone.boot()
    ending = f"volstore node fence --off {gone.name}"
    replicas.until(lambda: replicas.cluster.run(ending).returncode == 0, "the fence ends after the boot")
    replicas.compare_copies()


def test_a_split_brain_waits_for_a_person(replicas):
    """Somebody promotes the standby by hand, behind its node agent's back."""
    holder, other = replicas.settle()
    minor, disk = replicas.minor(other), replicas.data_device(other)
    replicas.link_between(up=False)
    replicas.goes_on_alone(holder)
    replicas.until(lambda: replicas.drbd(other).connection == "WFConnection", "the standby misses the holder")
    meddling = f"""agent={AGENT}; kill -STOP $agent; trap "kill -CONT $agent" EXIT
        drbdsetup disk-options {minor} --fencing=dont-care; drbdsetup primary {minor} --force
        echo meddled | dd of=/dev/drbd{minor} bs=4k conv=sync oflag=direct,dsync; udevadm settle
        drbdsetup secondary {minor}; drbdsetup disk-options {minor} --fencing=resource-and-stonith"""
    replicas.on(other, meddling)
    replicas.link_between(up=True)
    replicas.until(lambda: "split-brain" in [copy["Fault"] for copy in replicas.copies().values()], "a split brain")
    assert f"copy use -- {VOLUME}" in replicas.problems()
    reading = f"dd if={disk} bs=4k count=1 iflag=direct | grep -aq meddled"
    replicas.stays(lambda: replicas.succeeds(other, reading), "the standby keeps its data", 20)
    replicas.serves(holder)
    replicas.hub(f"volstore volume copy use {VOLUME} {holder.name} --accept-loss")
    replicas.compare_copies()


def test_a_restore_of_the_registry_does_not_bring_the_old_holder_back(replicas):
    old, new = replicas.settle()
    backup = f"{replicas.new_name('before')}.snap"
    replicas.hub(f"volstore operator backup save {backup}")
    old.link(up=False)
    run = replicas.writes(new)
    replicas.hub(f"volstore operator backup restore --yes {backup}")
    old.link(up=True)
    replicas.in_step()
    replicas.hub("volstore operator failover resume --after-restore --yes")
    assert replicas.settle() == (new, old)
    assert replicas.writes(new) == run


def test_servers_that_have_forgotten_a_takeover_thaw_nobody_until_both_hosts_have_reported(replicas):
    old, new = replicas.settle()
    cluster, data = replicas.cluster, replicas.cluster.folder / "data"
    cluster.kill_server()
    replicas.hub(f"rm -rf earlier; cp -a {data} earlier")
    cluster.start_server()
    old.link(up=False)
    replicas.serves(new)
    replicas.freezes(old)
    cluster.kill_server()
    new.reach(HUB, can=False)
    replicas.hub(f"rm -r {data}; mv earlier {data}; volstore operator recover --yes {data}")
    cluster.start_server()
    old.link(up=True)
    replicas.stays(lambda: replicas.drbd(old).frozen, "the old holder is frozen, though the log calls it the owner")
    replicas.until(lambda: not replicas.is_down(old), "the servers hear the old holder")
    assert replicas.drbd(old).frozen
    replicas.serves(new)
    new.reach(HUB, can=True)
    replicas.in_step()
    replicas.hub("volstore node hosts-checked; volstore operator failover resume --after-restore --yes")
    replicas.until(lambda: replicas.succeeds(new, "volstore node adopt"), "the new holder's mount is registered")
    replicas.compare_copies()


def test_an_unused_volume_notices_a_dead_disk(replicas):
    _, other = hosts = replicas.settle()
    volume = replicas.create("idle", hosts)
    other.pool.fail()
    has_fault(replicas, other, "disk-failed", volume)
    other.pool.restore()
    replicas.in_step(volume)
    replicas.destroy(volume)
    replicas.compare_copies()


def leave_room(replicas, host, mebibytes):
    """Fills the rest of the host's pool, whose chunks have 64 KiB, with the thin volume `ballast`."""
    group = host.pool.group
    replicas.on(host, f"lvcreate {LVM} -V 1G -n ballast {group}/volstore-pool")
    used, size = map(int, replicas.on(host, f"dmsetup status {group}-volstore--pool-tpool").split()[5].split("/"))
    count = (size - used) * 2**16 - mebibytes * 2**20
    replicas.on(host, f"dd if=/dev/zero of=/dev/{group}/ballast bs=4M count={count} iflag=count_bytes oflag=direct")


def test_two_pools_that_fill_at_once_keep_every_synced_write(replicas):
    """Hosts with equal disks run out of room at the same write. This comes last, because it enlarges the pools."""
    holder, other = hosts = replicas.settle()
    volume = replicas.create("both", hosts)
    file = f"/srv/{volume}/large"
    holder.write("/run/appends.py", APPENDS)
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}; head -c 24M /dev/urandom >/run/source")
    at_once(*(partial(leave_room, replicas, host, 12) for host in hosts))
    writing = f"python3 -IS /run/appends.py /run/source {file} >/run/synced"
    assert not replicas.succeeds(holder, writing)
    synced = int(replicas.on(holder, "tail -n 1 /run/synced"))
    for host, cure, size in (
        (replicas.hosts["a"], "volstore setup node --replicated SIZE", "1152MiB"),
        (replicas.hosts["b"], "lvextend --size \\+SIZE [^`]*", "64m"),
    ):
        found = replicas.until(lambda cure=cure: re.search(cure, replicas.problems()), f"health prints {cure}")
        replicas.on(host, found[0].replace("SIZE", size))
    replicas.in_step(volume)
    replicas.until(lambda: replicas.succeeds(holder, f"test -e {file}"), "the mount is back")
    replicas.on(holder, f"cmp -n {synced} /run/source {file}")
    replicas.compare_bytes(holder, other, volume)
    replicas.compare_copies()
