"""Real Docker, podman and compose on two hosts. Each test has volumes of its own, and leaves no claim."""

import json
import subprocess

import pytest

from tests.real_hosts.engines import ENGINES, QUIET, kill_agent, lab, until_nothing_is_left, volumes
from tests.real_hosts.lab import until
from tests.real_hosts.project import install_compose

__all__ = ["lab"]

COMPOSE = """\
version: "3.4"
services:
  s: {image: bb, network_mode: none, command: "touch /data/f /work/f", volumes: ["data:/data", "work:/work"]}
volumes:
  data: {name: orders, driver: volstore, driver_opts: {class: default, size: 1GiB}}
  work: {driver: volstore, driver_opts: {class: scratch}}
"""


@pytest.fixture
def a(lab):
    return lab.hosts[0]


@pytest.fixture
def b(lab):
    return lab.hosts[1]


def run(host, engine, volume, script, *flags):
    """The last line of what the container or its engine said."""
    return (
        host.container(engine, *flags, "-v", f"{volume}:/data", "bb", "sh", "-c", script).stdout or "\n"
    ).splitlines()[-1]


def test_data_follows_a_container_to_the_other_host_and_engine(lab, a, b):
    a.sh(
        f"docker run -d {QUIET} --name db --volume-driver volstore -v db1:/seed bb sh -c 'echo 1 > /seed/f; sleep 999'"
    )
    a.sh("docker cp db:/seed/file /root/copied")  # an Unmount with the running container's ID
    b.sh("podman volume create --driver volstore db1")
    for engine in ENGINES:
        refused = b.container(engine, "-v", "db1:/data", "bb", "echo", "it ran")
        assert (refused.returncode != 0, "alpha" in refused.stdout, "it ran" in refused.stdout) == (True, True, False)
    assert [len(row["Holds"]) for row in json.loads(a.sh("volstore mounts --json"))] == [1]

    a.sh("docker rm -f db")

    assert run(b, "podman", "db1", "echo $(cat /data/f /data/file)") == "1 from-image"
    assert run(b, "docker", "db1", "cat /data/f") == "1"
    assert run(b, "docker", "fast-1", "echo 2 | tee /data/f") == "2"  # by its prefix
    assert "fast-1" in volumes(lab)
    assert "anonymous" in a.container("docker", "--volume-driver", "volstore", "-v", "/x", "bb", "true").stdout


def test_a_container_with_a_read_only_mount_counts_as_a_reader(lab, a):
    def counts():
        overview = lab.api("GET", "/v1/volume/csi/counted/overview")["Overview"]
        return overview["Readers"], overview["Writers"]

    starting = f"docker run -d {QUIET} --volume-driver volstore --name {{}} -v counted:/data:{{}} bb sleep 999"
    a.sh(f"{starting.format('writer', 'rw')}; {starting.format('browser', 'ro')}")
    until(lambda: counts() == (1, 1), "one reader and one writer")
    a.sh(f"docker rm -f browser; {starting.format('browser', 'rw')}")
    until(lambda: counts() == (0, 2), "two writers")
    a.sh("docker rm -f browser writer")


def test_compose_and_prune_delete_only_what_the_class_allows(lab, a, b):
    install_compose(a)
    a.write("/root/p/docker-compose.yml", COMPOSE)
    a.sh("cd /root/p; docker compose up --exit-code-from s")
    assert volumes(lab).keys() >= {"orders", "p_work"}
    b.sh("podman volume reload")

    a.sh("cd /root/p; docker compose down -v")

    assert "p_work" not in volumes(lab)
    assert "orders" in b.sh("podman volume ls")  # although one of its volumes is gone
    before = volumes(lab).keys()
    for engine in ENGINES:
        b.sh(f"{engine} volume prune -f")
    assert volumes(lab).keys() == before
    assert b.sh("podman volume ls -q") == ""
    assert run(a, "docker", "orders", "ls /data") == "f"


