"""Real fence agents against guests with a real page cache: a guest that is suspended, and a host that is cut off.

A service on ext4, on a disk that both guests have, appends a record, syncs it, and then reports it to the hub.
"""

import itertools
import sys
import threading
import time

from tests import vcenter
from tests.machines.cluster import until
from tests.machines.lab import HUB, at_once
from tests.real_hosts.host import CHECKOUT

DISK = "/dev/disk/by-id/virtio-shared2"
WRITER = f"""while :; do
    record="$HOSTNAME $(date +%s%N)"
    echo "$record" >> /srv/db/records && sync /srv/db/records && echo "$record" > /dev/udp/{HUB}/7000
    sleep 0.5
done
"""
COLLECTOR = f"""import socket
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind(("{HUB}", 7000))
while True:
    print(listener.recv(100).decode(), end="", flush=True)
"""
PLUGIN = f"""[Unit]
Before=volstore-node.service
[Service]
ExecStart=/opt/volstore/bin/python -m tests.real_hosts.ext4_plugin {DISK}
Restart=always
[Install]
WantedBy=multi-user.target
"""
SERVICE = """[Unit]
After=volstore-node.service
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/local/bin/volstore run db /srv/db -- bash /root/writer
Restart=always
"""


def set_up(cluster, name):
    guest = cluster.guest(name)
    guest.write("/etc/systemd/system/ext4.service", PLUGIN)
    guest.write("/etc/systemd/system/db.service", SERVICE)
    guest.write("/root/writer", WRITER)
    guest.sh("mkdir -p /srv/shared/db; systemctl enable --now ext4")
    return cluster.node(name, "--plugin dir=/run/volstore/plugins/dir/csi.sock")


def obey_vcenter(guest, state_file):
    """Resumes the suspended guest and cuts its power, as the stand-in is told to."""
    end, resumed = time.monotonic() + 900, False
    while (state := state_file.read_text()) != vcenter.OFF and time.monotonic() < end:
        if state == vcenter.ON and not resumed:
            guest.pause(False)
            resumed = True
        time.sleep(0.01)
    guest.power_cut()


def test_no_record_is_lost_and_no_writers_overlap(own_cluster):
    cluster, lab = own_cluster, own_cluster.lab
    cluster.kill_server()  # emulated guests on a busy machine need longer time-outs
    with (cluster.folder / "volstore.toml").open("a") as settings:
        settings.write('min_heartbeat_ttl = "30s"\nheartbeat_grace = "30s"\n')
    cluster.start_server()
    a, b = at_once(*(lambda name=name: set_up(cluster, name) for name in "ab"))
    a.sh(f"mkfs.ext4 -q {DISK}")
    told, machines = lab.work / "told", lab.work / "vcenter"
    machines.mkdir()
    (machines / "a").write_text(vcenter.ON)
    with told.open("w") as file:
        lab.start_in_hub([sys.executable, "-c", COLLECTOR], stdout=file)
    lab.start_in_hub([sys.executable, "-m", "tests.vcenter", machines, HUB, "8080"], cwd=CHECKOUT)

    def writers():
        return [line.split()[0] for line in told.read_text().splitlines()]

    def proofs():
        return [fence["Proof"] for fence in cluster.api("GET", "/v1/fences")]

    def standby_waits():
        rows = cluster.api("GET", "/v1/standbys")
        return len(rows) == 2 and not any(row["Obstacle"] for row in rows)

    capability = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": "db", "Name": "db", "ExternalID": "db", "PluginID": "dir", "RequestedCapabilities": [capability]}
    cluster.api("PUT", "/v1/volume/csi/db", {"Volumes": [volume]})
    cluster.sh(f"""
        volstore node fence-device set b fence_ipmilan {b.bmc()} --status-timeout 90s --off-timeout 2m
        volstore node fence-device set a fence_vmware_rest ip={HUB} ipport=8080 username=u password=p plug=a \\
            shell_timeout=30 --status-timeout 90s --off-timeout 2m
        volstore volume failover db automatic""")
    a.sh("systemctl start db")
    until(lambda: writers().count("a") > 5, "a writes")
    b.sh("systemctl start db")
    until(standby_waits, "b waits")
    until(lambda: cluster.sh("volstore node fence-device list").count("works") == 2, "both devices work")

    a.pause(True)
    (machines / "a").write_text(vcenter.SUSPENDED)
    hypervisor = threading.Thread(target=obey_vcenter, args=[a, machines / "a"])
    hypervisor.start()
    until(lambda: writers().count("b") > 5, "b writes")
    hypervisor.join()
    assert (machines / "calls").read_text() == "start a\nstop a\n"
    assert set(told.read_text().splitlines()) <= set(b.sh("cat /srv/db/records").splitlines())

    (machines / "a").write_text(vcenter.ON)
    a.boot()
    a.sh("systemctl start db")
    until(standby_waits, "a waits")
    before = writers().count("a")
    b.reach(HUB, False)  # it goes on writing to the disk
    until(lambda: writers().count("a") > before + 5, "a writes again")
    assert not b.is_on
    assert "fence_ipmilan switched it off" in proofs()[-1]

    reported = told.read_text().splitlines()
    stored = a.sh("cat /srv/db/records").splitlines()
    assert set(reported) <= set(stored)
    for records in (reported, stored):
        assert [name for name, _ in itertools.groupby(record.split()[0] for record in records)] == ["a", "b", "a"]
    a.sh("systemctl stop db")
    until(lambda: a.run(f"e2fsck -fn {DISK} && ! findmnt -S {DISK}").returncode == 0, "ext4 is clean", 120)
