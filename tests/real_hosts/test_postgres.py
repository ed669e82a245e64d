"""The manual's PostgreSQL on three hosts that are also the servers, with ext4 on one disk that all of them reach."""

import contextlib
import fcntl
import os
import re
import shutil
import struct
import subprocess
import sys
from pathlib import Path

import pytest

from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until
from tests.real_hosts.root import POSTGRESQL
from tests.real_hosts.switches import FENCE_PROGRAM, plug_into_switch, power_switch
from volstore.drill.hosts import disk as drill_disk

EXAMPLE = (CHECKOUT / "docs/setups/fencing.md").read_text().split("\n## Example: PostgreSQL")[1].split("\n## ")[0]
EXAMPLE = EXAMPLE.replace("/usr/lib/postgresql/15/bin", POSTGRESQL)
ADDRESS, UNIT = "10.0.0.50", "volstore-run-pg"
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2


def block(beginning):
    (found,) = [one for one in re.findall(r"^```\w+\n(.*?)^```$", EXAMPLE, re.M | re.S) if one.startswith(beginning)]
    return found


@pytest.fixture
def disk(tmp_path):
    """An image, and a loop device of it for each host: as on real hosts, each has its own cache."""
    image = tmp_path / "disk.img"
    with image.open("wb") as file:
        file.truncate(256 << 20)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    with contextlib.ExitStack() as stack:
        devices = {}
        for name in "abc":
            devices[name] = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
            stack.callback(subprocess.run, ["losetup", "--detach", devices[name]], check=True)
        yield image, devices


def shut_down_disk(host, image, device):
    """What the host's ext4 hasn't written is lost, and each access fails from now on."""
    directory = os.open(f"/proc/{host.pid}/root/srv/pg", os.O_RDONLY | os.O_DIRECTORY)
    try:
        # On any other file system this would stop the machine's own disk.
        assert os.fstat(directory).st_dev == Path(device).stat().st_rdev
        assert Path(f"/sys/block/{Path(device).name}/loop/backing_file").read_text().strip() == str(image)
        fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
    finally:
        os.close(directory)


