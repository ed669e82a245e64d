"""Which containers belong to a service of `volstore run`, and what happens to them, with real Docker and podman."""

import contextlib
import itertools
import json
import time

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.project import install_compose
from volstore.hosts.run.containers.survey import LOOK_SECONDS

UNIT = """\
[Service]
Type=notify
WorkingDirectory=/root
ExecStart=/opt/volstore/bin/volstore run {arguments}
KillMode=mixed
Delegate=yes
"""
WRITER = "trap 'echo stops >> /data/log; exit' TERM; echo starts >> /data/log; "
WRITER += "while :; do echo >> /data/ticks; sleep .1; done"
COMPOSE = """\
services:
  writer:
    image: bb
    network_mode: none
    restart: always
    command: [sh, -c, "{writer}"]
    volumes: ["data:/data"]
volumes:
  data:
    driver_opts: {{type: none, o: bind, device: {path}}}
"""
HOLD = "touch /run/held; while [ -e /run/held ]; do sleep 0.2; done"
HOOK = {"path": "/bin/sh", "args": ["sh", "-c", HOLD]}
_NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def host(module_lab):
    module_lab.start_server()
    (host,) = module_lab.nodes("a")
    host.sh("""sed -i 's/^{/{"live-restore": true, /; s/=cgroupfs/=systemd/' /etc/docker/daemon.json""")
    host.write("/etc/systemd/system/docker.service.d/often.conf", "[Unit]\nStartLimitIntervalSec=0\n")
    host.sh("systemctl daemon-reload")
    for engine in ("docker", "podman"):
        host.engine(engine)
        host.sh(f"{engine} import -c 'ENV PATH=/bin' -c 'ENV IS=browser' /bb.tar browser")
    install_compose(host)
    return host


class Service:
    """A service on a volume of its own. Its container notes its starts and stops, and ticks in between."""

    def __init__(self, host):
        self.host, self.lab, self.name = host, host.lab, f"v{next(_NUMBERS)}"
        self.path = f"/srv/{self.name}"
        self.lab.register(self.name)
        self.files = self.lab.shared / self.name / "sub"
        self.files.mkdir()

    def container(self, engine, options, source=None):
        mount = source or f"{self.path}/sub:/data"
        return f'{engine} run --name {self.name} --network none {options} -v {mount} bb sh -c "{WRITER}"'

    def compose(self, up):
        self.host.write(f"/root/{self.name}.yaml", COMPOSE.format(writer=WRITER, path=f"{self.path}/sub"))
        return f"docker compose -p {self.name} -f /root/{self.name}.yaml {up}"

    def start(self, command, path=None):
        self.begin(command, path)
        self.writes()

    def begin(self, command, path=None):
        arguments = f"{self.name} {path or self.path} -- {command}"
        self.host.write(f"/etc/systemd/system/{self.name}.service", UNIT.format(arguments=arguments))
        self.host.sh(f"systemctl daemon-reload; systemctl start {self.name}")

    def log(self):
        return (self.files / "log").read_text().split()

    def ticks(self):
        return (self.files / "ticks").stat().st_size if (self.files / "ticks").exists() else 0

    def writes(self):
        before = self.ticks()
        until(lambda: self.ticks() > before + 1, "the container writes")

    def is_silent(self):
        before = self.ticks()
        time.sleep(1)
        return self.ticks() == before

    def says(self, text):
        until(lambda: text in self.host.journal(self.name), f"volstore run says {text}")

    def is_detached(self):
        status = f"systemctl show -P StatusText {self.name}"
        until(lambda: "its containers go on" in self.host.sh(status), "the command has ended")

    def kill(self):
        self.host.sh(f"systemctl kill --kill-whom=main -s KILL {self.name}")

    def has_left(self):
        until(lambda: self.name not in self.host.sh("volstore mounts"), "the volume has left")
        assert self.is_silent()


