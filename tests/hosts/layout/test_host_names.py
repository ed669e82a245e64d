"""The install writes an override file only where Compose reads it, and never replaces a file of the owner's."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest

from volstore.hosts.layout import host_names
from volstore.hosts.layout.declarations import Part
from volstore.hosts.run.containers import compose

OVERRIDE = Path("compose.override.yaml")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("compose.yaml").touch()


def free(command="docker compose up", *, is_new=True):
    return host_names.free_override(SimpleNamespace(compose=compose.parse(command.split())), {}, is_new=is_new)


def test_the_file_is_renewed_until_the_owner_adds_to_it():
    assert (free(), free(is_new=False)) == (OVERRIDE, None)
    host_names.write(OVERRIDE, [Part("my_db", shares_network=True)])
    text = OVERRIDE.read_text()
    named = {"hostname": "my-db", "extra_hosts": ["my-db:127.0.0.1"]}
    assert (json.loads(text[text.index("{") :]), free(is_new=False)) == ({"services": {"my_db": named}}, OVERRIDE)
    for edited in (f"{text}# mine\n", f"# mine\n{text}", text.replace("extra_hosts", "dns"), "services: {}\n"):
        OVERRIDE.write_text(edited)
        assert free() is None


@pytest.mark.parametrize(
    ("command", "file"),
    [
        ("docker compose -f compose.yaml up", "other"),
        ("docker compose up", ".env"),
        ("docker compose up", "docker-compose.override.yml"),
        ("docker run app", "other"),
    ],
)
def test_no_file_is_written_that_compose_would_not_read(command, file):
    Path(file).write_text("COMPOSE_FILE=other\n")
    assert free(command) is None
