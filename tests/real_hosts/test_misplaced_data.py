"""`service install` refuses a layout whose data would stay behind, and its cures work. Data that a script or an
earlier install has put beside the volume is named, and nothing deletes it."""

import json
import re

import pytest

from tests.pasted import steps
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until
from tests.real_hosts.services import OLD_DATA, hosts, service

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


def cures(refusal):
    """The first line that each cure says to type."""
    return re.findall(r"^Cure: [^`\n]*`([^`]*)`", refusal, re.M)


def follows(service, folder):
    """Each start adds a row, and a move must bring the first row along."""
    until(lambda: service.starts(folder), "the first row is on the volume")
    service.move(service.hosts[1])
    until(lambda: len(service.starts(folder)) == 2, "the second row is beside the first")
    service.is_healthy()


@pytest.mark.parametrize("engine", ["docker", "podman"])
def test_each_way_to_a_place_that_would_stay_is_refused_before_a_unit_is_written(hosts, service, engine):
    a, own = hosts[0], f"-v {service.path}:/data"
    a.sh(f"podman load -i /srv/shared/images; {engine} create --name lender -v lent:/lent tool; touch /opt/acme.json")
    mounts = (
        "-v /opt/files:/a -v ./here:/b -vnamed:/c -v /d --mount type=bind,src=/srv,dst=/e --mount type=volume,dst=/f"
    )
    mounts += f" --volumes-from lender -v /opt/acme.json:/g/acme.json -v {service.path}/app.db:/h/app.db"
    refusal = service.refused(f"{engine} run {own} {mounts} -e DB_PASSWORD=hunter2 app:cache")
    places = set(re.findall(r"which the container has at (\S+),", refusal))
    assert places == {"/a", "/b", "/c", "/d", "/e", "/f", "/g/acme.json", "/lent", "/data/cache"}
    assert ("only the file /h/app.db" in refusal, "DB_PASSWORD" in refusal, "hunter2" in refusal) == (True, True, False)
    assert "lent" in service.refused(f"{engine} start -a lender")
    assert "can't be pulled" in service.refused(f"{engine} run {own} 127.0.0.1:1/missing")
    assert not a.sh(f"ls /etc/systemd/system | grep {service.unit} || true")


def test_the_cures_of_a_podman_service_let_its_rows_follow(hosts, service):
    """The image has two VOLUMEs and a user of its own, like File Browser's."""
    run = f"podman run --name db --network none --user 999 -v {service.name}:/srv"
    for host in hosts:
        host.sh("podman load -i /srv/shared/images")
    for host in hosts:
        bind, _, create = cures(service.refused(f"{run} app:two", on=host))
        host.sh(create)
        service.install(f"{run} {bind} app:two", on=[host])
    follows(service, "database")


def test_the_cures_of_a_project_let_its_rows_follow_and_health_names_a_later_edit(hosts, service):
    """The database is in a volume of Docker, an older local volume hides ours, and the broker has no host name."""
    a, b = hosts
    parts = {
        "db": {"image": "postgres:17.6-trixie", "volumes": [f"pgdata:{OLD_DATA}"]},
        "broker": {"image": "broker", "hostname": "", "volumes": [f"{service.path}/broker:/data"]},
        "web": {"image": "app:1", "volumes": ["uploads:/data", "/var/log/web:/logs", "/etc/hostname:/etc/machine"]},
        "cron": {"image": "tool", "volumes_from": ["web:ro"], "command": "true"},
    }
    uploads = f"{service.name}-uploads"
    volumes = {"pgdata": {}, "uploads": {"name": uploads, "driver": "volstore"}}
    a.sh(f"docker volume create {uploads}")
    service.lab.register(uploads)
    service.compose(volumes, **parts)
    bind, _ = cures(refusal := service.refused("docker compose up"))
    a.sh(re.search("delete that data with `(.*?)`", refusal)[1])
    parts["db"]["volumes"] = [bind.removeprefix("- ")]
    service.compose(volumes, **parts)
    service.install("docker compose up")
    service.type(a, "docker compose up -d")  # The owner's own command gives the broker the same host name.
    follows(service, "broker/broker")
    assert [folder.name for folder in (service.files / "broker").iterdir()] == ["broker"]
    assert len(service.starts(f"{service.name}_pgdata")) == 2
    assert (service.lab.shared / uploads / "starts").read_text().split() == ["app:1"] * 2

    file = json.loads(b.sh(f"cat {service.directory}/compose.yaml"))
    file["services"]["db"]["volumes"] = [f"pgdata:{OLD_DATA}"]
    service.write("compose.yaml", json.dumps(file))
    assert f"`{bind}`" in service.has("unsafe-layout", "nodes a, b"), refusal
    assert service.runs_on(b)


@pytest.mark.parametrize("network", ["none", "host"])
def test_a_program_that_names_its_folder_after_the_host_finds_it_again(service, network):
    sound = "--tmpfs /cache -v /run/docker.sock:/docker.sock -v /dev/null:/null -v /opt:/opt:ro"
    for _ in range(2 if network == "host" else 1):
        service.install(f"docker run --name db --network {network} {sound} -v {service.path}:/data broker")
    follows(service, f"volstore-{service.name}")