@pytest.fixture
def service(host):
    made = Service(host)
    yield made
    host.sh(f"systemctl stop {made.name}; systemctl start docker")
    for engine, options in (("docker", ""), ("podman", "-t 0")):
        host.sh(f"{engine} ps -aq -f label=of={made.name} | xargs -r {engine} rm -f {options}")


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_a_container_that_a_script_has_detached_is_the_service(host, service, engine):
    options = "-d --restart always" + (" --replace" if engine == "podman" else "")
    host.write("/root/start", f"#!/bin/sh\n{service.container(engine, options)}\n", "755")
    service.start("/root/start")
    service.says("its containers go on")
    host.sh(f"systemctl stop {service.name}")
    assert host.sh(f"systemctl show -P Result {service.name}") == "success\n"
    service.has_left()
    assert host.run(f"{engine} start {service.name}").returncode
    assert service.log() == ["starts", "stops"]

    service.start(f"{engine} start {service.name}")
    service.is_detached()
    service.kill()
    service.has_left()
    # `docker start` succeeds for as long as Docker takes the container for running.
    until(lambda: not host.sh(f"docker ps -qf name={service.name}"), "Docker has noticed the container's end")
    assert host.run(f"{engine} start {service.name}").returncode
    assert service.log() == ["starts", "stops", "starts"]

    service.start("/root/start" if engine == "podman" else f"docker start {service.name}")
    service.is_detached()
    host.sh(f"{engine} stop {service.name}")
    until(lambda: host.run(f"systemctl is-active {service.name}").returncode, "the run ends with its container")
    host.sh(
        f"volstore mount {service.name} {service.path}; test -e {service.path}/sub; volstore unmount {service.path}"
    )
    assert host.run(f"{engine} start {service.name}").returncode


def test_a_project_with_a_named_volume_outlasts_its_daemon_but_not_its_run(host, service):
    service.start(service.compose("up"))
    host.sh("systemctl restart docker")
    service.writes()
    time.sleep(3)
    service.writes()
    assert service.log() == ["starts"]

    host.sh("systemctl stop docker.socket docker")
    service.kill()
    service.has_left()
    host.sh("systemctl start docker")
    assert host.sh("docker ps -q") == ""
    # Docker 20.10 has now miscounted the named volume's users, and would never unmount it again.
    host.sh(f"{service.compose('down')}; systemctl restart docker")

    service.start(service.compose("up -d"))
    host.sh(f"systemctl stop {service.name}")
    service.has_left()
    assert service.log() == ["starts", "starts", "stops"]


@pytest.mark.parametrize("up", ["up", "up -d"])
def test_a_project_gets_its_grace_period_although_the_run_and_its_unit_would_wait_less(host, service, up):
    command = service.compose(up)
    file = f"/root/{service.name}.yaml"
    host.sh(f"sed -i 's/echo stops/sleep 6; &/; s/^    image: bb/&\\n    stop_grace_period: 3m/' {file}")
    hurried = (
        'from volstore.cli.attachments.run import run; run.context_settings["default_map"] = {"stop_timeout": "1s"}'
    )
    host.write("/root/hurried", f"#!/opt/volstore/bin/python\n{hurried}; exit(run(standalone_mode=False))\n", "755")
    start = f"ExecStart=\nExecStart=/root/hurried {service.name} {service.path} -- {command}"
    host.write(f"/etc/systemd/system/{service.name}.service.d/x.conf", f"[Service]\nTimeoutStopSec=5\n{start}\n")
    service.start(command)
    assert host.sh(f"systemctl stop {service.name}; systemctl show -P Result {service.name}") == "success\n"
    assert service.log() == ["starts", "stops"]


def test_the_project_of_a_script_is_found_by_its_label_and_its_crashes_are_named(host, service):
    host.write("/root/start", f"#!/bin/sh\n{service.compose('up -d')}\n", "755")
    for name, command in (("idle", "sleep 600"), ("broken", "/bin/false")):
        part = f"{name}: {{image: bb, network_mode: none, restart: always, stop_signal: KILL, command: {command}}}"
        host.sh(f"sed -i '1a\\  {part}' /root/{service.name}.yaml")
    service.start("/root/start")
    route = f"/v1/volume/csi/{service.name}/problems"
    until(lambda: "broken-1 keeps crashing" in str(host.lab.api("GET", route)), "health names the container")
    host.sh(f"systemctl stop {service.name}; systemctl restart docker")
    assert host.sh(f"docker ps -qf name={service.name}-") == ""


def test_a_container_that_runs_on_the_bare_directory_is_replaced(host, service):
    host.sh(service.container("docker", "-d --restart always", f"{service.path}:/volume --tmpfs /data"))
    bare = host.sh("docker ps -q")
    service.start(service.compose("up"))
    assert bare not in host.sh("docker ps -q")


def test_a_service_without_a_path_has_containers_too(host, service):
    host.write("/root/start", f"{service.container('docker', '', '$VOLSTORE_PATH/sub:/data')}\n")
    service.start("sh -c 'docker version >/dev/null; sh /root/start'", path="-")
    service.kill()
    service.has_left()


