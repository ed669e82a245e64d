"""The manual's container under `volstore run`, through a move, a shutdown, a crash and a kill."""

from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until

UNIT = """\
[Unit]
After=volstore-node.service volstore-holds.service

[Service]
Type=notify
ExecStart=/opt/volstore/bin/{command}
KillMode=mixed
Delegate=yes
"""
WRITER = """\
trap 'echo "$1 stops" >> /data/log; exit' TERM
echo "$1 starts" >> /data/log
while :; do sleep 0.1; done
"""


def test_a_container_follows_its_volume(lab):
    (example,) = [
        line for line in (CHECKOUT / "docs/guides/services.md").read_text().splitlines() if "-- podman run" in line
    ]
    lab.start_server()
    a, b = lab.nodes("a", "b")
    lab.register("db1")
    (lab.shared / "db1" / "writer").write_text(WRITER)
    log = lab.shared / "db1" / "log"

    def reaches(*lines):
        until(
            lambda: log.exists() and log.read_text().splitlines()[-len(lines) :] == list(lines), f"the log has {lines}"
        )

    def start(host):
        host.sh("systemctl start mydb")
        until(lambda: host.name in [row["NodeName"] for row in lab.api("GET", "/v1/standbys")], "it is in the queue")

    for host in (a, b):
        host.engine("podman")
        command = example.replace("mydb", f"bb sh /data/writer {host.name}")
        host.write("/etc/systemd/system/mydb.service", UNIT.format(command=command))
        start(host)
    reaches("a starts")
    lab.volstore("volume", "move", "db1", "b")
    reaches("a starts", "a stops", "b starts")
    b.shut_down()
    reaches("b starts", "b stops", "a starts")
    assert [(row["NodeName"], row["State"]) for row in lab.api("GET", "/v1/standbys")] == [("a", "holding")]

    def failovers():
        found = lab.api("GET", "/v1/volumes/incidents")
        return [change["Failover"] for change in found if change["Incident"] == "failover"]

    assert lab.api("GET", "/v1/volumes/incidents") == []
    b.boot()
    start(b)
    a.sh("systemctl restart volstore-node")
    a.power_cut()
    a.boot()
    reaches("b starts")
    start(a)
    b.sh("systemctl kill --kill-whom=main -s KILL mydb")
    reaches("a starts")
    crash, kill = failovers()
    assert crash.startswith("failed over from host a to host b, because host a restarted without giving the volume up")
    assert kill.startswith("failed over from host b to host a, because its service failed on host b")
