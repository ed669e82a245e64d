"""Ordinary upkeep neither stops a sound service nor takes its failover away, and health names an obstacle in time.

test_one_writer.py draws such events in any order. These tests have the cases that a draw would meet too rarely.
"""

import shutil
import time

import pytest

from tests.process.builds import PREVIOUS_RELEASE, release
from tests.real_hosts import wrecks
from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]

LOOKS_SECONDS = 7
"""Within so many seconds, the holder has looked at its containers, and has told the servers."""


def run(service, options=""):
    return f"docker run --network none {options} -v {service.path}:/data app:1"


def test_a_renewed_link_a_hooks_container_and_wrecks_with_the_commands_name_stop_no_move(hosts, service):
    a, b = hosts
    for name in ("1.pem", "2.pem"):
        (service.files / name).touch()
    (service.files / "live.pem").symlink_to("1.pem")
    hook = "--on-start 'docker run --rm --network none tool sleep 1'"
    service.install(run(service, f"--name db -v {service.path}/live.pem:/live.pem:ro"), hook)
    a.sh(f"ln -sf 2.pem {service.path}/live.pem")
    create = f"docker create --network none --restart always -v {service.path}:/data"
    wrecks.lose_storage(b, "docker", b.sh(f"{create} app:1").strip())
    with wrecks.stuck(b, b.sh(f"{create} --name db app:1").strip()):
        service.move(b)
    wrecks.lose_storage(a, "docker", "".join(a.sh("docker ps -aqf name=^db$ --no-trunc").split()))
    service.move(a)
    service.is_healthy()
    assert service.starts() == ["app:1"] * 3


def test_podman_releases_a_named_volume_without_rm_and_its_wrecks_stop_no_move(hosts, service):
    a, b = hosts
    for host in hosts:
        host.sh(f"podman load -i /srv/shared/images; podman volume create --driver volstore {service.name}")
    service.install(f"podman run --network none --name db -v {service.name}:/data app:1")
    for options in ("", "--name db"):
        wrecks.lose_storage(b, "podman", b.sh(f"podman create {options} tool").split()[-1])
    service.move(b)
    service.move(a)
    service.is_healthy()


@pytest.mark.nightly
def test_a_standby_names_a_pruned_network_and_renames_a_container_with_the_commands_name(hosts, service):
    a, b = hosts
    for host in hosts:
        host.sh("docker network create backend")
    service.install(f"docker run --name db --network backend -v {service.path}:/data app:1")
    b.sh("docker network prune -f")
    service.has("standby-differs", "backend")
    b.sh("docker network create backend")
    service.is_healthy()

    # In a maintenance the owner types the command by hand, and forgets the container.
    a.sh(f"volstore service maintain {service.name}; docker stop db; docker rm db")
    forgotten = a.sh(run(service, "-d --name db")).strip()
    a.sh(f"volstore service start {service.name}")
    service.move(b)
    service.move(a)
    assert a.sh(f"docker inspect -f '{{{{.State.Status}}}} {{{{.Name}}}}' {forgotten}").startswith("exited /db-")


@pytest.mark.nightly
def test_a_host_whose_start_has_failed_is_untried_again(hosts, service):
    a, b = hosts
    service.write("env", "")
    service.install(run(service, "--rm --env-file env"))
    service.move(b)
    until(lambda: "a" in service.rows() and "untried-standby" not in service.problems(notices=True), "both have served")
    a.sh(f"rm {service.directory}/env")
    service.refusal(a)
    until(lambda: service.runs_on(b), "the service is back on b")
    service.has("untried-standby")


@pytest.mark.nightly
def test_an_earlier_writer_inside_an_unnamed_volume_is_stopped_and_a_disarmed_sidecar_is_named(hosts, service):
    a, b = hosts
    a.sh(f"docker volume create -d volstore {service.name}")
    earlier = a.sh(f"docker run -d --network none -v {service.name}:/data/app app:above").strip()
    service.install_unchecked(f"docker run --network none -v {service.path}:/data/app app:above")
    assert a.sh(f"docker inspect -f '{{{{.State.Status}}}}' {earlier}") == "exited\n"
    a.sh(f"docker run -d --name dumps --network none --restart always -v {service.path}:/data/dumps tool")
    service.move(b)
    service.move(a)
    service.has("container-disarmed", "dumps")


def project(service):
    service.compose(
        db={"image": "app:1", "volumes": [f"{service.path}:/data"], "depends_on": ["migration"]},
        migration={"image": "tool", "command": "true"},
        job={"image": "app:1", "command": "sleep 600", "profiles": ["jobs"]},
        viewer={"image": "viewer", "profiles": ["debug"]},
    )


