"""A database in a container's own layer is named, and the cure saves it. Nothing stops the service for that."""

import re
import shlex

import pytest

from tests.parts import nightly
from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]

PROGRAM = (
    "mkdir -p /data/db /var/log; touch /etc/app.conf /data/uploads/picture /data/db/rows /var/log/app /data/app.pid;"
    " chown 70:70 /data/db; DATA=/data/uploads exec serve"
)


def command(service, form, *more):
    binds = [f"{service.path}/uploads:/data/uploads", *more]
    if form == "compose":
        web = {"image": "app:1", "hostname": "db", "container_name": "db", "restart": "unless-stopped"}
        service.compose(web=web | {"volumes": binds, "command": ["sh", "-c", PROGRAM]})
        return "docker compose up"
    options = " ".join(f"-v {bind}" for bind in binds)
    return f"{form} --name db --network none {options} app:1 sh -c {shlex.quote(PROGRAM)}"


@pytest.mark.parametrize("form", ["docker run --rm", *nightly(["podman run", "compose"])])
def test_the_install_fails_and_its_cure_saves_the_rows(hosts, service, form):
    a, b = hosts
    engine = "podman" if "podman" in form else "docker"
    for host in hosts if engine == "podman" else ():
        host.sh("podman image exists app:1 || docker save app:1 | podman load")
    (service.files / "uploads").mkdir()
    install = f"cd {service.directory}; volstore service install {service.name} {service.path} -- "
    failed = a.run(install + command(service, form))
    assert (failed.returncode, "/data/db/rows in its own layer" in failed.stdout) == (1, True), failed.stdout
    assert service.runs_on(a)
    service.install(command(service, form), on=[b])
    a.sh(f"{engine} exec db sh -c 'echo 500 >> /data/db/rows'")
    said = service.has("data-misplaced", "in its own layer")
    assert "/data/db/rows" in service.refusal(b)

    bind, maintain = re.search(r"bind (\S+:/data/db) on each host. Then run `(.*?)`", said).groups()
    assert maintain in service.refused(command(service, form, bind), "--yes")
    a.sh(maintain)
    service.install(command(service, form, bind), "--yes")
    a.sh(f"volstore service start {service.name}")
    service.move(b)
    assert b.sh(f"{engine} exec db sh -c 'cat /data/db/rows; stat -c %u /data/db' 2>/dev/null") == "500\n70\n"
    service.is_healthy()


def cure_stranded(host, service, path):
    """Types health's cure for the image that it names, and returns the file at that path."""
    engine, image = re.search(r"(\w+) image ([\w:.-]+)", service.has("data-stranded", "volstore-kept:")).groups()
    made = host.sh(f"{engine} create {image} 2>/dev/null").strip()
    assert made[:12] not in host.sh(f"{engine} ps -aq --filter label=com.docker.compose.project={service.name}")
    found = host.sh(f"{engine} export {made} | tar xO {path}")
    host.sh(f"{engine} rm {made}; {engine} rmi {image}; volstore service accept {service.name}")
    return found


@pytest.mark.parametrize("engine", ["docker", *nightly(["podman"])])
@pytest.mark.parametrize("waits", [True, False])
def test_a_layer_keeps_no_standby_from_taking_over_and_its_old_files_never_come_back(hosts, service, engine, waits):
    a, b = hosts
    for host in hosts if engine == "podman" else ():
        if host.run("podman compose --help").returncode:
            pytest.skip("this podman has no command compose")
        host.sh("podman image exists app:1 || docker save app:1 | podman load; systemctl start podman.socket")
    service.compose(web={"image": "app:1", "container_name": "web", "volumes": [f"{service.path}:/data"]})
    service.install(f"{engine} compose up")
    a.sh(f"{engine} exec web sh -c 'echo 500 > /rows'")
    service.has("data-misplaced", "/rows in its own layer")
    assert (service.runs_on(a), len(service.starts())) == (True, 1)
    a.sh(f"systemctl {'restart' if waits else 'stop'} {service.unit}")
    until(lambda: service.runs_on(b) and len(service.starts()) == 2, "b takes over")
    if waits:
        service.has("data-stranded", "volstore-kept:web-")
        service.move(a)
    else:  # As after a boot, a new run gets its turn at once.
        drain = f"/v1/node/{service.rows()['b']['NodeID']}/drain"
        service.lab.api("PUT", drain, {"DrainSpec": {"Deadline": 0}})
        until(lambda: not b.sh(f"{engine} ps -q"), "b has stopped the service")
        a.sh(f"systemctl start {service.unit}")
        until(lambda: service.runs_on(a) and len(service.starts()) == 3, "a serves again")
        service.lab.api("PUT", drain, {"DrainSpec": None, "MarkEligible": True})
    assert a.sh(f"{engine} exec web sh -c 'ls /rows 2>/dev/null || true' 2>/dev/null") == ""
    assert cure_stranded(a, service, "rows") == "500\n"
    service.move(b)
    service.is_healthy()


@pytest.mark.nightly
def test_a_store_that_saves_only_when_it_stops_is_named_after_the_trial_move(hosts, service):
    store = {"image": "tool", "container_name": "store", "volumes": [f"{service.path}:/data"]}
    saving = "trap 'mkdir /db; echo 500 > /db/dump.rdb; exit' TERM; touch /data/x; while :; do sleep 0.1; done"
    service.compose(store=store | {"command": ["sh", "-c", saving]})
    service.install("docker compose up")
    service.move(hosts[1])
    id = re.search(r"docker container (\w+) at /db on node a", service.has("data-stranded", " at /db"))[1]
    assert hosts[0].sh(f"docker export {id} | tar xO db/dump.rdb") == "500\n"
    service.move(hosts[0])
    assert cure_stranded(hosts[0], service, "db/dump.rdb") == "500\n"


def test_a_container_that_a_part_has_started_stops_a_move_until_the_owner_accepts_it(hosts, service):
    a, b = hosts
    service.compose(manager={"image": "app:1", "volumes": [f"{service.path}:/data"]})
    service.install("docker compose up")
    label = f"com.docker.compose.project={service.name}"
    a.sh(f"docker run -d --name database --network none --label {label} -v {service.name}-rows:/data app:1")
    service.has("data-misplaced", "the container database has the project's label")
    assert "database" in service.refusal(b)
    a.sh(f"volstore service accept {service.name}")
    service.move(b)
    assert a.sh("docker ps -q") == ""
