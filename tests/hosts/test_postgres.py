"""The manual's PostgreSQL on three hosts that are also the servers, with ext4 on one disk that all of them reach."""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import socketserver
import struct
import subprocess
import threading
from pathlib import Path

import pytest

from tests.hosts.host import CHECKOUT
from tests.hosts.lab import until
from volstore.drill.hosts import fence

EXAMPLE = (CHECKOUT / "docs" / "failover.md").read_text().split("\n## Example: PostgreSQL")[1].split("\n## ")[0]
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


def cut_power(host, image, device):
    """What the host's ext4 hasn't written is lost, as its page cache would be."""
    host.link(up=False)
    directory = os.open(f"/proc/{host.pid}/root/srv/pg", os.O_RDONLY | os.O_DIRECTORY)
    try:
        # On any other file system this would stop the machine's own disk.
        assert os.fstat(directory).st_dev == Path(device).stat().st_rdev
        assert Path(f"/sys/block/{Path(device).name}/loop/backing_file").read_text().strip() == str(image)
        fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
    finally:
        os.close(directory)
    host.power_cut()


@contextlib.contextmanager
def power_switch(lab):
    """Serves the drill's fence program. Yields the names of the hosts that it was asked to turn off."""
    fenced = []

    class Switch(socketserver.StreamRequestHandler):
        def handle(self):
            action, name = self.rfile.readline().decode().split()
            (host,) = [one for one in lab.hosts if one.name == name]
            if action == "off":
                fenced.append(name)
                host.power_cut()
            self.wfile.write(fence.ON if host.is_on else fence.OFF)

    with socketserver.UnixStreamServer(str(lab.shared / "power.sock"), Switch) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield fenced
        finally:
            server.shutdown()


def test_postgres_keeps_every_commit_through_a_move_and_a_power_cut(disk, lab):
    image, devices = disk
    a, b, c = hosts = [lab.host(name, devices=[devices[name]], wait=False) for name in "abc"]
    for host in hosts:
        host.wait_for_boot()
        plugin = f"/opt/volstore/bin/python -m tests.hosts.ext4_plugin {devices[host.name]}"
        host.write("/etc/systemd/system/csi-dir.service.d/ext4.conf", f"[Service]\nExecStart=\nExecStart={plugin}\n")
        program = f"#!/bin/sh\nexec /opt/volstore/bin/python -m {fence.__name__} /srv/shared/power.sock\n"
        host.write("/usr/sbin/fence_lab", program, "755")
        host.write("/etc/systemd/system/pg.service", block("[Unit]"))
    a.write("/etc/hosts", "".join(f"{host.address} {host.name}\n" for host in hosts))
    lab.serve_on(hosts)
    lab.join(hosts)
    lab.register("pg")
    committed = lab.shared / "committed"

    def queue():
        return " ".join(f"{row['NodeName']}:{row['State']}" for row in lab.api("GET", "/v1/standbys"))

    def commits():
        """The rows that the client was told are committed, each with the address of its server."""
        return [line.split("|") for line in committed.read_text().split("\n")[:-1]] if committed.exists() else []

    def serves(host):
        return sum(address == host.address for _, address in commits()) >= 10

    with power_switch(lab) as fenced:
        for node in lab.api("GET", "/v1/nodes"):
            device = {"Program": "fence_lab", "Options": {"plug": node["Name"]}}
            lab.api("PUT", f"/v1/node/{node['ID']}/fence-device", device)
        a.sh("volstore volume failover pg automatic")
        a.sh(block("volstore run pg"))
        for host in hosts:
            host.sh("systemctl enable --now pg")
            until(lambda host=host: f"{host.name}:" in queue(), f"{host.name} is in the queue")
        until(lambda: a.run("pg_isready").returncode == 0, "PostgreSQL runs on a")
        assert queue() == "a:holding b:waiting c:waiting"
        assert b.sh("systemctl show -P StatusText pg; systemctl is-active pg") == "standby: pg is on node a\nactive\n"
        assert a.sh("stat -fc %T /srv/pg; stat -c %U /proc/$(head -1 /srv/pg/data/postmaster.pid)").split() == [
            "ext2/ext3",
            "postgres",
        ]

        psql = f"PGPASSWORD=secret {block('psql').strip()} -qAt"
        a.sh("runuser -u postgres -- psql -c \"create user app password 'secret'\" -c 'create database app owner app'")
        a.sh(f"{psql} -c 'create table orders (id serial primary key)'")
        insert = "insert into orders default values returning id, inet_server_addr()"
        # A session whose server has lost its power would wait for TCP's time-out.
        client = (
            f"while :; do echo '{insert} \\watch 0.05' | timeout 3 env {psql} >> /srv/shared/committed; sleep 0.2; done"
        )
        a.write("/root/client", client)
        a.sh("systemd-run --quiet --unit client sh /root/client")
        until(lambda: serves(a), "a commits")

        assert a.sh("volstore volume move pg b") == 'Volume "pg" is on node b\n'
        until(lambda: serves(b), "b commits")
        assert queue() == "b:holding c:waiting a:waiting"
        assert "database system is shut down" in a.journal("pg")
        assert a.run("test -e /srv/pg").returncode == 1

        cut_power(b, image, devices["b"])
        until(lambda: serves(c), "c commits", 120)
        assert fenced == ["b"]
        assert "automatic recovery in progress" in c.journal("pg")

        b.boot()
        until(lambda: queue() == "c:holding a:waiting b:waiting", "b is the last standby")
        until(lambda: not any(row["Obstacle"] for row in lab.api("GET", "/v1/standbys")), "its fence has ended")
        a.sh("systemctl stop client")
        stored = set(a.sh(f"{psql} -c 'select id from orders'").split())
        told = [id for id, _ in commits()]
        assert len(set(told)) == len(told)
        assert set(told) <= stored
        assert fenced == ["b"]
