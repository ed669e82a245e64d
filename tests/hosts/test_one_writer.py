"""A service runs once, however its container was started and whatever happens next.

A seed draws the start and the events. Other seeds run on request:
LAB_SEEDS=10-30 .venv/bin/python -m pytest tests/hosts/test_one_writer.py

The database is the host's PostgreSQL in a container. Beside it, the container appends its generation, which is new at
each start, to a file ten times a second. The two laws are:

1. Two generations never write at once.
2. While health is clean, the database answers with all the rows that it has acknowledged.
"""

from __future__ import annotations

import itertools
import json
import os
import random
import time

import pytest

from tests.hosts.lab import until
from tests.hosts.project import install_compose
from tests.hosts.root import POSTGRESQL, SUITE

FIRST, _, LAST = os.environ.get("LAB_SEEDS", "1-2").partition("-")
AS_POSTGRES = "/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups"
DATABASE = f"""\
me=$(cat /proc/sys/kernel/random/uuid)
while :; do echo $me >> /data/generations; sleep .1; done &
[ -e /data/made ] || {{ cp -a /empty /data/pg; touch /data/made; }}
exec {AS_POSTGRES} {POSTGRESQL}/postgres -D /data/pg -k /sockets -c listen_addresses= -c shared_buffers=1MB -c fsync=off
"""
"""The lab's power cuts lose no page cache, so the database needn't sync."""
EMPTY = f"""\
install -d -o postgres /srv/empty; {AS_POSTGRES} {POSTGRESQL}/initdb --no-sync -A trust --wal-segsize 1 /srv/empty
echo 'create table rows (id serial)' | {AS_POSTGRES} {POSTGRESQL}/postgres --single -D /srv/empty postgres
"""
EVENTS = ("crash", "kill", "restart_engine", "maintenance", "by_hand", "power_cut", "restart_unit", "move")
UNNOTICED_SECONDS = 45
"""Health reports a start only after 30 s."""


@pytest.fixture(scope="module")
def hosts(module_lab):
    module_lab.start_server()
    a, b = hosts = module_lab.nodes("a", "b")
    for host in hosts:
        host.write("/etc/systemd/system/docker.service.d/often.conf", "[Unit]\nStartLimitIntervalSec=0\n")
        host.sh("systemctl daemon-reload; systemctl enable --now docker; install -d -o postgres /srv/sockets")
        host.write("/root/database", DATABASE)
        host.sh(f"cd /; {EMPTY}")
        install_compose(host)
    for image in ("bb", "browser"):
        a.sh(f"docker import -c 'ENV PATH=/bin IS={image}' /bb.tar {image}; docker save {image} -o /srv/shared/image")
        b.sh("docker load -i /srv/shared/image")
        for host in hosts:
            host.sh("podman load -i /srv/shared/image")
    return hosts


