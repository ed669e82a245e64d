"""What `volstore run` concludes from a command that starts containers, before it asks the node agent anything."""

import shlex
import subprocess
import sys
from types import SimpleNamespace

import pytest

from volstore.hosts.run.service import Service


@pytest.mark.parametrize(
    ("command", "on_start", "expected"),
    [
        ("docker compose up", "", True),
        ("/usr/bin/docker-compose up", "", True),
        ("podman compose up", "", True),
        ("sh -c 'cd /etc/app;docker run app'", "", True),
        ("sleep infinity", "docker compose up -d", True),
        ("podman run --rm --cgroups=split app", "", False),
        ("docker-registry serve /etc/docker/registry.yml", "", False),
        ("rsync -a /var/lib/docker /srv/copy", "", False),
        ("mydb --user docker", "", False),
    ],
)
def test_the_command_line_shows_whether_a_service_has_containers(command, on_start, expected):
    assert Service.has_containers.fget(SimpleNamespace(command=shlex.split(command), on_start=on_start)) == expected


def test_a_docker_without_compose_is_refused_at_once(tmp_path):
    (docker := tmp_path / "docker").write_text("#!/bin/sh\nexit 1\n")
    docker.chmod(0o755)
    run = ["run", f"--socket={tmp_path}/none", "app", tmp_path / "app", "--", docker, "compose", "up"]
    done = subprocess.run([sys.executable, "-m", "volstore", *run], capture_output=True, text=True, timeout=100)
    assert (done.returncode, "install its Compose plugin" in done.stderr) == (1, True)
