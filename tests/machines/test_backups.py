"""SQLite and PostgreSQL are backed up under load, on NFS and on thin LVM. Then every server, host and disk is erased,
and a new cluster brings the databases back from the target and its password."""

import contextlib
import re
import shlex
import shutil
import subprocess
from functools import partial

import pytest

from tests.machines import lvm
from tests.machines.cluster import EXPORT, Cluster, until
from tests.machines.lab import HUB, Lab, at_once
from tests.real_hosts.paused_backups import recipe
from tests.real_hosts.root import POSTGRESQL

TARGET = f"rest:http://{HUB}:8000/"
BANK = "/opt/source/tests/hosts/plugins/dir/bank.py"
SOUND = f"python3 -c 'import runpy, sys; print(runpy.run_path(sys.argv[1])[\"is_sound\"](sys.argv[2]))' {BANK}"
CLASSES = {"nfs": "nfs", "lvm": "lvm-own"}
ACCOUNTS = """
create table accounts as select id, 0 as balance, repeat(md5(id::text), 30) as filler from generate_series(1, 2000) id;
alter table accounts add primary key (id); create table transfers (id serial primary key);
"""
WITHOUT_TEMPLATES = "update pg_database set datistemplate = false\ndrop database template0\ndrop database template1"
"""Two thirds of a new cluster's files are its templates', and each file costs an emulated guest much time."""
TRANSFER = """begin; insert into transfers default values;
update accounts set balance = balance + 7 where id = (select 1 + floor(random() * 2000));
update accounts set balance = balance - 7 where id = (select 1 + floor(random() * 2000)); commit;"""
# While the file /run/stop exists, restic waits before it reads a volume.
RESTIC = """#!/bin/sh
case "$1 $(pwd)" in "backup /var/lib/volstore/csi/"*)
    while [ -e /run/stop ]; do pwd >/run/stopped; sleep 0.5; done
esac
exec /usr/local/lib/restic "$@"
"""


@contextlib.contextmanager
def new_cluster(image, target, *, with_nas=True):
    """A server, a NAS and the node `a`, all with empty disks. A REST server in the hub has the folder `target`."""
    for program in ("restic", "rclone"):
        if shutil.which(program) is None:
            pytest.skip(f"there is no {program}")
    with Lab(image, processors=2) as lab:
        cluster = Cluster(lab, new_guests=True)
        lab.start_in_hub(["rclone", "serve", "restic", f"--addr={HUB}:8000", target], stderr=subprocess.DEVNULL)
        a, *_ = at_once(partial(cluster.guest, "a"), *[cluster.nas] * with_nas)
        a.write("/usr/local/bin/restic", RESTIC, "755")
        a.sh(f"cp /opt/restic/restic /usr/local/lib/; vgcreate own {lvm.DISK}1")
        cluster.node("a", "--lvm own" + f" --nfs nas:{EXPORT}" * with_nas)
        try:
            yield cluster, a
        except Exception as error:
            error.add_note(a.journal(150))
            raise


def states(cluster, volume):
    return [backup["State"] for backup in cluster.api("GET", f"/v1/volumes/backups?volume_id={volume}")]


def back_up_until_good(cluster, volume):
    """An emulated guest on a busy machine may need longer than the longest pause, and its backup is then marked."""
    for _ in range(5):
        cluster.sh(f"volstore volume backup create {volume}", timeout=1800)
        if states(cluster, volume)[-1] == "good":
            break
    assert states(cluster, volume)[-1] == "good"
    assert "nfs" in volume or states(cluster, volume) == ["good"]


def serve(guest, volume, command, options=""):
    unit = f"systemd-run -q --collect --unit {volume} -p Type=notify -p Delegate=yes -p KillMode=mixed"
    guest.sh(f"{unit} volstore run {options} {volume} /srv/{volume} -- {command}")


class PostgreSQL:
    def __init__(self, cluster, guest, volume):
        self._lab, self._guest, self._volume = cluster.lab, guest, volume
        self._psql = f"{shlex.join(self._lab.debian)} {POSTGRESQL}/psql -qAt -h {guest.address} -U postgres"

    def start(self):
        options = "--user postgres --stop-signal INT --stop-timeout 5m --health-cmd 'pg_isready -q -t 20'"
        options += " --health-timeout 30s --health-retries 1"
        command = f"{POSTGRESQL}/postgres -D /srv/{self._volume}/data -c 'listen_addresses=*'"
        serve(self._guest, self._volume, command, options)
        until(lambda: self._lab.run_in_hub(f"{self._psql} -c 'select 1'").returncode == 0, "PostgreSQL runs")

    def ask(self, query):
        return self._lab.in_hub(f"{self._psql} -c {shlex.quote(query)}").strip()

    def transfers(self):
        return int(self.ask("select count(*) from transfers"))

    def load(self):
        """Start a client that moves money all the time, and that ends with its connection."""
        feeding = f"while sleep 0.1; do echo {shlex.quote(TRANSFER)}; done | {self._psql} -v ON_ERROR_STOP=1"
        return self._lab.start_in_hub(["sh", "-c", feeding], stderr=subprocess.DEVNULL)