def test_other_users_of_the_volume_and_of_the_host_are_left_alone(host, service):
    service.start(service.container("docker", "--rm"))
    others = {"by-name": f"--volume-driver volstore -v {service.name}:/data", "monitor": "-v /:/host:rslave"}
    others |= {"copy": "-v /:/host:ro", "neighbour": "-v /srv/shared:/shared", "follower": "-v /srv:/s:rslave"}
    for name, options in others.items():
        image = "browser" if name == "by-name" else "bb"
        host.sh(f"docker run -d --name {name} --network none {options} {image} sleep 600")
    time.sleep(LOOK_SECONDS)
    try:
        service.kill()
        until(lambda: host.run(f"test -L {service.path}").returncode == 0, "the path is blocked")
        assert service.is_silent()
        until(lambda: set(host.sh("docker ps --format '{{.Names}}'").split()) == set(others), "only the others run")
    finally:
        host.sh(f"docker rm -f {' '.join(others)}")
    service.has_left()


def by_name(host, service, options="", *, engine="docker", in_script=False):
    """Start a service whose container names its volume, between a reader of the same image and a companion, which
    do so too. Returns a function that lists the service's running containers, and checks that the others still run."""
    host.sh(f"{engine} volume create --driver volstore {service.name}")
    run = f"{engine} run --network none -v {service.name}:/data -l of={service.name}"
    command = f'{run} -l role=service {options} bb sh -c "{WRITER}"'
    host.write("/root/start", f"#!/bin/sh\n{command}\n", "755")
    service.files = service.files.parent
    host.sh(f"{run.replace(':/data', ':/data:ro')} -d -l role=other bb sleep 600")
    service.start("/root/start" if in_script else command)
    holds = f"grep -rh '\"{service.name}\"' /var/lib/volstore/node/holds"
    until(lambda: f'"containers":[["{engine}"' in host.sh(holds), "the node agent knows the service's container")
    host.sh(f"{run} -d -l role=other browser sleep 600")

    def running():
        listed = f"{engine} ps -q -f label=of={service.name} -f label=role="
        assert len(host.sh(f"{listed}other").split()) == 2
        return host.sh(f"{listed}service").split()

    return running


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_a_container_that_a_script_runs_on_the_volumes_name_stops_with_the_service(host, service, engine):
    running = by_name(host, service, engine=engine, in_script=True)
    host.sh(f"systemctl restart {service.name}")
    until(lambda: service.log().count("starts") == 2, "the service has started again")
    assert service.log() == ["starts", "stops", "starts"]
    assert len(running()) == 1


def test_a_container_that_names_the_volume_ends_with_its_killed_client(host, service):
    running = by_name(host, service, in_script=True)
    processes = f"$(find /sys/fs/cgroup/system.slice/{service.name}.service -path '*/command/cgroup.procs')"
    host.sh(f"for pid in $(cat {processes}); do if grep -qx docker /proc/$pid/comm; then kill -9 $pid; fi; done")
    until(lambda: not running(), "the container has ended")
    assert service.log() == ["starts", "stops"]


def test_a_container_that_names_the_volume_ends_with_its_killed_run(host, service):
    running = by_name(host, service, in_script=True)
    host.sh("systemctl restart volstore-node")
    service.kill()
    until(lambda: not running(), "the container has ended")
    assert service.is_silent()


def test_a_script_that_has_detached_an_unseen_container_does_not_start_a_second_writer(host, service):
    options = f"--network none --volume-driver volstore -v {service.name}:/data -l of={service.name}"
    host.write("/root/start", f'#!/bin/sh\ndocker start $(docker create {options} bb sh -c "{WRITER}")\n', "755")
    service.files = service.files.parent
    service.start("/root/start")
    service.is_detached()
    host.sh(f"systemctl restart {service.name}")
    until(lambda: service.log().count("starts") == 2, "the service has started again")
    assert service.log() == ["starts", "stops", "starts"]