def test_an_earlier_service_on_the_hosts_network_keeps_its_host_name(hosts, service):
    run = f"docker run --name db --network host -v {service.path}:/data"
    service.install_unchecked(f"{run} broker")
    until(lambda: service.starts("a"), "the service has its folder of before the upgrade")
    assert f"`{cures(service.refused(f'{run} broker'))[0]}`" in service.has("unsafe-layout", "present host name")
    service.install(f"{run} --hostname a broker", on=hosts[::-1])
    follows(service, "a")


def test_the_readmes_database_outlasts_moves_with_an_image_that_keeps_its_data_elsewhere(hosts, service):
    a, b = hosts
    command = as_in_readme(service, "postgres:18").partition(" -- ")[2]
    assert "the unnamed volume, which the container has at /var/lib/postgresql," in service.refused(command)
    service.install_unchecked(command)
    service.has("unsafe-layout", "/var/lib/postgresql")
    service.has("data-misplaced", "/var/lib/postgresql")
    volume = re.search(r"volumes/(\w{64})/", a.sh(f"docker inspect {service.name}"))[1]
    a.sh(f"docker exec {service.name} sh -c 'echo 500 > $DATA/rows'")

    service.move(b)
    service.has("data-stranded", volume)
    service.move(a)
    a.sh("docker system prune -f")
    service.has("data-stranded", volume)
    assert a.sh(f"docker run --rm --network none -v {volume}:/old tool cat /old/18/docker/rows") == "500\n"


def test_an_image_without_a_volume_is_caught_by_its_layer_and_keeps_its_files(hosts, service):
    a, b = hosts
    run = f"docker run --name db --network none -v {service.path}:/date app:1"
    assert "/data/starts in its own layer" in service.refused(run)
    service.install(run, on=[b])
    first = a.sh("docker exec db sh -c 'echo 500 > /data/rows'; docker ps -q").strip()
    a.sh("docker exec db sleep 10")  # A container that has ended sooner is removed.
    a.sh(f"volstore service accept {service.name}")
    service.move(b)
    service.move(a)
    assert a.sh(f"docker cp {first}:/data/rows - | tar xO") == "500\n"
    service.is_healthy()


def test_a_link_that_leads_out_of_the_volume_fails_the_install_until_a_folder_replaces_it(hosts, service):
    a, b = hosts
    run = f"docker run --name db --network none -v {service.path}/db:/data app:1"
    (service.files / "db").symlink_to("/opt/fast")
    a.sh("mkdir /opt/fast")
    assert f"a link leads {service.path}/db out of the volume" in service.refused(run)
    service.install(run, on=[b])
    service.has("data-misplaced", "a link leads")
    assert "a link leads" in service.refusal(b)
    a.sh(f"volstore service stop --yes {service.name}")
    a.sh(f"cd /srv/shared/{service.name}; rm db; cp -a /opt/fast db")
    a.sh(f"volstore service start {service.name}")
    until(lambda: len(service.starts("db")) == 2, "the second row is beside the first")
    service.move(b if service.runs_on(a) else a)
    until(lambda: len(service.starts("db")) == 3, "the rows have followed")
    service.is_healthy()


def test_the_printed_tmpfs_replaces_the_unnamed_volume_that_a_project_has_already(hosts, service):
    web = {"image": "app:cache", "volumes": [f"{service.path}:/data"]}
    service.compose(web=web)
    service.install_unchecked("docker compose up")
    remove = re.search(r"`tmpfs: \[PATH\]`, and run `(.*?)`", service.has("unsafe-layout", "/data/cache"))[1]
    service.compose(web=web | {"tmpfs": ["/data/cache"]})
    hosts[0].sh(f"volstore service stop --yes {service.name}")
    for host in hosts:
        service.type(host, remove.replace("PART", "web"))
    hosts[0].sh(f"volstore service start {service.name}")
    service.move(hosts[0])
    service.is_healthy()


@pytest.mark.nightly
def test_the_owner_may_accept_a_cache_that_rm_deletes(hosts, service):
    a, b = hosts
    (service.files / "film").touch()
    service.install_unchecked(f"docker run --rm --network none -v {service.path}:/data/media app:above")
    service.has("data-misplaced", "unnamed volume at /data")
    assert "would delete data" in service.refusal(b)
    a.sh(f"volstore service accept {service.name}")
    service.move(b)
    service.move(a)
    until(lambda: list(service.problems()) == ["unsafe-layout"], "only the layout is named")


@pytest.mark.nightly
def test_install_and_move_name_the_folder_that_a_script_has_hidden(hosts, service):
    service.write("start", f"#!/bin/sh\nexec docker run --network none -v {service.path}:/data -v /opt/x:/x app:1\n")
    assert f"-v {service.path}/x:/x" in service.install(f"{service.directory}/start")
    assert "the folder /opt/x" in service.move(hosts[1])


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
    assert "unnamed volume" in service.refused(f"{run} app:above")
    service.install(f"{run} --tmpfs /data app:above", on=[b, a])
    service.move(b)
    service.is_healthy()
    service.install(f"docker run --network none -v {service.path}:/data --tmpfs /data/cache app:cache", "--may-differ")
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