def back_up_sqlite(cluster, a, volume):
    bank = f"sleep 3000 | python3 {BANK} /srv/{volume}/db {'journal' if 'nfs' in volume else 'mmap'} 0.05"
    serve(a, volume, f"sh -c '{bank} >/run/{volume}'")
    until(lambda: a.run(f"cat /run/{volume}").stdout == "ready\n", "the database runs")
    if "nfs" in volume:
        cluster.sh(f"volstore volume backup schedule {volume} --pause never")
        cluster.sh(f"volstore volume backup create {volume}", timeout=1800)
        assert states(cluster, volume) == ["inconsistent"]
        cluster.sh(f"volstore volume backup schedule {volume} --pause 60s")
    back_up_until_good(cluster, volume)
    a.sh(f"systemctl stop {volume}")


def back_up_postgresql(cluster, a, volume):
    """Returns how many transfers were committed before the backup began."""
    a.sh(f"volstore run {volume} /srv/{volume} -- cp -a /var/tmp/data /srv/{volume}/")
    database = PostgreSQL(cluster, a, volume)
    database.start()
    database.ask(ACCOUNTS)
    client = database.load()
    committed = until(database.transfers, "the client writes")
    if "nfs" in volume:
        cluster.sh(f"volstore volume backup schedule {volume} --pause 60s")
    back_up_until_good(cluster, volume)
    after = database.transfers()
    until(lambda: client.poll() is not None or database.transfers() > after, "the client goes on writing")
    assert client.poll() is None, "the client has lost its connection"
    a.sh(f"systemctl stop {volume}")
    return committed


def check_that_a_write_on_another_host_is_noticed(cluster, a):
    # With a pause, a second pass would find the volume at rest, and make a good backup.
    cluster.sh("volstore volume create foreign --class nfs; volstore volume backup schedule foreign --pause never")
    a.sh("volstore mount foreign /srv/foreign; echo old >/srv/foreign/file; touch /run/stop; rm -f /run/stopped")
    cluster.sh("volstore volume backup create foreign --detach")
    until(lambda: a.run("test -e /run/stopped").returncode == 0, "the pass has begun")
    disk = cluster.api("GET", "/v1/volume/csi/foreign")["ExternalID"]
    cluster.nas().sh(f"echo new | dd of={EXPORT}/{disk}/data/file conv=nocreat,notrunc,fsync status=none")
    a.sh("rm /run/stop")
    assert until(lambda: states(cluster, "foreign"), "the backup is made") == ["inconsistent"]
    a.sh("volstore unmount foreign")


def check_that_a_container_of_crun_and_systemd_is_paused(cluster, a):
    """tests/real_hosts has only runc, and cgroups without controllers."""
    a.import_busybox()
    cluster.sh("volstore volume create nfs-log --class nfs; volstore volume backup schedule nfs-log --pause 60s")
    writing = "sh -c 'while sleep 0.2; do date >>/data/log; done'"
    a.sh("podman volume create --driver volstore nfs-log")
    a.sh(f"podman run -d --name log --network=none --memory=64m -v nfs-log:/data busybox {writing}")
    back_up_until_good(cluster, "nfs-log")
    assert "libpod-" in a.sh("journalctl --no-pager -u volstore-node | grep pause_begins")
    a.sh("podman exec log true; podman rm -f -t 0 log")


def replace_the_nas(cluster, a):
    """The new NAS is a second export of the same guest, under another name."""
    nas = cluster.nas()
    nas.sh("mkdir /export/new; exportfs -o rw,no_root_squash,no_subtree_check 10.0.0.0/16:/export/new")
    a.sh(f"echo {nas.address} nas2 >>/etc/hosts")
    a.sh(recipe("setups/storage.md", "Replace the NAS").replace("--join -", f"--join {cluster.join_token}"))
    nas.sh(f"rm -r {EXPORT}/* {EXPORT}/.volstore")


