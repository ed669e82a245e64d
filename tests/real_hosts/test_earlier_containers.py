"""The container of an earlier turn neither keeps a service from starting, nor is it removed with its data."""

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.services import hosts, service

__all__ = ["hosts", "service"]


def podman_run(host, service, options):
    host.sh("podman image exists app:1 || docker save app:1 | podman load")
    return f"podman run --name db --network none --stop-timeout 1 {options} -v {service.path}:/data app:1"


@pytest.mark.parametrize("options", ["", pytest.param("-d", marks=pytest.mark.nightly)])
def test_podman_starts_again_although_it_calls_the_killed_container_running(hosts, service, options):
    a, _ = hosts
    service.install(podman_run(a, service, f"--cgroups=split {options}"), on=[a])
    assert len(service.starts()) == 1
    assert a.sh("podman exec db echo alive 2>/dev/null") == "alive\n"
    a.sh(f"systemctl kill --kill-whom=main -s KILL {service.unit}")
    until(lambda: len(service.starts()) == 2 and service.runs_on(a), "the service runs again", 40)


@pytest.mark.nightly
def test_a_container_of_podman_that_has_restarted_at_once_is_kept_after_a_power_cut(hosts, service):
    a, _ = hosts
    program = "sh -c '[ -e /tmp/once ] || { touch /tmp/once; [ -e /data/starts ] || exit 1; }; exec serve'"
    service.install(f"{podman_run(a, service, '-d --restart on-failure')} {program}", on=[a])
    until(lambda: service.starts() and service.runs_on(a), "the container has restarted")
    first = a.sh("podman exec db sh -c 'echo 500 > /rows' 2>/dev/null; podman ps -q").strip()
    a.boot()
    until(lambda: len(service.starts()) == 2, "the service runs again")
    assert a.sh(f"podman cp {first}:/rows - | tar xO") == "500\n"


def test_a_units_script_without_exec_starts_no_second_writer(hosts, service):
    a, _ = hosts
    run = f"docker run --network none --stop-timeout 0 --volume-driver volstore -v {service.name}:/data"
    a.sh(f"{run} -d --name earlier app:1")
    service.write("start", f"#!/bin/sh\nvolstore run {service.name} {service.path} -- {run} app:1\n", on=[a])
    a.sh(f"systemd-run --unit {service.unit} -p Restart=always {service.directory}/start")
    until(lambda: "write exec before volstore run" in a.journal(service.unit), "the job is refused", 20)
    assert (len(service.starts()), a.sh("docker ps --format '{{.Names}}'")) == (1, "earlier\n")
    a.sh("docker stop earlier")
    until(lambda: len(service.starts()) == 2, "the job starts")
    a.sh(f"systemctl stop {service.unit}")
