"""A service runs once, however its container was started and whatever happens next.

A seed draws the start and the events. Other seeds run on request:
LAB_SEEDS=10-30 .venv/bin/python -m pytest tests/hosts/test_one_writer.py

The database appends its generation, which is new at each start, to a file ten times a second. Those lines are its rows.
"""

from __future__ import annotations

import itertools
import os
import random
import time

import pytest

from tests.hosts.lab import until

FIRST, _, LAST = os.environ.get("LAB_SEEDS", "1-2").partition("-")
DATABASE = "trap exit TERM; me=$(cat /proc/sys/kernel/random/uuid); "
DATABASE += "while :; do echo $me >> /data/rows; echo $me >> /acknowledged; sleep .1; done"
EVENTS = ("crash", "kill", "restart_engine", "maintenance", "helper", "power_cut", "restart_unit")


@pytest.fixture(scope="module")
def host(module_lab):
    module_lab.start_server()
    (host,) = module_lab.nodes("a")
    host.write("/etc/systemd/system/docker.service.d/often.conf", "[Unit]\nStartLimitIntervalSec=0\n")
    host.sh("systemctl daemon-reload; systemctl enable docker")
    host.engine("docker")
    host.sh("docker import -c 'ENV PATH=/bin' /bb.tar helper")
    host.write("/root/database", DATABASE)
    return host


class Story:
    def __init__(self, host, seed):
        self.host, self.lab, self.name, self.draw = host, host.lab, f"v{seed}", random.Random(seed)
        self.unit, self.told = f"volstore-run-{self.name}", []
        self.lab.register(self.name)
        (self.lab.shared / f"{self.name}.acknowledged").touch()

    def database(self, *options):
        source = self.draw.choice((self.name, f"/srv/{self.name}"))
        policy = self.draw.choice(("", "--rm", "--restart always", "--restart unless-stopped"))
        mounts = f"-v {source}:/data -v /root/database:/database -v /srv/shared/{self.name}.acknowledged:/acknowledged"
        given = f"--network none --volume-driver volstore -l of={self.name} {policy} {' '.join(options)}"
        self.told.append(f"docker run {given} {mounts} bb sh /database")
        return self.told[-1]

    def install(self):
        command = self.database(self.draw.choice(("", "-d")))
        if self.draw.random() < 0.5:
            self.host.write(f"/root/{self.name}", f"#!/bin/sh\n{command}\n", "755")
            self.told.append(command := f"/root/{self.name}")
        self.host.sh(f"cd /; volstore service install {self.name} /srv/{self.name} -- {command}")

    def on_database(self, verb):
        self.host.sh(f"docker ps -qf label=of={self.name} | xargs -r docker {verb}")

    def crash(self):
        self.on_database("kill")

    def kill(self):
        self.host.sh(f"systemctl kill --kill-whom=main -s KILL {self.unit}")

    def restart_engine(self):
        self.host.sh("systemctl restart docker")

    def restart_unit(self):
        self.host.sh(f"systemctl restart {self.unit}")

    def maintenance(self):
        """The owner starts the database by hand, and forgets it."""
        self.host.sh(f"volstore service maintain {self.name}")
        self.on_database("stop")
        command = self.database("-d")
        self.host.sh(f"{command}; volstore service start --detach {self.name}")

    def helper(self):
        source = self.draw.choice((f"{self.name}:/data", f"/srv/{self.name}:/data", f"/srv/{self.name}:/data:ro"))
        options = f"--network none --restart unless-stopped --stop-timeout 0 --volume-driver volstore -v {source}"
        self.host.sh(f"docker run -d {options} helper sleep 9999")

    def power_cut(self):
        self.host.boot()

    def lines(self, path):
        file = self.lab.shared / path
        return file.read_text().split("\n")[:-1] if file.exists() else []

    def check(self):
        """The service comes back, and its database writes, alone and with all its rows. After three events, health may
        rightly still call the service failing."""

        def serves():
            before = len(self.lines(f"{self.name}/rows"))
            time.sleep(1)
            found = self.lab.api("GET", "/v1/volumes/services")
            is_up = any(one["VolumeID"] == self.name and one["State"] in ("running", "failing") for one in found)
            return is_up and len(self.lines(f"{self.name}/rows")) > before

        until(lambda: serves() and serves(), "the service runs, and its database writes", 120)
        acknowledged, rows = self.lines(f"{self.name}.acknowledged"), self.lines(f"{self.name}/rows")
        generations = [generation for generation, _ in itertools.groupby(rows)]
        assert len(generations) == len(set(generations)), "two generations have written at once"
        assert all(rows.count(each) >= acknowledged.count(each) for each in set(acknowledged)), "rows are lost"


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST or FIRST) + 1))
def test_two_generations_never_write_at_once_and_a_running_service_has_all_its_rows(host, seed):
    story = Story(host, seed)
    try:
        story.install()
        story.check()
        for event in story.draw.sample(EVENTS, 3):
            story.told.append(event)
            getattr(story, event)()
            story.check()
        story.restart_engine()  # That brings back whatever container still has a restart policy.
        story.check()
    except AssertionError as error:
        error.add_note("\n".join(story.told))
        raise
    finally:
        host.sh(f"volstore service uninstall {story.name}; docker ps -aq | xargs -r docker rm -f")