@pytest.mark.timeout(7200)
def test_a_new_cluster_brings_back_databases_that_were_saved_under_load(guest_image, tmp_path, record_property):
    committed = {}
    with new_cluster(guest_image, tmp_path) as (cluster, a):
        said = cluster.sh(f"volstore volume backup setup {TARGET} 2>/dev/null; volstore volume backup schedule --off")
        password = re.search(r"^Password += (\S+)$", said, re.M)[1]
        a.sh(
            f"cd /; runuser -u postgres -- {POSTGRESQL}/initdb -N -k --wal-segsize 1 -A trust /var/tmp/data; "
            "echo 'host all all all trust' >>/var/tmp/data/pg_hba.conf; "
            f"runuser -u postgres -- {POSTGRESQL}/postgres --single -D /var/tmp/data postgres <<<'{WITHOUT_TEMPLATES}'"
        )
        for name in ("nfs-sqlite", "nfs-pg"):
            cluster.sh(f"volstore volume create {name} --class nfs")
        cluster.sh("volstore volume create lvm-pg --class lvm-own --size 256MiB")
        lvm.create_from_file(cluster, "lvm-sqlite", "own", "300MiB", fs_type="xfs")
        for storage in CLASSES:
            back_up_sqlite(cluster, a, f"{storage}-sqlite")
            committed[storage] = back_up_postgresql(cluster, a, f"{storage}-pg")
        check_that_a_write_on_another_host_is_noticed(cluster, a)
        first = {volume: backups[-1]["Name"] for volume, backups in _by_volume(cluster).items()}
        record_property("pauses", a.sh("journalctl --no-pager -u volstore-node | grep pause_ends"))

    with new_cluster(guest_image, tmp_path) as (cluster, a):
        (cluster.lab.work / "password").write_text(password)
        cluster.sh(
            f"volstore volume backup setup {TARGET} --password-file password; volstore volume backup schedule --off"
        )
        # Each database comes back on the other kind of storage.
        for storage, other in zip(CLASSES, reversed(CLASSES.values()), strict=True):
            for volume in (f"{storage}-sqlite", f"{storage}-pg"):
                cluster.sh(
                    f"volstore volume create {volume} --from-backup {first[volume]} --class {other} --size 256MiB"
                )
        replace_the_nas(cluster, a)
        for storage in CLASSES:
            said = a.sh(f"volstore run {storage}-sqlite /srv/db -- {SOUND} /srv/db/db 2>/dev/null")
            assert said == "True\n"
            database = PostgreSQL(cluster, a, f"{storage}-pg")
            database.start()
            assert database.ask("select count(*), sum(balance) from accounts") == "2000|0"
            assert database.transfers() >= committed[storage]
            database.ask("create extension amcheck; select bt_index_check('accounts_pkey', true)")
            a.sh(f"systemctl stop {storage}-pg")
        check_that_a_container_of_crun_and_systemd_is_paused(cluster, a)


def _by_volume(cluster):
    found = {}
    for backup in cluster.api("GET", "/v1/volumes/backups"):
        found.setdefault(backup["SourceVolumeID"], []).append(backup)
    return found


def test_a_thin_volume_is_read_from_a_snapshot_that_no_crash_leaves_behind(guest_image, tmp_path):
    with new_cluster(guest_image, tmp_path, with_nas=False) as (cluster, a):

        def snapshots():
            return [name for name in lvm.logical_volumes(a, "own") if "_backup_" in name]

        def stop_in_a_snapshot(volume):
            until(lambda: not snapshots(), "no snapshot is left")
            a.sh("touch /run/stop; rm -f /run/stopped; sync")
            cluster.sh(f"volstore volume backup create {volume} --detach")
            until(lambda: "/csi/backup/" in a.run("cat /run/stopped").stdout, "restic is in the snapshot")
            assert len(snapshots()) == 1

        cluster.sh(f"volstore volume backup setup {TARGET}; volstore volume backup schedule --off")
        lvm.create_from_file(cluster, "xfs", "own", "300MiB", fs_type="xfs")
        a.sh("volstore mount xfs /srv/xfs; echo before >/srv/xfs/file")
        stop_in_a_snapshot("xfs")
        a.sh("echo after >/srv/xfs/file; rm /run/stop")
        assert until(lambda: states(cluster, "xfs"), "the backup is made") == ["good"]
        cluster.sh("volstore volume create ext4 --from-backup xfs --class lvm-own")
        assert a.sh("volstore mount ext4 /srv/ext4 >/dev/null 2>&1; cat /srv/ext4/file") == "before\n"

        stop_in_a_snapshot("ext4")
        a.sh("systemctl kill -s KILL volstore-node volstore-lvm@own; rm /run/stop")
        assert until(lambda: states(cluster, "ext4"), "the backup is repeated") == ["good"]

        stop_in_a_snapshot("ext4")
        a.power_cut()
        a.boot()
        until(lambda: len(states(cluster, "ext4")) == 2, "the backup is repeated")
        until(lambda: not snapshots(), "no snapshot is left")
        assert "backup" not in a.sh("ls /dev/mapper; cat /proc/mounts")
