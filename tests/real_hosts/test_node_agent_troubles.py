"""A healthy host isn't switched off for its node agent's sake, and no fence takes the servers' majority."""

import subprocess
import time

import pytest

from tests.real_hosts.helpers import SERVICE, TIMES
from tests.real_hosts.lab import until
from tests.real_hosts.switches import power_switch
from volstore.drill.hosts import fence

LONGER_THAN_THE_TIME_OUT = 9
STATE_DIR = "/srv/agent-disk"


@pytest.fixture
def small_disk(tmp_path):
    """The node agent's own disk, which the test may fill and freeze."""
    image = tmp_path / "small.img"
    with image.open("wb") as file:
        file.truncate(8 << 20)
    subprocess.run(["mkfs.ext4", "-q", "-m0", image], check=True)
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
    yield device
    subprocess.run(["losetup", "--detach", device], check=True)


def test_only_a_failure_of_the_host_or_a_request_switches_it_off(small_disk, lab):
    a, b, c = hosts = [lab.host(name, devices=[small_disk] * (name == "a"), wait=False) for name in "abc"]
    for host in hosts:
        host.wait_for_boot()
        program = f"#!/bin/sh\nexec /opt/volstore/bin/python -m {fence.__name__} /srv/shared/power.sock\n"
        host.write("/usr/sbin/fence_lab", program, "755")
        host.write("/etc/systemd/system/db.service", SERVICE)
    a.sh(f"mkdir -p {STATE_DIR}; mount {small_disk} {STATE_DIR}")
    lab.serve_on(hosts, TIMES)
    lab.join(hosts, f'state_dir = "{STATE_DIR}/node"\n')
    for name in ("db", "other"):
        lab.register(name)

    def health():
        return b.run("volstore operator health").stdout

    def status(name):
        return next(node["Status"] for node in lab.api("GET", "/v1/nodes") if node["Name"] == name)

    def holder():
        return [row["NodeName"] for row in lab.api("GET", "/v1/standbys") if row["State"] == "holding"]

    def stays_heard():
        end = time.monotonic() + LONGER_THAN_THE_TIME_OUT
        while time.monotonic() < end:
            assert status("a") == "ready"
            time.sleep(0.5)

    with power_switch(lab, before_off={}) as fenced:
        for node in lab.api("GET", "/v1/nodes"):
            device = {"Program": "fence_lab", "Options": {"plug": node["Name"]}}
            lab.api("PUT", f"/v1/node/{node['ID']}/fence-device", device)
        lab.api("PUT", "/v1/volume/csi/db/failover", {"Failover": "automatic"})
        a.sh("systemctl start db")
        until(lambda: holder() == ["a"], "a has the volume")
        b.sh("systemctl start db")
        until(lambda: len(lab.api("GET", "/v1/standbys")) == 2, "b waits")
        until(lambda: a.run("test -e /run/volstore/lifeline.json").returncode == 0, "a has a stand-in for heartbeats")

        # Its disk stalls while it writes a record. Only the small disk is ever frozen.
        assert a.sh(f"findmnt -no SOURCE --mountpoint {STATE_DIR}").strip() == small_disk
        a.sh(f"fsfreeze -f {STATE_DIR}")
        try:
            a.sh("systemd-run --quiet /opt/volstore/bin/volstore mount other /srv/other")
            agent = "/proc/$(systemctl show -P MainPID volstore-node)"
            until(lambda: "disk sleep" in a.sh(f"cat {agent}/status"), "it hangs")
            stays_heard()
        finally:
            a.sh(f"fsfreeze -u {STATE_DIR}")
        until(lambda: a.run("mountpoint /srv/other").returncode == 0, "the mount goes on")

        # It is stopped for longer than the time-out, and starts again on a full disk.
        a.sh(f"systemctl stop volstore-node; ! cat /dev/zero > {STATE_DIR}/filler")
        until(lambda: "only its node agent has stopped" in health(), "health explains it")
        a.sh(f"systemctl start volstore-node; rm {STATE_DIR}/filler")

        a.sh("echo 'servrs = 1' >> /etc/volstore/node.toml; systemctl restart --no-block volstore-node")
        until(lambda: "can't run" in (said := health()) and "servrs" in said, "health names the setting")
        until(lambda: status("a") == "ready", "it sends heartbeats")
        a.sh("sed -i /servrs/d /etc/volstore/node.toml")
        until(lambda: "can't run" not in health(), "the node agent runs again")
        assert (lab.api("GET", "/v1/fences"), holder()) == ([], ["a"])

        # While c is shut down, the servers need a.
        c.shut_down()
        a.sh("systemctl kill --kill-whom=main -s STOP volstore-node")
        until(lambda: "it runs the server a" in health(), "health names the quorum")
        a.sh("systemctl kill --kill-whom=main -s CONT volstore-node")
        refused = b.run("volstore node fence --power-off a")
        assert (refused.returncode, "bring back c" in refused.stdout, fenced) == (1, True, [])

        c.boot()
        assert '"state": "shut-down"' in c.journal("volstore-node")
        until(lambda: b.sh("volstore server members").count("alive") == 3, "the server on c is back")
        # That was the view of the server on a, but the leader's own connection to c decides.
        until(lambda: lab.api("GET", "/v1/operator/health")["FailureTolerance"] == 1, "the leader reaches c")
        assert "fence_lab switched it off" in b.sh("volstore node fence --power-off a")
        until(lambda: holder() == ["b"], "b has the volume")
        assert set(fenced) == {"a"}
