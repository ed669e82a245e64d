"""Data that a slip has put beside the volume is named, and nothing deletes it."""

from __future__ import annotations

import re

import pytest

from tests.hosts.host import CHECKOUT
from tests.hosts.lab import until
from tests.hosts.services import OLD_DATA, hosts, service
from tests.pasted import steps

__all__ = ["hosts", "service"]

GUIDE = (CHECKOUT / "docs/guides/database.md").read_text()
INSTALL = re.search(r"^volstore service install .*?postgres:\S+", GUIDE, re.M | re.S)[0]
TASKS = (CHECKOUT / "docs/guides/tasks.md").read_text()


def as_in_readme(service, image):
    """The guide's step 3, without the address, for which this lab has no network."""
    command = re.sub(r"(--address|-p) \S+|\\\n", "", INSTALL.rpartition(" ")[0])
    for host in service.hosts:
        host.write(f"/etc/{service.name}.env", "POSTGRES_PASSWORD=change-me\n")
    return re.sub(r"\bpg\b", service.name, f"{command} {image}")


def follow(service, heading):
    """Types the steps of a task, but for the backup."""
    section = re.search(rf"^#+ {heading}\n(.*?)^#+ ", TASKS, re.M | re.S)[1]
    for step in steps(re.sub(r"^   ", "", re.sub(r"\bpg\b", service.name, section), flags=re.M)):
        command, place = re.fullmatch(r"(.*?) +# on (.*)", step.command).groups()
        command = command.replace("volstore service install … ", as_in_readme(service, ""))
        for host in (host for host in service.hosts if host.name in place.replace(",", "").split()):
            if "backup" not in command:
                printed = service.type(host, command)
                assert re.search(".*".join(map(re.escape, step.shown.strip().split("…"))), printed), printed


def test_the_readmes_database_outlasts_moves_with_an_image_that_keeps_its_data_elsewhere(hosts, service):
    a, b = hosts
    printed = [service.type(host, as_in_readme(service, "postgres:18")) for host in hosts]
    assert "Warning" in printed[0]
    assert "mount its volumes" not in printed[0]
    service.has("data-misplaced", "/var/lib/postgresql")
    volume = re.search(r"volumes/(\w{64})/", a.sh(f"docker inspect {service.name}"))[1]
    a.sh(f"docker exec {service.name} sh -c 'echo 500 > $DATA/rows'")

    service.move(b)
    service.has("data-stranded", volume)
    service.move(a)
    a.sh("docker system prune -f")
    service.has("data-stranded", volume)
    assert a.sh(f"docker run --rm --network none -v {volume}:/old tool cat /old/18/docker/rows") == "500\n"


def test_an_image_without_a_volume_is_caught_by_the_empty_volume_and_keeps_its_files(hosts, service):
    a, b = hosts
    printed = service.install(f"docker run --name db --network none -v {service.path}:/date app:1")
    assert "empty" in printed
    service.has("volume-empty")
    first = a.sh("docker exec db sh -c 'echo 500 > /data/rows'; docker ps -q").strip()
    service.move(b)
    service.move(a)
    assert a.sh(f"docker cp {first}:/data/rows - | tar xO") == "500\n"
    a.sh(f"volstore service accept {service.name}")
    service.is_healthy()


@pytest.mark.nightly
def test_the_owner_may_accept_a_cache_that_rm_deletes(hosts, service):
    a, b = hosts
    (service.files / "film").touch()
    service.install(f"docker run --rm --network none -v {service.path}:/data/media app:above")
    service.has("data-misplaced", "unnamed volume at /data")
    assert "would delete data" in service.refusal(b)
    a.sh(f"volstore service accept {service.name}")
    service.is_healthy()
    service.move(b)
    service.move(a)
    service.is_healthy()


@pytest.mark.nightly
def test_install_and_move_name_the_folder_of_a_project_that_stays_behind(hosts, service):
    service.compose(
        web={"image": "app:1", "volumes": [f"{service.path}:/data"]},
        db={"image": "postgres:17.6-trixie", "volumes": [f"./postgres:{OLD_DATA}"]},
    )
    assert f"{service.directory}/postgres" in service.install("docker compose up")
    assert f"{service.directory}/postgres" in service.move(hosts[1])


@pytest.mark.nightly
def test_a_standby_whose_script_binds_another_folder_is_named_before_and_after_a_move(hosts, service):
    a, b = hosts
    for host, folder in ((a, "data"), (b, "date")):
        run = f"docker run --rm --network none -v {service.path}/{folder}:/data app:1"
        service.write("start", f"#!/bin/sh\nexec {run}\n", on=[host])
    service.install(f"{service.directory}/start")
    service.has("standby-differs", "script")
    assert "differs from the holder" in service.move(b)
    service.has("standby-differs", "script")


@pytest.mark.nightly
def test_an_update_may_bring_a_volume_above_or_below_the_bind(hosts, service):
    a, b = hosts
    run = f"docker run --network none -e DATA=/data/app -v {service.path}:/data/app"
    service.install(f"{run} app:1")
    service.install(f"{run} app:above", on=[b, a])
    service.move(b)
    service.is_healthy()
    service.install(f"docker run --network none -v {service.path}:/data app:cache", "--may-differ")
    service.move(a)
    assert service.starts() == ["app:1", "app:above", "app:cache"]


@pytest.mark.nightly
def test_the_manual_updates_the_database_and_goes_back_to_the_earlier_tag(hosts, service):
    a, b = hosts
    for host in hosts:
        service.type(host, as_in_readme(service, "postgres:17.6-trixie"))
    follow(service, "Update the database")
    logs = f"volstore service logs {service.name}"
    until(lambda: "is on node b" in a.sh(logs).splitlines()[-1], "the log names the holder")
    follow(service, "Go back to the earlier tag")
    assert service.starts() == ["postgres:17.6-trixie", "postgres:17.7-trixie", "postgres:17.6-trixie"]
    service.is_healthy()
    service.move(a if service.runs_on(b) else b)
    for host in hosts:
        assert host.sh("docker ps -a --format '{{.Names}}' | grep -v -- -kept-") == f"{service.name}\n"
