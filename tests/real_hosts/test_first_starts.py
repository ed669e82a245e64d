"""The install makes what a service's containers need, and fails if the service doesn't come up."""

import pytest

from tests.parts import nightly
from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]


@pytest.mark.parametrize("engine", ["docker", *nightly(["podman"])])
def test_an_image_with_a_user_gets_the_volumes_top_a_new_folder_and_a_new_file(hosts, service, engine):
    a = hosts[0]
    a.write("/root/user/etc/passwd", "root:x:0:0::/:/bin/sh\nlegit:x:7:7::/:/bin/sh\ngit:x:1000:1001::/:/bin/sh\n")
    a.sh("cp /root/bb.tar /root/user.tar; tar -C /root/user -rf /root/user.tar ./etc/passwd")
    a.sh(f"{engine} import -c 'ENV PATH=/bin' -c 'ENV DATA=/data' -c 'USER git' /root/user.tar rootless")
    binds = f"-v {service.path}:/top -v {service.path}/git/data:/data -v {service.path}/acme.json:/acme.json"
    assert "running:" in service.install(f"{engine} run --name db --network none {binds} rootless serve", on=[a])
    found = a.sh(f"cd {service.path}; stat -c '%u:%g %F' . git/data git/data/starts acme.json").splitlines()
    assert found == [f"1000:1001 {kind}" for kind in ("directory", "directory", "regular file", "regular empty file")]


def test_a_command_that_docker_refuses_fails_the_install_with_dockers_words(service):
    refusal = service.refused(f"docker run --name db --network lacking -v {service.path}:/data app:1")
    assert "network lacking not found" in refusal


def test_a_part_that_keeps_crashing_fails_the_install_until_it_is_mended(hosts, service):
    web = {"image": "app:1", "volumes": [f"{service.path}/web:/data"], "user": "33"}
    db = {"image": "app:1", "restart": "unless-stopped", "command": "sh -c 'echo no such table >&2; exit 3'"}
    service.compose(web=web, db=db)
    refusal = service.refused("docker compose up -d")
    assert ("no such table" in refusal, "keeps crashing" in refusal) == (True, True), refusal
    service.compose(web=web, db=db | {"command": "sleep 600"})
    service.install("docker compose up -d", on=hosts[:1])
    assert (service.files / "web").stat().st_uid == 33
    service.is_healthy()


def test_a_standby_that_lacks_a_bound_file_is_refused_at_the_install_and_later(hosts, service):
    a, b = hosts
    service.compose(web={"image": "app:1", "volumes": [f"{service.path}:/data", "./Caddyfile:/etc/Caddyfile:ro"]})
    service.write("Caddyfile", "settings", on=[a])
    service.install("docker compose up", on=[a])
    assert f"this host lacks {service.directory}/Caddyfile" in service.refused("docker compose up", on=b)
    service.write("Caddyfile", "settings", on=[b])
    service.install("docker compose up", on=[b])
    service.type(b, "mv Caddyfile away")
    service.has("standby-differs", "Caddyfile")
    for refusal in (service.refusal(b), a.run("volstore node drain a").stdout):
        assert f"{service.directory}/Caddyfile; copy that from another host" in refusal
    assert (service.runs_on(a), len(service.starts())) == (True, 1)
    service.type(b, "mv away Caddyfile")
    service.is_healthy()
    service.move(b)


def test_the_only_standby_takes_over_although_it_lacks_a_bound_file(hosts, service):
    a, b = hosts
    service.compose(web={"image": "app:1", "volumes": [f"{service.path}:/data", "./timezone:/etc/timezone:ro"]})
    service.install_unchecked("docker compose up")
    until(lambda: service.runs_on(a), "a serves")
    service.has("standby-differs", "timezone")
    a.sh(f"systemctl stop {service.unit}")
    until(lambda: service.runs_on(b) and len(service.starts()) == 2, "b takes over")
