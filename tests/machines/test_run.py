"""`volstore run` on real kernels: the manual's container with only cgroup v2, and a host that loses its storage."""

import pytest

from tests.machines.cluster import EXPORT, NAS, nfs_nodes, until
from tests.machines.lab import at_once
from tests.real_hosts.host import CHECKOUT

UNIT = """\
[Unit]
After=volstore-node.service volstore-holds.service

[Service]
Type=notify
ExecStart=/opt/volstore/bin/{command}
TimeoutStartSec=600
KillMode=mixed
Delegate=yes
"""
WRITER = """\
trap 'echo "$1 stops" >> $2/log; exit' TERM
echo "$1 starts" >> $2/log
while :; do date > $2/beat; sync $2/beat; sleep 2; done
"""
SET_UP = nfs_nodes


@pytest.fixture
def nodes(cluster):
    return nfs_nodes(cluster)


class Service:
    """A writer on a new volume, as a unit on each guest. `command` gives a guest's `volstore run`."""

    def __init__(self, cluster, volume, guests, command):
        self.cluster, self.volume, self.nas = cluster, volume, cluster.nas()
        cluster.sh(f"volstore volume create {volume} --class nfs")
        disk = cluster.api("GET", f"/v1/volume/csi/{volume}")["ExternalID"]
        self.folder = f"{EXPORT}/{disk}/data"  # a volume of a class keeps its files there
        self.nas.write(f"{self.folder}/writer", WRITER)
        for guest in guests:
            guest.write(f"/etc/systemd/system/{volume}.service", UNIT.format(command=command(guest)))
            guest.sh(f"systemctl start {volume}")
            until(lambda guest=guest: guest.name in self.queue(), f"{guest.name} is in the queue")

    def queue(self):
        return [row["NodeName"] for row in self.cluster.api("GET", f"/v1/standbys?volume_id={self.volume}")]

    def log(self):
        return self.nas.run(f"cat {self.folder}/log").stdout.splitlines()

    def reaches(self, *lines):
        until(lambda: self.log() == list(lines), f"the log has {lines}")


def test_the_manuals_container_finds_its_data_on_the_second_host(cluster, nodes):
    (example,) = [
        line for line in (CHECKOUT / "docs/guides/services.md").read_text().splitlines() if "-- podman run" in line
    ]
    at_once(*(guest.import_busybox for guest in nodes))
    line = example.replace("db1", "mydb1").removesuffix("mydb")
    service = Service(cluster, "mydb1", nodes, lambda guest: f"{line} busybox sh /data/writer {guest.name} /data")
    service.reaches("a starts")
    limits = nodes[0].sh("cat $(find /sys/fs/cgroup -path '*/libpod-*' -name pids.max)")
    assert "2048" in limits.split()
    cluster.sh("volstore volume move mydb1 b")
    service.reaches("a starts", "a stops", "b starts")
    for guest in nodes:
        guest.sh("systemctl stop mydb1")


def test_a_host_that_loses_its_storage_is_left_and_an_outage_of_the_storage_stops_nothing(cluster, nodes):
    a, b = nodes
    line = "volstore run --may-differ lost1 /srv/lost1 -- sh /srv/lost1/writer {} /srv/lost1"
    service = Service(cluster, "lost1", nodes, lambda guest: line.format(guest.name))
    for guest in nodes:
        cluster.give_fence_device(guest)
    cluster.sh("volstore volume failover lost1 automatic")
    service.reaches("a starts")

    def problems():
        return " ".join(problem["Text"] for problem in cluster.api("GET", "/v1/volume/csi/lost1/problems"))

    service.nas.link(up=False)
    try:
        until(lambda: "no standby reaches the storage either" in problems(), "health names the outage")
        assert a.run("timeout 45 journalctl -fu lost1 | grep -m1 stopping").stdout == ""
    finally:
        service.nas.link(up=True)
    until(lambda: not problems(), "the service has recovered")
    assert (a.is_on, b.is_on, service.log()) == (True, True, ["a starts"])

    a.reach(NAS, can=False)
    until(lambda: service.log()[-1] == "b starts", "b has the service")
    assert b.is_on
    assert not a.is_on or a.run("findmnt /srv/lost1").returncode == 1
    a.power_cut()
    b.sh("systemctl stop lost1")
    cluster.sh("volstore volume failover lost1 manual")
    cluster.guest("a")
    for guest in nodes:
        cluster.sh(f"volstore node fence-device delete {guest.name}")