@pytest.mark.nightly
def test_a_prune_and_a_profile_on_the_holder_leave_the_standby_ready(hosts, service):
    a, b = hosts
    project(service)
    service.install("docker compose up")
    time.sleep(65)  # In its first minute, a holder reports the last holder's images too.
    service.type(a, "docker tag tool viewer; docker compose --profile debug up -d viewer; docker system prune -f")
    time.sleep(LOOKS_SECONDS)
    assert service.problems() == {}
    a.sh(f"systemctl stop {service.unit}")
    until(lambda: service.runs_on(b), "b has taken over")


def test_a_job_of_compose_does_not_keep_a_hung_service_healthy(hosts, service):
    a, b = hosts
    project(service)
    service.install("docker compose up", "--health-interval 1s --health-cmd 'test ! -e hangs'")
    until(lambda: "health check passes" in a.journal(service.unit), "the start period is over")
    service.type(a, "timeout 100 docker compose run -T --rm job >/dev/null 2>&1 &")
    until(lambda: a.sh("docker ps -qf name=job"), "the job runs")
    service.write("hangs", "", on=[a])
    until(lambda: service.runs_on(b), "b has taken over")


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_restarts_by_the_owner_excuse_a_hung_service_only_for_a_while(hosts, service):
    a, b = hosts
    project(service)
    service.install("docker compose up -d", "--health-interval 1s --health-start-period 30s --health-cmd '! ls hangs'")
    service.write("hangs", "", on=[a])

    def has_moved():
        a.run(f"cd {service.directory}; docker compose restart db; sleep 15")
        return service.runs_on(b)

    until(has_moved, "b has taken over", 400)


@pytest.mark.nightly
def test_a_slow_migration_without_the_volume_is_not_stopped(hosts, service):
    migration = f"docker run --rm --network none app:1 sleep $(cat {service.directory}/seconds)"
    service.write("start", f"#!/bin/sh -e\n{migration}\nexec {run(service, '--rm')}\n")
    service.write("seconds", "0")
    service.install(f"{service.directory}/start")
    until(service.starts, "the service has started")
    time.sleep(LOOKS_SECONDS)
    service.write("seconds", "70")
    service.move(hosts[1])
    until(lambda: len(service.starts()) == 2, "the service has started again", 90)
    assert service.runs_on(hosts[1])
    service.is_healthy()


@pytest.mark.nightly
def test_a_worker_that_exits_with_0_to_be_restarted_does_not_crash(service):
    service.compose(
        db={"image": "app:1", "volumes": [f"{service.path}:/data"]},
        worker={"image": "tool", "command": "sleep 13", "restart": "always"},
    )
    service.install("docker compose up")
    for _ in range(70):
        assert service.problems() == {}
        time.sleep(1)


@pytest.mark.nightly
def test_the_owner_can_stop_docker_on_the_holder_and_install_refuses_a_docker_that_is_not_recognized(hosts, service):
    a, b = hosts
    service.install(run(service, "--rm"))
    a.sh("docker run -d --network none --stop-timeout 5 tool sleep 600")  # systemd restarts the unit meanwhile.
    a.sh("systemctl stop docker.socket docker")
    until(lambda: service.runs_on(b) and "a" in service.rows(), "b has taken over, and a's unit is back")
    assert a.run("systemctl is-active docker").stdout == "inactive\n"
    a.sh(f"systemctl restart {service.unit}; systemctl is-active docker")

    a.sh("mv /run/docker.pid /run/elsewhere.pid")  # Ubuntu's snap has that file in a folder of its own.
    try:
        assert "snap" in service.refused(run(service, "--rm"))
    finally:
        a.sh("mv /run/elsewhere.pid /run/docker.pid")


def test_a_unit_of_the_last_release_does_not_differ_from_a_new_unit_with_the_same_script(hosts, service):
    a, b = hosts
    shutil.copytree(release(PREVIOUS_RELEASE), service.lab.shared / "release", symlinks=True, dirs_exist_ok=True)
    a.write(
        f"/etc/systemd/system/{service.unit}.service.d/old.conf",
        "[Service]\nEnvironment=PYTHONPATH=/srv/shared/release",
    )
    service.write("start", f"#!/bin/sh\n# The database.\nexec {run(service, '--rm')}\n")
    assert "Warning" not in service.install(f"{service.directory}/start", on=[a])
    assert "Warning" not in service.install(f"{service.directory}/start", on=[b])
    assert a.sh("find /srv/shared/release -name 'runner.*.pyc'"), "a's unit doesn't run the release"
    for host in (b, a):
        time.sleep(LOOKS_SECONDS)
        assert [row["Difference"] + row["Obstacle"] for row in service.rows().values()] == ["", ""]
        assert service.problems() == {}
        assert "Warning" not in service.move(host)
    assert service.starts() == ["app:1"] * 3
