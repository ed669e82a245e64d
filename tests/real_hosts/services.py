"""Two hosts with Docker, Compose and podman, and a service on them whose images are stand-ins made of busybox."""

import itertools
import json
import shutil

import pytest

from tests.process.builds import BEFORE_0_8, release
from tests.real_hosts.lab import until
from tests.real_hosts.project import install_compose

OLD_DATA, NEW_DATA = "/var/lib/postgresql/data", "/var/lib/postgresql/18/docker"
IMAGES = {
    "postgres:17.6-trixie": (OLD_DATA, OLD_DATA),
    "postgres:17.7-trixie": (OLD_DATA, OLD_DATA),
    "postgres:18": (NEW_DATA, "/var/lib/postgresql"),
    "app:1": ("/data", ""),
    "app:above": ("/data/app", "/data"),
    "app:cache": ("/data", "/data/cache"),
    "app:two": ("/database", '["/srv", "/database"]'),
    "broker": ("/data/HOST", "/data"),
    "tool": ("/data", ""),
}
"""For each image, the folder into which its program writes, and its VOLUME. HOST stands for the host name."""
_PROGRAM = """\
trap exit TERM INT; DATA=$(echo $DATA | sed s/HOST/$(hostname)/)
mkdir -p $DATA; echo $IMAGE >> $DATA/starts || exit; while :; do sleep 0.2; done"""
_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def hosts(module_lab):
    module_lab.start_server()
    a, b = hosts = module_lab.nodes("a", "b")
    for host in hosts:
        host.write("/etc/systemd/system/docker.service.d/often.conf", "[Unit]\nStartLimitIntervalSec=0\n")
        host.sh("systemctl daemon-reload; systemctl start docker")
        install_compose(host)
    a.write("/root/more/bin/serve", f"#!/bin/sh\n{_PROGRAM}\n", "755")
    a.write("/root/more/bin/pg_isready", "#!/bin/sh\ntest -e $DATA/starts\n", "755")
    a.sh("cp /bb.tar /root; tar -C /root/more -rf /root/bb.tar ./bin/serve ./bin/pg_isready")
    for image, (data, volume) in IMAGES.items():
        settings = f"-c 'ENV PATH=/bin DATA={data} IMAGE={image}' -c 'CMD [\"serve\"]'"
        settings += f" -c 'VOLUME {volume}'" if volume else ""
        a.sh(f"docker import {settings} /root/bb.tar {image}")
    a.sh(f"docker save {' '.join(IMAGES)} -o /srv/shared/images")
    b.sh("docker load -i /srv/shared/images")
    return hosts


class Service:
    """A service on a volume of its own. Its directory /etc/NAME is on both hosts."""

    def __init__(self, hosts):
        self.hosts, self.lab, self.name = hosts, hosts[0].lab, f"v{next(_NUMBERS)}"
        self.path, self.directory, self.unit = f"/srv/{self.name}", f"/etc/{self.name}", f"volstore-run-{self.name}"
        self.files = self.lab.shared / self.name
        self.lab.register(self.name)
        for host in hosts:
            host.sh(f"mkdir {self.directory}")

    def type(self, host, command):
        return host.sh(f"cd {self.directory}; {command}")

    def install(self, command, options="", *, on=None):
        """Returns what the first host has printed."""
        typed = f"volstore service install {options} {self.name} {self.path} -- {command}"
        printed = [self.type(host, typed) for host in on or self.hosts]
        assert "0.4.0" not in "".join(printed)
        return printed[0]

    def refused(self, command, options="", *, on=None):
        """Returns the refusal of an install."""
        host = on or self.hosts[0]
        done = host.run(f"cd {self.directory}; volstore service install {options} {self.name} {self.path} -- {command}")
        assert done.returncode, done.stdout
        return done.stdout

    def install_unchecked(self, command):
        """Release 0.7.1 installs what `install` refuses today. The units run today's code, as after an upgrade."""
        if not (self.lab.shared / "unchecked").exists():
            shutil.copytree(release(BEFORE_0_8), self.lab.shared / "unchecked", symlinks=True)
        typed = f"PYTHONPATH=/srv/shared/unchecked volstore service install {self.name} {self.path} -- {command}"
        for host in self.hosts:
            self.type(host, typed)

    def write(self, name, text, *, on=None):
        for host in on or self.hosts:
            host.write(f"{self.directory}/{name}", text, "755")

    def compose(self, volumes=None, **parts):
        usual = {"network_mode": "none", "stop_grace_period": "1s"}
        parts = {name: usual | {"hostname": name} | part for name, part in parts.items()}
        self.write("compose.yaml", json.dumps({"services": parts, "volumes": volumes or {}}))

    def move(self, host):
        until(lambda: host.name in self.rows(), f"{host.name} is in the queue")
        return host.sh(f"volstore service move {self.name} {host.name}")

    def refusal(self, host):
        done = host.run(f"volstore service move {self.name} {host.name}")
        assert done.returncode, done.stdout
        return done.stdout

    def rows(self):
        return {row["NodeName"]: row for row in self.lab.api("GET", f"/v1/standbys?volume_id={self.name}")}

    def runs_on(self, host):
        row = self.rows().get(host.name)
        return row is not None and row["State"] == "holding" and not row["Unready"]

    def starts(self, folder="."):
        """The image of each container that has started on the volume."""
        file = self.files / folder / "starts"
        return file.read_text().split() if file.exists() else []

    def problems(self, *, notices=False):
        """The texts and cures of each kind."""
        found = {}
        for one in self.lab.api("GET", f"/v1/volume/csi/{self.name}/problems?notices={json.dumps(notices)}"):
            found[one["Kind"]] = f"{found.get(one['Kind'], '')}{one['Text']}\n{one.get('Cure', '')}\n"
        return found

    def has(self, kind, words="", seconds=60):
        """Waits for a problem or a notice, and returns its text."""

        def text():
            found = self.problems(notices=True).get(kind, "")
            return words in found and found

        return until(text, f"health has {kind} with {words!r}", seconds)

    def is_healthy(self):
        until(lambda: not self.problems(), "health is clean")


@pytest.fixture
def service(hosts):
    made = Service(hosts)
    try:
        yield made
    finally:
        hosts[0].run(f"volstore service stop --yes --detach {made.name}")
        for host in hosts:
            host.run(f"systemctl disable --now {made.unit}")
            host.sh("systemctl start docker; docker ps -aq | xargs -r docker rm -fv; podman rm -af -t 0")