class Story:
    def __init__(self, hosts, seed):
        self.hosts, self.lab, self.name, self.draw = hosts, hosts[0].lab, f"v{seed}", random.Random(seed)
        self.unit, self.told, self.rows = f"volstore-run-{self.name}", [], set()
        self.engine = self.draw.choice(("docker", "docker", "podman"))
        self.lab.register(self.name)
        self.holder = hosts[0]

    # How the container is started.

    def mounts(self):
        source = self.draw.choice((self.name, f"/srv/{self.name}"))
        system = ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/etc/passwd:/etc/passwd:ro", "/etc/group:/etc/group:ro"]
        system += ["/usr/lib64:/lib64:ro"] if (self.lab.root / "usr/lib64").exists() else []
        return [f"{source}:/data", "/srv/empty:/empty:ro", "/root/database:/db:ro", "/srv/sockets:/sockets", *system]

    def policy(self, *, is_seen=False):
        """podman 4 can't take a policy back, so only a command that volstore sees may have one there."""
        if self.engine == "podman" and SUITE == "bookworm" and not is_seen:
            return "no"
        return self.draw.choice(("no", "no", "always", "unless-stopped"))

    def database(self, detach, policy):
        ending = f"--restart {policy}" if policy != "no" else self.draw.choice(("", "--rm"))
        given = f"{detach} {ending} --network none --stop-signal INT -l of={self.name}"
        return f"{self.engine} run {given} -v {' -v '.join(self.mounts())} bb sh /db"

    def project(self, detach):
        part = {"image": "bb", "command": "sh /db", "network_mode": "none", "stop_signal": "SIGINT"}
        part |= {"restart": self.policy(), "volumes": self.mounts(), "labels": {"of": self.name}}
        file = json.dumps({"services": {"db": part}, "volumes": {self.name: {"external": True}}})
        self.write(f"/root/{self.name}.yaml", file)
        return f"docker compose -p {self.name} -f /root/{self.name}.yaml up {detach}"

    def write(self, path, text):
        self.told.append(f"{path}: {text}")
        for host in self.hosts:
            host.write(path, text, "755")

    def install(self):
        detach, in_script = self.draw.choice(("", "-d")), self.draw.random() < 0.5
        if self.engine == "docker" and self.draw.random() < 0.3:
            command = self.project(detach)
        else:
            command = self.database(detach, self.policy(is_seen=not in_script))
        if in_script:
            self.write(f"/root/{self.name}", f"#!/bin/sh\n{command}\n")
            command = f"/root/{self.name}"
        for host in self.hosts:
            host.sh(f"{self.engine} volume create --driver volstore {self.name}")
        if self.draw.random() < 0.3:  # The owner has run the database without a service until now.
            self.type(self.database("-d", self.policy()).replace(f"/srv/{self.name}:", f"{self.name}:"))
        for host in self.hosts:
            self.type(
                f"cd /; volstore service install --stop-signal INT {self.name} /srv/{self.name} -- {command}", host
            )

    def type(self, command, host=None):
        self.told.append(f"{(host or self.holder).name}$ {command}")
        (host or self.holder).sh(command)

    # What happens next.

    def on_database(self, verb):
        self.type(f"{self.engine} ps -qf label=of={self.name} | xargs -r {self.engine} {verb}")

    def crash(self):
        self.on_database("kill")

    def kill(self):
        self.type(f"systemctl kill --kill-whom=main -s KILL {self.unit}")

    def restart_engine(self):
        """podman has no daemon. Its unit for the boot runs this command, which fails on a blocked path."""
        podman = "podman start --all --filter restart-policy=always || true"
        self.type("systemctl restart docker" if self.engine == "docker" else podman)

    def restart_unit(self):
        self.type(f"systemctl restart {self.unit}")

    def maintenance(self):
        """The owner starts the database by hand, and forgets it."""
        self.type(f"volstore service maintain {self.name}")
        self.on_database("stop")
        self.type(f"{self.database('-d', self.policy())}; volstore service start --detach {self.name}")

    def by_hand(self):
        """The owner starts a helper. One that names the volume keeps the service on its host."""
        source = self.draw.choice((f"{self.name}:/data", f"/srv/{self.name}:/data", f"/srv/{self.name}:/data:ro"))
        options = f"--network none --restart {self.policy()} --stop-timeout 0 -v {source}"
        self.type(f"{self.engine} run -d {options} browser sleep 9999")

    def power_cut(self):
        """Half of the time the standby takes over before the host is back."""
        host, is_fenced = self.holder, self.draw.random() < 0.5
        self.told.append(f"{host.name} loses power{', and is fenced' if is_fenced else ''}")
        host.power_cut()
        if is_fenced:
            self.lab.volstore("node", "fence", "--force", host.name)
            self.check()
        host.boot()
        if is_fenced:
            self.lab.volstore("node", "fence", "--off", host.name)

    def move(self):
        """A move may be refused, as while the standby's unit restarts."""
        (other,) = (host for host in self.hosts if host is not self.holder)
        self.type(f"volstore service move --detach {self.name} {other.name} || true")

    # The laws.

    def generations(self):
        file = self.lab.shared / self.name / "generations"
        return [each for each, _ in itertools.groupby(file.read_text().split("\n")[:-1] if file.exists() else ())]

    def answer(self):
        """Adds a row, and returns the host that has acknowledged it, or None."""
        queries = "-c 'insert into rows default values returning id' -c 'select id from rows'"
        for host in (host for host in self.hosts if host.is_on):
            done = host.run(f"{POSTGRESQL}/psql -qAt -h /srv/sockets -U postgres -v ON_ERROR_STOP=1 {queries}")
            if not done.returncode:
                new, *stored = done.stdout.split()
                assert new not in self.rows, "a row is lost, and its number is given again"
                self.rows.add(new)
                assert self.rows <= set(stored), "rows are lost"
                return host
        return None

    def check(self):
        """Waits until the service runs and its database has answered three times in a row."""
        answers, noticed_at = [], time.monotonic()

        def serves():
            nonlocal noticed_at
            time.sleep(0.5)
            host, generations = self.answer(), self.generations()
            assert len(generations) == len(set(generations)), "two generations have written at once"
            if host or self.lab.api("GET", f"/v1/volume/csi/{self.name}/problems"):
                noticed_at = time.monotonic()
            assert time.monotonic() - noticed_at < UNNOTICED_SECONDS, "health is clean, but the database is silent"
            states = {
                one["State"] for one in self.lab.api("GET", "/v1/volumes/services") if one["VolumeID"] == self.name
            }
            answers.append(host if states & {"running", "failing"} else None)
            return answers[-3:] == [host] * 3 and host

        self.holder = until(serves, "the service runs, and its database answers", 150)

    def end(self):
        for host in self.hosts:
            if not host.is_on:
                host.boot()
            host.run(f"volstore service uninstall {self.name}")
            host.sh("docker ps -aq | xargs -r docker rm -f; podman rm -af -t 0")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST or FIRST) + 1))
def test_two_generations_never_write_at_once_and_a_healthy_service_has_all_its_rows(hosts, seed):
    story = Story(hosts, seed)
    try:
        story.install()
        story.check()
        # The last restart brings back whatever container still has a restart policy.
        for event in (*story.draw.sample(EVENTS, 3), "restart_engine"):
            getattr(story, event)()
            story.check()
    except AssertionError as error:
        error.add_note("\n".join([*story.told, *(host.journal(story.unit) for host in hosts if host.is_on)]))
        raise
    finally:
        story.end()
