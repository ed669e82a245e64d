"""A database in a container's own layer is named, and the cure saves it. Nothing stops the service for that."""

import re
import shlex

import pytest

from tests.parts import nightly
from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]

PROGRAM = (
    "mkdir -p /data/db /var/log; echo once > /data/settings; touch /data/uploads/picture; chown 70:70 /data/db;"
    " exec 3>> /data/db/rows 4>> /var/log/app 5>> /data/app.pid 6< /data/settings; DATA=/data/uploads exec serve"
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
    assert (failed.returncode, "writes /data/db/rows in its own layer" in failed.stdout) == (1, True), failed.stdout
    assert service.runs_on(a)
    service.install(command(service, form), on=[b])
    a.sh(f"{engine} exec db sh -c 'echo 500 >> /data/db/rows'")
    said = service.has("data-misplaced", "in its own layer")
    assert "/data/db/rows" in service.refusal(b)

    cure, bind = re.search(r"run `(.*?)`\. Then bind (\S+:/data/db) on each host", said).groups()
    a.sh(cure)
    service.install(command(service, form, bind))
    a.sh(f"volstore service stop --yes {service.name}; volstore service start {service.name}")
    service.move(other := b if service.runs_on(a) else a)
    assert other.sh(f"{engine} exec db sh -c 'cat /data/db/rows; stat -c %u /data/db' 2>/dev/null") == "500\n70\n"
    service.is_healthy()


@pytest.mark.nightly
def test_a_database_that_is_made_later_is_named_and_keeps_no_standby_from_taking_over(hosts, service):
    a, b = hosts
    service.install(f"docker run --name db --network none -v {service.path}:/data app:1")
    service.is_healthy()
    a.sh("docker exec -d db sh -c 'exec sleep 600 > /rows'")
    a.sh(
        re.search("run `(.*?)`", service.has("data-misplaced", "writes /rows in"))[1].replace(
            "docker kill", "docker unpause"
        )
    )
    assert list(service.files.glob("saved-*/rows"))
    a.sh(f"volstore service start {service.name}")
    service.has("data-misplaced", "writes /rows in")
    assert (service.runs_on(a), len(service.starts())) == (True, 1)
    a.sh(f"systemctl stop {service.unit}")
    until(lambda: service.runs_on(b), "b takes over")