def test_the_barrier_stops_a_forgotten_copy_of_the_service_and_spares_a_companion(host, service):
    run = f"docker run -d --network none --restart always -l of={service.name} --volume-driver volstore"
    service.files = service.files.parent
    host.sh(f'{run} --name former -v {service.name}:/data bb sh -c "{WRITER}"')
    host.sh(f"{run} --name browser --stop-timeout 0 -v {service.name}:/data browser sleep 600")
    service.begin(service.container("docker", "--rm", f"{service.path}:/data"))
    until(lambda: service.log() == ["starts", "stops", "starts"], "the service has replaced the container")
    service.says("the container former is in the way")

    # The owner tries something by hand during a maintenance, and forgets that container too.
    host.sh(f"volstore service maintain {service.name}; docker stop {service.name}")
    service.says("the command starts when the maintenance ends")
    host.sh(f'{run} --name trial -v {service.path}:/data browser sh -c "{WRITER}"')
    host.sh(f"{run} --name watcher --stop-timeout 0 -v {service.path}:/data:ro bb sleep 600")
    host.sh(f"volstore service start {service.name}")
    until(lambda: service.log() == ["starts", "stops"] * 3 + ["starts"], "the service has replaced the trial")
    shown = host.sh(
        "docker inspect -f '{{.State.Status}}:{{.HostConfig.RestartPolicy.Name}}' former trial browser watcher"
    )
    assert shown.split() == ["exited:no", "exited:no", "running:always", "running:always"]


def test_a_job_stops_its_own_container_and_no_other_that_names_the_volume(host, service):
    run = f"docker run --network none --stop-timeout 1 -l of={service.name} --volume-driver volstore"
    run += f" -v {service.name}:/data"
    service.files = service.files.parent
    host.sh(f"{run} -d browser sleep 600")
    host.write("/root/start", f'#!/bin/sh\n{run} bb sh -c "{WRITER}"\n', "755")
    host.write(f"/etc/systemd/system/{service.name}.service.d/job.conf", "[Service]\nType=simple\n")
    service.start("/root/start")
    host.sh(f"{run} -d bb sleep 600; systemctl stop {service.name}")
    assert (service.log(), len(host.sh(f"docker ps -qf label=of={service.name}").split())) == (["starts", "stops"], 2)


@pytest.mark.parametrize(("in_script", "by_link"), [(False, False), (True, False), (True, True)])
def test_docker_does_not_bring_back_the_unnamed_container_of_an_earlier_turn(host, service, in_script, by_link):
    options = f"-d --restart always -l of={service.name}"
    host.sh(f"ln -s {service.path}/sub /link-{service.name}")
    source = f"/link-{service.name}:/data" if by_link else None
    command = service.container("docker", options, source).replace(f"--name {service.name}", "")
    host.write("/root/start", f"#!/bin/sh\n{command}\n", "755")
    listed = f"docker ps -q -f label=of={service.name}"
    service.start("/root/start" if in_script else command)
    policy = f"docker inspect -f '{{{{.HostConfig.RestartPolicy.Name}}}}' $({listed})"
    until(
        lambda: host.sh(policy).strip() == ("unless-stopped" if in_script and not by_link else "no"),
        "the policy is safe",
    )
    host.sh(f"systemctl restart {service.name}")
    until(lambda: service.log().count("starts") == 2, "the service has started again")
    host.sh("systemctl restart docker")
    assert len(host.sh(listed).split()) == 1


def test_a_container_that_is_just_starting_is_not_stopped_with_the_service(host, service):
    """The hook holds the container at the moment when it still has all the host's mounts."""
    file = {"version": "1.0.0", "hook": HOOK, "when": {"always": True}, "stages": ["createRuntime"]}
    host.write("/root/hooks/hold.json", json.dumps(file))
    service.start(service.container("docker", "--rm"))
    other = "podman --hooks-dir /root/hooks run --rm --network none bb /bin/true"
    host.sh(f"({other}; echo $? > /root/status) >/root/output 2>&1 &")
    until(lambda: host.run("test -e /run/held").returncode == 0, "the container is held")
    try:
        host.sh(f"systemctl stop --no-block {service.name}")
        until(lambda: host.run(f"test -L {service.path}").returncode == 0, "the path is blocked")
    finally:
        host.sh("rm /run/held")
    assert until(lambda: host.run("cat /root/status 2>/dev/null").stdout, "the container has ended") == "0\n"


@contextlib.contextmanager
def held_in_runc(host, service, script, *, in_script=False):
    """Start the guide's kind of service. The script runs before the first `runc create`, and must lead to HOLD."""
    runc = host.sh("command -v runc").strip()
    once = f'case " $* " in *" create "*) if rm /run/armed 2>/dev/null; then {script}; fi;; esac'
    host.write("/root/wrapper", f'#!/bin/sh\n{once}\nexec /root/runc "$@"\n', "755")
    host.sh(f"cp -n {runc} /root/runc; mount --bind /root/wrapper {runc}; touch /run/armed")
    try:
        command = service.container("docker", "--rm").replace("--name ", "-l of=")
        host.write("/root/start", f"#!/bin/sh\n{command}\n", "755")
        service.begin("/root/start" if in_script else command)
        until(lambda: host.run("test -e /run/held").returncode == 0, "the container is held")
        yield
    finally:
        host.sh(f"rm -f /run/held; umount -l {runc}")