@contextlib.contextmanager
def frozen_disk(host, image):
    """Writes hang on this host. Yields a function that ends them with errors, as the host's power-off must."""
    freeze = [sys.executable, "-m", drill_disk.__name__, "freeze", f"/proc/{host.pid}/root/srv/pg", image]
    with subprocess.Popen(freeze, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as freezer:
        assert freezer.stdout.readline() == drill_disk.FROZEN
        yield freezer.stdin.close


@pytest.mark.timeout(900)
def test_a_client_of_one_address_keeps_every_commit_through_each_fault(disk, lab):
    image, devices = disk
    if (arping := shutil.which("arping")) is None:
        pytest.skip("there is no arping")
    shutil.copy(arping, lab.shared)
    a, b, c = hosts = [lab.host(name, devices=[devices[name]], wait=False) for name in "abc"]
    client = lab.host("client", wait=False)
    lab.in_hub("ip link add switch type bridge; ip link set switch up")
    installing = block("cd /").replace("--health-cmd", "--health-interval 1s --stop-timeout 10s --health-cmd")
    for host in (*hosts, client):
        host.wait_for_boot()
        plug_into_switch(lab, host)
    for host in hosts:
        plugin = f"/opt/volstore/bin/python -m tests.real_hosts.ext4_plugin {devices[host.name]}"
        host.write("/etc/systemd/system/csi-dir.service.d/ext4.conf", f"[Service]\nExecStart=\nExecStart={plugin}\n")
        host.write("/usr/sbin/fence_lab", FENCE_PROGRAM, "755")
        host.sh("cp /srv/shared/arping /usr/bin")
    lab.serve_on(hosts)
    lab.join(hosts)
    lab.register("pg")
    committed, before_off = lab.shared / "committed", {}

    def queue(only_fit=False):
        rows = [row for row in lab.api("GET", "/v1/standbys") if not (only_fit and row["Obstacle"])]
        return " ".join(f"{row['NodeName']}:{row['State']}" for row in rows)

    def logs(host, text):
        until(lambda: text in host.journal(UNIT), f"{host.name} logs {text}")

    def commits():
        """The rows that the client was told are committed, each with the name of its server's host."""
        return [line.split("|") for line in committed.read_text().split("\n")[:-1]] if committed.exists() else []

    def comes_to(host, seconds=120):
        def serves():
            return [name for _, name in commits()[-10:]] == [host.name] * 10

        until(serves, f"{host.name} commits", seconds)
        assert [other.name for other in hosts if other.is_on and ADDRESS in other.sh("ip -br addr")] == [host.name]

    def is_back(host, expected):
        host.boot()
        plug_into_switch(lab, host)
        # The host's row from before the boot has the same place, but also an obstacle.
        until(lambda: queue(only_fit=True) == expected, f"{host.name} is the last standby, and isn't fenced", 120)

    with power_switch(lab, before_off) as fenced:
        for node in lab.api("GET", "/v1/nodes"):
            device = {"Program": "fence_lab", "Options": {"plug": node["Name"]}}
            lab.api("PUT", f"/v1/node/{node['ID']}/fence-device", device)
        a.sh("volstore volume failover pg automatic")
        a.sh(block("volstore run pg"))
        assert "own address on eth1" in a.run("volstore run --address 10.0.0.1/24 pg - -- true").stdout
        for host in hosts:
            host.sh(installing)
            until(lambda host=host: f"{host.name}:" in queue(), f"{host.name} is in the queue")
        until(lambda: a.run("pg_isready").returncode == 0, "PostgreSQL runs on a")
        assert queue() == "a:holding b:waiting c:waiting"
        status = f"systemctl show -P StatusText {UNIT}; systemctl is-active {UNIT}"
        until(lambda: b.sh(status) == "standby: pg is on node a\nactive\n", "b has heard of the holder")
        postmaster = "$(head -1 /srv/pg/data/postmaster.pid)"
        assert a.sh(f"stat -fc %T /srv/pg; stat -c %U /proc/{postmaster}").split() == ["ext2/ext3", "postgres"]

        psql = f"PGPASSWORD=secret {block('psql').strip()} -qAt"
        patient_psql = psql.replace("connect_timeout=2", "connect_timeout=60")
        host_name = (
            "create function host() returns text security definer return trim(pg_read_file('/etc/hostname'), E'\\n')"
        )
        a.sh("runuser -u postgres -- psql -c \"create user app password 'secret'\" -c 'create database app owner app'")
        a.sh(f'runuser -u postgres -- psql app -c "{host_name}"')
        client.sh(f"{patient_psql} -c 'create table orders (id serial primary key)'")
        insert = "insert into orders default values returning id, host()"
        # A session whose server has lost its power would wait for TCP's time-out.
        session = f"echo '{insert} \\watch 0.05' | timeout 3 env {psql} >> /srv/shared/committed"
        client.write("/root/client", f"while :; do {session}; sleep 0.2; done")
        client.sh("systemd-run --quiet --unit client sh /root/client")
        comes_to(a)

        assert a.sh("volstore volume move pg b").endswith('Volume "pg" is on node b\n')
        comes_to(b)
        assert queue() == "b:holding c:waiting a:waiting"
        logs(a, "database system is shut down")
        assert a.run("test -e /srv/pg").returncode == 1

        until(lambda: "health check passes" in b.journal(UNIT), "the start period is over")
        b.sh(f"kill -STOP {postmaster}")
        comes_to(c)
        logs(b, "stopping the command: its health check")

        c.sh(f"systemctl kill --kill-whom=main -s KILL {UNIT}")
        comes_to(a)
        until(lambda: queue() == "a:holding b:waiting c:waiting", "c is the last standby")

        shut_down_disk(a, image, devices["a"])
        comes_to(b)
        until(lambda: queue() == "b:holding c:waiting a:waiting", "a is the last standby")
        assert fenced == []

        with frozen_disk(b, image) as before_off["b"]:
            comes_to(c, 180)
        assert set(fenced) == {"b"}  # a fence is repeated if its host ran the leader
        is_back(b, "c:holding a:waiting b:waiting")

        c.link(up=False)
        shut_down_disk(c, image, devices["c"])
        c.power_cut()
        comes_to(a, 180)
        logs(a, "automatic recovery in progress")
        is_back(c, "a:holding b:waiting c:waiting")

        client.sh("systemctl stop client")
        stored = set(client.sh(f"{patient_psql} -c 'select id from orders'").split())
        told = [id for id, _ in commits()]
        assert len(set(told)) == len(told)
        assert set(told) <= stored
        assert set(fenced) == {"b", "c"}
