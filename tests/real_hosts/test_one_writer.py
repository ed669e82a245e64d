"""A service runs once, however its container was started and whatever happens next, and upkeep doesn't disturb it.

A seed draws the start and the events. Other seeds run on request:
LAB_SEEDS=10-30 .venv/bin/python -m pytest tests/real_hosts/test_one_writer.py

The database is the host's PostgreSQL in a container. Beside it, the container appends its generation, which is new at
each start, to a file ten times a second. The laws are:

1. Two generations never write at once.
2. While health is clean, the database answers with all the rows that it has acknowledged.
3. A sound service with equal declarations is never stopped, and stays able to move. So upkeep begins no generation, and
   the move after the upkeep succeeds at the first try, and begins exactly one generation.

Every drawn service is sound, and both hosts have the same command, scripts and images. Faults may stop the service, so
the third law counts only from the moment at which the service has settled after them.
"""

import itertools
import json
import os
import random
import time

import pytest

from tests.real_hosts import wrecks
from tests.real_hosts.lab import until
from tests.real_hosts.project import install_compose
from tests.real_hosts.root import POSTGRESQL, SUITE

FIRST, _, LAST = os.environ.get("LAB_SEEDS", "49-50").partition("-")
"""The usual seeds draw the guide's kind of command and a Compose project, and no long wait."""
AS_POSTGRES = "/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups"
DATABASE = f"""\
me=$(cat /proc/sys/kernel/random/uuid)
while :; do echo $me >> $VOLUME/generations; sleep .1; done &
[ -e $VOLUME/made ] || {{ mkdir -p ${{DATA%/*}}; cp -a /empty $DATA; touch $VOLUME/made; }}
exec {AS_POSTGRES} {POSTGRESQL}/postgres -D $DATA -k /run/pg -c listen_addresses= -c shared_buffers=1MB -c fsync=off
"""
"""The lab's power cuts lose no page cache, so the database needn't sync."""
EMPTY = f"""\
install -d -o postgres /srv/empty; {AS_POSTGRES} {POSTGRESQL}/initdb --no-sync -A trust --wal-segsize 1 /srv/empty
echo 'create table rows (id serial)' | {AS_POSTGRES} {POSTGRESQL}/postgres --single -D /srv/empty postgres
"""
IMAGES = {"bb": "", "pg17": "/var/lib/postgresql/data", "pg18": "/var/lib/postgresql", "browser": "", "tool": ""}
"""The VOLUME of each image."""
LAYOUTS = (
    ("bb", "/data", "pg"),
    ("pg17", "/var/lib/postgresql/data", "pg"),
    ("pg18", "/var/lib/postgresql", "18/docker"),
    ("pg18", "/var/lib/postgresql/data", "pg"),
)
"""The image, the volume's path in the container, and the database's folder in the volume. The last layout is that of an
owner who has kept the old path with PGDATA, so that the volume lies inside the image's VOLUME."""
FAULTS = ("crash", "kill", "restart_engine", "maintenance", "by_hand", "power_cut", "restart_unit", "move")
UPKEEP = ("prune", "prune", "one_shot", "compose_run", "profile", "renew", "wreck")
MIGRATION = "if [ -e /tmp/work/slow ]; then sleep $(cat /tmp/work/slow); rm /tmp/work/slow; fi"
SLOW_SECONDS, AGED_SECONDS = 35, 65
"""volstore has limits of 30 s for a script's first container, and of 60 s for the containers of a fresh start."""
QUIET_SECONDS = 7
"""Within so many seconds, volstore has looked at the containers, and has acted on the end of one."""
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
    for image, path in IMAGES.items():
        declared = f"-c 'VOLUME {path}'" if path else ""
        a.sh(f"docker import -c 'ENV PATH=/bin IS={image}' {declared} /bb.tar {image}")
    a.sh(f"docker save {' '.join(IMAGES)} -o /srv/shared/images")
    b.sh("docker load -i /srv/shared/images")
    for host in hosts:
        host.sh("podman load -i /srv/shared/images")
    return hosts