def test_a_container_that_is_being_created_ends_with_its_killed_run(host, service):
    with held_in_runc(host, service, f"""sed -i 's|"prestart":\\[|&{json.dumps(HOOK)},|' config.json"""):
        service.kill()
        until(lambda: host.run(f"test -L {service.path}").returncode == 0, "the path is blocked")
    service.has_left()


@pytest.mark.parametrize("in_script", [False, True])
def test_a_container_that_docker_starts_late_does_not_run_beside_that_of_the_next_turn(host, service, in_script):
    with held_in_runc(host, service, HOLD, in_script=in_script):
        service.kill()
        service.has_left()
        host.sh(f"systemctl start {service.name}")
        service.says("waits for the engine")
        assert service.is_silent()
    until(lambda: host.journal(service.name).count("running:") >= 2, "the command has started again")
    service.writes()
    until(lambda: len(host.sh(f"docker ps -aqf label=of={service.name}").split()) == 1, "one container is left")


def test_companions_keep_their_policy_and_neither_keep_a_service_down_nor_a_dead_one_running(host, service):
    service.start(service.container("docker", "--rm --health-cmd 'test ! -e /sick' --health-interval 1s"))
    host.sh(f"docker exec {service.name} touch /sick")
    idle = f"docker run -d --network none --stop-timeout 0 -l of={service.name}"
    host.sh(f"{idle} --volume-driver volstore -v {service.name}:/data browser sleep 600")
    host.sh(f"{idle} --name reader --restart always -v {service.path}:/data:ro bb sleep 600")
    host.sh(f"{idle} -v {service.path}:/data bb sleep 600")
    route = f"/v1/volume/csi/{service.name}/problems"
    until(lambda: f"{service.name} is unhealthy" in str(host.lab.api("GET", route)), "health names the container")
    host.sh(f"docker stop {service.name}")
    until(lambda: host.run(f"systemctl is-active {service.name}").returncode, "the run has ended")
    assert host.sh("docker inspect -f '{{.HostConfig.RestartPolicy.Name}}' reader") == "always\n"
    service.start(service.container("docker", "--rm"))


@pytest.mark.parametrize("options", ["", "-d --restart always"])
def test_a_container_that_names_the_volume_stays_the_service_when_docker_restarts(host, service, options):
    running = by_name(host, service, options)
    time.sleep(LOOK_SECONDS)
    host.sh("systemctl restart docker")
    service.is_detached()
    assert len(running()) == 1
    host.sh(f"systemctl stop {service.name}; systemctl restart docker")
    assert not running()
    assert service.log() == ["starts", "stops"]


def test_a_restart_of_a_container_that_names_the_volume_does_not_end_the_service(host, service):
    running = by_name(host, service)
    host.sh(f"docker restart {running()[0]}")
    service.is_detached()
    host.sh(f"systemctl stop {service.name}")
    assert not running()


def test_all_containers_of_a_script_end_with_the_service(host, service):
    host.sh(f'docker import -c \'CMD ["sleep", "500"]\' /bb.tar idle; docker volume create -d volstore {service.name}')
    options = f"--network none --stop-timeout 0 -v {service.name}:/data -l of={service.name}"
    other = f'docker start $(docker create {options} idle sh -c "{WRITER}")'
    host.write("/root/start", f"#!/bin/sh\n{other}\nexec docker run {options} idle\n", "755")
    service.files = service.files.parent
    service.start("/root/start", f"{service.path} --stop-timeout 4s")
    listed = f"docker ps -q -f label=of={service.name}"
    until(lambda: len(host.sh(listed).split()) == 2, "both containers run")
    host.sh(f"systemctl stop {service.name}")
    assert host.sh(listed) == ""


def test_a_service_that_found_no_docker_starts_beside_its_companion_once_docker_is_back(host, service):
    running = by_name(host, service)
    host.sh(f"systemctl stop {service.name}; systemctl stop docker.socket docker; systemctl start {service.name}")
    service.says("docker doesn't run")  # Only Docker can say whether the container that still writes is a companion.
    host.sh("systemctl start docker")
    until(running, "the service runs again")