def test_without_registry_and_agent_no_container_gets_another_volume(lab, a, b):
    for name in ("held", "idle"):
        lab.register(name)
        (lab.shared / name / "f").write_text(name)
    a.sh(f"podman volume create --driver volstore held; docker run -d {QUIET} --name keeps -v held:/d bb sleep 999")
    until(lambda: "idle" in a.sh("cat /var/lib/volstore/node/names-default.json"), "the node agent has the name")
    lab.kill_server()
    a.sh("systemctl stop volstore-node")  # the first call starts it again

    for engine in ENGINES:
        assert run(a, engine, "held", "cat /data/f") == "held"
    kill_agent(a)
    a.sh("docker rm -f keeps; systemctl restart docker")
    a.sh(f"docker create {QUIET} --name late -v idle:/data bb cat /data/f")
    assert a.sh("docker volume inspect -f '{{.Driver}}' idle held").split() == ["volstore", "volstore"]
    assert a.run("docker volume create --driver volstore new").returncode != 0
    with subprocess.Popen(a.command("docker start -a late"), stdout=subprocess.PIPE, text=True) as starting:
        lab.start_server()
        assert starting.communicate(timeout=150)[0] == "idle"
    a.sh("docker rm late")
    until_nothing_is_left(lab)
    # The other node agent may still pause between two tries, and the next tests need it.
    until(lambda: "it is registered" in b.run("volstore node doctor").stdout, "beta has found the server again")


def test_podman_that_missed_an_unmount_writes_into_no_bare_directory(lab, a):
    lab.register("missed")
    a.sh("podman volume create --driver volstore missed; podman volume mount missed")
    # What the node agent does by itself after a minute without a user.
    (hold,) = (hold for row in json.loads(a.sh("volstore mounts --json")) for hold in row["Holds"])
    body = json.dumps({"Name": "missed", "ID": hold["ID"]})
    request = f"POST /VolumeDriver.Unmount HTTP/1.1\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    sending = "import socket; s = socket.socket(socket.AF_UNIX); s.connect('/run/docker/plugins/volstore.sock')"
    a.write("/root/unmount.py", f"{sending}; s.sendall({request!r}); s.recv(999)")
    a.sh("python3 /root/unmount.py")
    until_nothing_is_left(lab)

    assert a.container("podman", "-v", "missed:/data", "bb", "touch", "/data/stray").returncode != 0

    a.sh("podman volume unmount missed")
    assert run(a, "podman", "missed", "touch /data/f; ls /data") == "f"
    assert [file.name for file in (lab.shared / "missed").iterdir()] == ["f"]


def test_the_doctor_finds_what_is_wrong_and_its_remedies_help(lab, b):
    assert {one["State"] for one in json.loads(b.sh("volstore node doctor --json"))} == {"ok"}
    b.sh("docker volume create hidden; podman volume create hidden")
    lab.register("hidden")
    b.write("/etc/fstab", "db1 /srv/db volstore noauto 0 0\n")
    b.write("/etc/containers/containers.conf.d/99.conf", "[engine]\nvolume_plugin_timeout = 5\n")
    b.sh("chmod 666 /run/volstore/node.sock")

    done = b.run("volstore node doctor")

    lines = done.stdout.splitlines()
    found = [line.split(":")[0].split() for line in lines if line.startswith(("problem", "warning"))]
    problems = [["problem", check] for check in ("sockets", "docker", "podman", "fstab")]
    assert (done.returncode, sorted(found)) == (1, sorted([*problems, ["warning", "podman"]])), done.stdout
    b.sh("\n".join(line.partition("then: ")[2] for line in lines))
    b.sh("rm /etc/fstab /etc/containers/containers.conf.d/99.conf; chmod o-w /run/volstore/node.sock")
    b.sh("volstore node doctor")


def test_a_shutdown_frees_the_volumes_and_a_boot_brings_the_containers_back(lab, a, b):
    lab.register("always")
    a.sh("systemctl enable docker")
    a.sh(f"docker run -d {QUIET} --name always --restart always -v always:/d bb sh -c 'echo up >> /d/f; sleep 999'")
    until((lab.shared / "always/f").exists, "it runs")

    a.shut_down()

    assert volumes(lab)["always"]["CurrentWriters"] == 0
    a.boot()
    until(lambda: (lab.shared / "always/f").read_text() == "up\nup\n", "it runs again")
    a.sh("docker rm -f always")
