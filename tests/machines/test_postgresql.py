"""The PostgreSQL example of docs/setups/fencing.md, as printed, on two hosts with LVM on an iSCSI disk.

A client in the hub knows only the address that moves. It inserts rows all the time, and notes each committed row.
"""

import os
import re
import shlex
import signal
from functools import partial

from tests.machines import lvm
from tests.machines.cluster import until
from tests.machines.lab import SAN, at_once
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.root import POSTGRESQL

EXAMPLE = (CHECKOUT / "docs/setups/fencing.md").read_text().split("\n## Example: PostgreSQL")[1].split("\n## ")[0]
BLOCKS = re.findall(r"^```\w+\n(.*?)^```$", EXAMPLE.replace("/usr/lib/postgresql/15/bin", POSTGRESQL), re.M | re.S)
(CREATE_DATABASE,) = [block for block in BLOCKS if "initdb" in block]
(INSTALL,) = [block for block in BLOCKS if "service install" in block]
PSQL = f"{POSTGRESQL}/psql -qAt"
CONNECTION = "'host=10.0.0.50 connect_timeout=10 user=app dbname=app password=secret'"
# A connection to a host that hangs or is off would never end, so each connection gets 30 s.
CLIENT = """while sleep 1; do
    while sleep 0.3; do echo "insert into rows values ($(date +%s%N)) returning number;"; done | timeout 30 {psql}
done 2>/dev/null"""


def test_a_client_keeps_writing_through_a_move_a_hang_a_lost_storage_path_and_a_power_cut(cluster):
    lab = cluster.lab
    a, b = hosts = at_once(lambda: cluster.guest("a"), lambda: cluster.guest("b"))
    lab.lun("pg")
    disk, _ = at_once(*(partial(cluster.log_in, guest, "pg") for guest in hosts))
    a.sh(f"vgcreate pg {disk}")
    cluster.nodes("--lvm pg --shared")
    cluster.sh("volstore volume create pg --class lvm-pg --size 256MiB")
    for guest in hosts:
        cluster.give_fence_device(guest)
    cluster.sh("volstore volume failover pg automatic")
    a.sh(CREATE_DATABASE)
    a.sh(INSTALL)
    as_postgres = f"cd /; runuser -u postgres -- {PSQL}"
    until(lambda: a.run(f"{as_postgres} -c 'select 1'").returncode == 0, "PostgreSQL runs on a")
    a.sh(f"""{as_postgres} -c "create user app password 'secret'" -c 'create database app owner app'""")
    psql = f"{shlex.join(lab.debian)} {PSQL} {CONNECTION}"
    lab.in_hub(f"{psql} -c 'create table rows (number bigint)'")
    b.sh(INSTALL)

    noted = lab.work / "committed"
    with noted.open("w") as file:
        client = lab.start_in_hub(["bash", "-c", CLIENT.format(psql=psql)], stdout=file)

    def queue():
        return cluster.api("GET", "/v1/standbys?volume_id=pg")

    def is_served_by(guest):
        # Until the check has passed once, a hang would count only after five minutes.
        until(
            lambda: "check passes" in guest.sh("systemctl show -P StatusText volstore-run-pg"),
            f"{guest.name} runs PostgreSQL",
        )
        before = len(noted.read_text().split())
        until(lambda: len(noted.read_text().split()) > before + 20, f"the client writes to {guest.name}")
        committed = set(noted.read_text().split())
        assert committed <= set(lab.in_hub(f"{psql} -c 'select number from rows'").split())
        others = [other for other in hosts if other is not guest and other.is_on]
        assert not [other.name for other in others if "10.0.0.50" in other.sh("ip address")]

    def standby_waits():
        until(lambda: len(rows := queue()) == 2 and not any(row["Obstacle"] for row in rows), "a standby waits")

    def boot(guest):
        guest.boot()
        cluster.log_in(guest, "pg")

    try:
        is_served_by(a)
        standby_waits()
        cluster.sh("volstore volume move pg b")
        is_served_by(b)

        standby_waits()
        b.sh("kill -STOP $(head -1 /srv/pg/data/postmaster.pid)")
        is_served_by(a)

        standby_waits()
        a.reach(SAN, False)
        is_served_by(b)
        if a.is_on:  # its kernel gave up its writes before the servers switched it off
            a.reach(SAN, True)
        else:
            boot(a)

        standby_waits()
        lvm.stop_within_lvcreate(b, "pg", "fenced")  # so the host dies with the turn, too
        b.power_cut()
        is_served_by(a)
        cluster.sh("volstore volume expand pg --size 320MiB")
        boot(b)
        standby_waits()
    finally:
        os.killpg(client.pid, signal.SIGKILL)
    for guest in (b, a):
        guest.sh("volstore service uninstall pg")
    cluster.sh("volstore volume failover pg manual")
    cluster.sh("volstore node fence-device delete a; volstore node fence-device delete b")