class Story:
    def __init__(self, hosts, seed):
        self.hosts, self.lab, self.name, self.draw = hosts, hosts[0].lab, f"v{seed}", random.Random(seed)
        self.unit, self.told, self.rows = f"volstore-run-{self.name}", [], set()
        self.engine = self.draw.choice(("docker", "docker", "podman"))
        self.image, self.volume, folder = self.draw.choice(LAYOUTS)
        self.variables = {"VOLUME": self.volume, "DATA": f"{self.volume}/{folder}"}
        self.has_link, self.has_migration = self.draw.random() < 0.5, self.draw.random() < 0.6
        self.compose, self.container_name = "", ""
        self.lab.register(self.name)
        self.work = self.lab.shared / f"{self.name}.work"
        self.work.mkdir()
        self.holder = hosts[0]

    @property
    def standby(self):
        return next(host for host in self.hosts if host is not self.holder)

    # How the container is started.

    def mounts(self, *, by_name=False):
        source = self.name if by_name else self.draw.choice((self.name, f"/srv/{self.name}"))
        system = ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/etc/passwd:/etc/passwd:ro", "/etc/group:/etc/group:ro"]
        system += ["/usr/lib64:/lib64:ro"] if (self.lab.root / "usr/lib64").exists() else []
        own = [f"{source}:{self.volume}", "/srv/empty:/empty:ro", "/root/database:/db:ro", "/srv/sockets:/run/pg"]
        own += [f"/srv/{self.name}/live.pem:/live.pem:ro"] if self.has_link and not by_name else []
        # `install` refuses an unnamed volume around the database's folder.
        around = IMAGES[self.image] not in ("", self.volume) and not by_name
        return own + system + [f"/var/cache:{IMAGES[self.image]}"] * around

    def policy(self, *, is_seen=False):
        """podman 4 can't take a policy back, so only a command that volstore sees may have one there."""
        if self.engine == "podman" and SUITE == "bookworm" and not is_seen:
            return "no"
        return self.draw.choice(("no", "no", "always", "unless-stopped"))

    def database(self, options, policy, *, by_name=False):
        ending = f"--restart {policy}" if policy != "no" else self.draw.choice(("", "--rm"))
        given = f"{options} {ending} --network none --stop-signal INT -l of={self.name}"
        given += "".join(f" -e {name}={value}" for name, value in self.variables.items())
        return f"{self.engine} run {given} -v {' -v '.join(self.mounts(by_name=by_name))} {self.image} sh /db"

    def project(self, detach):
        """The migration has an image of its own. The job and the viewer start only on request."""
        work, other = [f"/srv/shared/{self.name}.work:/tmp/work"], {"network_mode": "none", "stop_signal": "SIGKILL"}
        db = {"image": self.image, "command": "sh /db", "network_mode": "none", "stop_signal": "SIGINT"}
        db |= {"restart": self.policy(), "volumes": self.mounts(), "labels": {"of": self.name}, "hostname": "db"}
        parts = {
            "db": db | {"environment": self.variables},
            "job": other | {"image": self.image, "profiles": ["jobs"], "depends_on": ["db"]},
            "viewer": other | {"image": "browser", "profiles": ["debug"], "command": "sleep 9999"},
        }
        if self.has_migration:
            command = ["sh", "-c", MIGRATION.replace("$", "$$")]
            parts["migration"] = other | {"image": "tool", "command": command, "volumes": work}
            parts["db"]["depends_on"] = {"migration": {"condition": "service_completed_successfully"}}
        file = json.dumps({"services": parts, "volumes": {self.name: {"external": True}}})
        self.write(f"/root/{self.name}.yaml", file)
        self.compose = f"docker compose -p {self.name} -f /root/{self.name}.yaml"
        return f"{self.compose} up {detach}"

    def write(self, path, text):
        self.told.append(f"{path}: {text}")
        for host in self.hosts:
            host.write(path, text, "755")

    def install(self):
        detach, in_script = self.draw.choice(("", "-d")), self.draw.random() < 0.5
        once = f"{self.engine} run --rm --network none -v /srv/shared/{self.name}.work:/tmp/work {self.image}"
        if self.engine == "docker" and self.draw.random() < 0.4:
            command = self.project(detach)
        elif in_script:
            command = f"{once} sh -c '{MIGRATION}'\n" * self.has_migration + self.database(detach, self.policy())
        else:
            self.has_migration, self.container_name = False, self.draw.choice(("", f"{self.name}-db"))
            named = f"--name {self.container_name}" if self.container_name else ""
            command = self.database(f"{detach} {named}", self.policy(is_seen=True))
        if in_script:
            self.write(f"/root/{self.name}", f"#!/bin/sh\n{command}\n")
            command = f"/root/{self.name}"
        hook = f"--on-start '{once} sleep 1'" if self.draw.random() < 0.2 else ""
        self.renew()
        for host in self.hosts:
            host.sh(f"{self.engine} volume create --driver volstore {self.name}")
        if self.draw.random() < 0.3:  # The owner has run the database without a service until now.
            self.type(self.database("-d", self.policy(), by_name=True))
        for host in self.hosts:
            options = f"--stop-signal INT {hook}"
            self.type(f"cd /; volstore service install {options} {self.name} /srv/{self.name} -- {command}", host)

    def type(self, command, host=None):
        self.told.append(f"{(host or self.holder).name}$ {command}")
        return (host or self.holder).sh(command)

    # Faults, and work that may stop the service.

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
        options = f"-l helper --network none --restart {self.policy()} --stop-timeout 0 -v {source}"
        self.type(f"{self.engine} run -d {options} browser sleep 9999")

    def power_cut(self):
        """Half of the time the standby takes over before the host is back."""
        host, is_fenced = self.holder, self.draw.random() < 0.5
        self.told.append(f"{host.name} loses power{', and is fenced' if is_fenced else ''}")
        host.power_cut()
        if is_fenced:
            self.lab.volstore("node", "fence", "--force", "--yes", host.name)
            self.check()
        host.boot()
        if is_fenced:
            until(lambda: not host.run(f"volstore node fence --off {host.name}").returncode, "the fence ends")

    def move(self):
        """A move may be refused, as while the standby's unit restarts."""
        self.type(f"volstore service move --detach {self.name} {self.standby.name} || true")

    # Upkeep, which must not stop the service.

    def prune(self):
        """A prune fails at some wrecks. podman's prune of volumes would also forget the volume's name."""
        whats = ("system prune", "container prune", *(["system prune --volumes"] * (self.engine == "docker")))
        self.type(f"{self.engine} {self.draw.choice(whats)} -f || true", self.draw.choice((self.holder, *self.hosts)))

    def one_shot(self):
        """On the holder the container may have the volume, as for a dump or a repair."""
        host, mount = self.draw.choice(
            [(self.standby, ""), (self.holder, "")]
            + [(self.holder, f"-v {path}{self.name}:/data{mode}") for path in ("", "/srv/") for mode in ("", ":ro")]
        )
        image, ending = self.draw.choice((self.image, "tool")), self.draw.choice(("", "--rm"))
        self.type(f"{self.engine} run {ending} --network none {mount} {image} sleep 2", host)

    def compose_run(self):
        """A job may fail, and may still run at the next move."""
        job = self.draw.choice(("--rm job true", "job false", "--rm --no-deps db sleep 2", "-d --rm job sleep 20"))
        self.type(f"{self.compose} run -T {job} || test $? = 1") if self.compose else self.one_shot()

    def profile(self):
        self.type(f"{self.compose} --profile debug up -d viewer") if self.compose else self.one_shot()

    def renew(self):
        """As certbot does, this points a link on the volume to a new file."""
        folder, file = self.lab.shared / self.name, f"{self.draw.random()}.pem"
        self.told.append(f"live.pem points to {file}")
        (folder / file).touch()
        (folder / "new.pem").symlink_to(file)
        (folder / "new.pem").rename(folder / "live.pem")

    def wreck(self):
        """The wreck has the service's path and a restart policy. On the standby it also has the command's name."""
        host, is_stuck = self.draw.choice(self.hosts), self.draw.random() < 0.5
        options = f"--network none --restart unless-stopped -v /srv/{self.name}:/data"
        if host is self.standby and self.container_name:
            self.type(f"{self.engine} rm -f {self.container_name} || true", host)
            options += f" --name {self.container_name}"
        # A standby that has never served lacks the path, which podman needs. One that has served has blocked the path.
        self.type(f"ls -d /srv/{self.name} || mkdir /srv/{self.name}", host)
        id = self.type(f"{self.engine} create {options} {self.image} true", host).split()[-1]
        if self.engine == "docker" and is_stuck:
            with wrecks.stuck(host, id):
                self.told.append("its removal fails")
        else:
            self.told.append("it loses its storage")
            wrecks.lose_storage(host, self.engine, id)

    # The laws.

    def generations(self):
        file = self.lab.shared / self.name / "generations"
        return [each for each, _ in itertools.groupby(file.read_text().split("\n")[:-1] if file.exists() else ())]

    def problems(self):
        return self.lab.api("GET", f"/v1/volume/csi/{self.name}/problems")

    def queue(self):
        """Each host's state, followed by whatever keeps the host from serving."""
        rows = self.lab.api("GET", f"/v1/standbys?volume_id={self.name}")
        return {row["NodeName"]: row["State"] + row["Obstacle"] + row["Difference"] + row["Unready"] for row in rows}

    def is_ready_to_move(self):
        return self.queue() == {self.holder.name: "holding", self.standby.name: "waiting"}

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
            # The service has no health check, so volstore can't tell a script's migration from its database.
            if host or self.problems() or (self.work / "slow").exists():
                noticed_at = time.monotonic()
            assert time.monotonic() - noticed_at < UNNOTICED_SECONDS, "health is clean, but the database is silent"
            states = {
                one["State"] for one in self.lab.api("GET", "/v1/volumes/services") if one["VolumeID"] == self.name
            }
            answers.append(host if states & {"running", "failing"} else None)
            return answers[-3:] == [host] * 3 and host

        self.holder = until(serves, "the service runs, and its database answers", 150)

    def settle(self):
        """Waits until no fault has any effect left. The owner removes the companions, which would keep the volume."""
        for host in self.hosts:
            self.type(f"for id in $({self.engine} ps -aqf label=helper); do {self.engine} rm -f $id; done", host)

        def is_quiet():
            self.check()
            before = self.generations()
            time.sleep(QUIET_SECONDS)
            return self.is_ready_to_move() and self.generations() == before and self.answer() is self.holder

        until(is_quiet, "the service has settled, and has a standby", 150)

    def keep_up(self):
        """Does some upkeep, and then moves the service."""
        until(self.is_ready_to_move, "the standby is ready")
        before, new = self.generations(), self.standby
        if self.draw.random() < 0.15:
            self.told.append("a minute passes")
            time.sleep(AGED_SECONDS)
        for event in self.draw.sample(UPKEEP, 4):
            getattr(self, event)()
        time.sleep(QUIET_SECONDS)
        assert (self.generations(), self.answer()) == (before, self.holder), "upkeep has stopped the service"
        assert self.is_ready_to_move(), f"upkeep has taken the failover away: {self.queue()}"
        if self.draw.random() < 0.3 and self.has_migration:
            self.told.append("the next migration is slow")
            (self.work / "slow").write_text(str(SLOW_SECONDS))
        self.type(f"volstore service move {self.name} {new.name}")
        self.check()
        assert (self.holder, self.generations()[:-1]) == (new, before), "the move hasn't started the service once"
        until(self.is_ready_to_move, "the former holder is ready to take the service back")

    def end(self):
        """The standby goes first. Otherwise it would take over, and its uninstall would kill the conmon of a hook's
        container, which podman then fails to remove."""
        for host in (self.standby, self.holder):
            if not host.is_on:
                host.boot()
            host.run(f"volstore service uninstall {self.name}")
            host.sh("docker ps -aq | xargs -r docker rm -f; podman rm -af -t 0")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST or FIRST) + 1))
def test_a_service_runs_once_keeps_its_rows_and_outlasts_upkeep(hosts, seed):
    story = Story(hosts, seed)
    try:
        story.install()
        story.check()
        story.keep_up()
        # The last restart brings back whatever container still has a restart policy.
        for event in (*story.draw.sample(FAULTS, 3), "restart_engine"):
            getattr(story, event)()
            story.check()
        story.settle()
        story.keep_up()
    except AssertionError as error:
        told = [*story.told, str(story.queue()), str(story.problems())]
        error.add_note("\n".join([*told, *(host.journal(story.unit) for host in hosts if host.is_on)]))
        raise
    finally:
        story.end()