def test_monitors_do_not_keep_a_service_from_starting_again_where_its_volume_is_kept(host, service):
    service.start(service.container("docker", "--rm"))
    idle = "--network none {} bb sleep 600"
    host.sh(f"docker run -d --name follower {idle.format('-v /srv:/s:rslave')}")
    host.sh(f"podman run -d --name copy {idle.format('-v /:/host:ro')}")
    host.sh(f"systemd-run --unit private -p Type=exec unshare -m sh -c 'exec sleep 600 > {service.path}/kept'")
    until((service.files.parent / "kept").exists, "a process of the host writes through a copy of the mount")
    try:
        service.kill()
        until(lambda: "is busy" in host.sh("volstore mounts"), "the volume can't leave")
        until(lambda: not host.sh(f"docker ps -aqf name={service.name}"), "the container's name is free")
        service.start(service.container("docker", "--rm"))

        # A container that writes through a copy may be the service itself.
        host.sh(f"docker exec -d follower sh -c 'exec sleep 600 > /s/{service.name}/followed'")
        until((service.files.parent / "followed").exists, "the follower writes")
        service.kill()
        until(lambda: not host.sh(f"docker ps -aqf name={service.name}"), "the service's container is gone")
        host.sh(f"systemctl start {service.name}")
        time.sleep(4)
        assert service.log() == ["starts", "starts"]
    finally:
        host.sh("docker rm -f follower; podman rm -f -t 0 copy; systemctl stop private")
    service.writes()


def test_a_writer_keeps_the_volume_although_blocking_the_path_has_detached_its_mount(host, service):
    service.start(service.container("docker", "--rm"))
    script = f"umount -l /var/lib/volstore; exec sleep 600 > {service.path}/kept"
    host.sh(f"systemd-run --unit detached unshare -m sh -ec '{script}'")
    until((service.files.parent / "kept").exists, "the file is open")
    try:
        service.kill()
        until(lambda: "lazily unmounted" in host.sh("volstore mounts"), "the writer is found")
        host.sh(f"test -L {service.path}")
    finally:
        host.sh("systemctl stop detached")
    service.has_left()


def test_a_container_gets_the_whole_stop_timeout(host, service):
    command = service.container("docker", "-d --rm").replace("echo stops", "sleep 11; echo stops")
    service.start(command, f"{service.path} --stop-timeout 30s")
    host.sh(f"systemctl stop {service.name}")
    assert service.log() == ["starts", "stops"]


def test_a_container_is_frozen_after_a_pause_and_killed_after_a_fence(host, service):
    lab = host.lab

    def pause():
        host.freeze(True)
        time.sleep(6)

    service.start(service.container("docker", "--restart always"))
    lab.kill_server()
    pause()
    host.freeze(False)
    service.says("is frozen")
    assert service.is_silent()
    lab.start_server()
    service.writes()

    pause()
    lab.volstore("node", "fence", "--force", "--yes", "a")
    host.freeze(False)
    service.has_left()
    until(lambda: not host.sh("docker ps -q"), "Docker has noticed the container's end")
    assert service.log() == ["starts"]


def test_a_project_that_names_its_volume_starts_only_in_its_turn_after_a_power_cut(lab):
    lab.start_server()
    (host,) = lab.nodes("a")
    host.engine("docker")
    install_compose(host)
    service = Service(host)
    service.files = service.files.parent
    lab.register("main")
    writer = {"image": "bb", "network_mode": "none", "restart": "unless-stopped", "volumes": [f"{service.name}:/data"]}
    project = {"services": {"writer": writer | {"command": ["sh", "-c", WRITER], "hostname": "writer"}}}
    host.write("/root/compose.yaml", json.dumps(project | {"volumes": {service.name: {"external": True}}}))
    host.sh("systemctl enable docker; cd /root; volstore service install main /srv/main -- docker compose up")
    service.writes()
    holds = "cat /var/lib/volstore/node/holds/*"
    until(lambda: '"project":["root"' in host.sh(holds), "the node agent knows the project")
    host.sh(f"docker run -d --name browser --restart always --network none -v {service.name}:/data bb sleep 600")

    host.power_cut()
    lab.volstore("service", "stop", "--yes", "--detach", "main")
    for _ in range(2):
        host.boot()
        until(lambda: host.sh("docker ps -qf name=browser"), "the other user of the volume is back")
        assert service.log() == ["starts"]
    host.sh("volstore service start main")
    service.writes()
    host.sh("systemctl restart docker")
    service.writes()
