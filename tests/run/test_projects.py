"""What `volstore run` reads from Compose's command lines, labels and images. tests/hosts has the real Compose."""

import json
import shlex

import pytest

from volstore.linux import containers
from volstore.linux.compose import ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL, Project, keep_down
from volstore.run import compose, images


@pytest.mark.parametrize(
    ("line", "prefix", "verb", "parts"),
    [
        ("docker compose up", "docker compose", "up", ()),
        ("/bin/docker compose -p up -f a.yml up -d --pull never", "/bin/docker compose -p up -f a.yml", "up", ()),
        ("docker-compose --file=x up -t 5 web db", "docker-compose --file=x", "up", ("web", "db")),
        ("/plugins/docker-compose compose restart", "/plugins/docker-compose compose", "restart", ()),
    ],
)
def test_a_command_line_is_taken_apart(line, prefix, verb, parts):
    assert compose.parse(line.split()) == (tuple(prefix.split()), verb, parts)


@pytest.mark.parametrize("line", ["", "docker", "docker compose", "docker compose -f x", "docker run compose up"])
def test_other_command_lines_are_not_of_compose(line):
    assert compose.parse(line.split()) is None


@pytest.mark.parametrize(
    ("line", "parts"),
    [
        ("docker compose up db", ("db",)),
        ("sh -c 'cd /x && exec docker compose up db 2>&1'", ("db",)),
        ("sh -c 'docker compose up -d db; docker compose up'", ()),
        ("/root/start", ()),
    ],
)
def test_a_command_may_start_only_a_part_of_its_project(line, parts):
    assert compose.parts_in(shlex.split(line)) == parts


@pytest.mark.parametrize(
    ("own", "ids", "version"),
    [
        ([], {}, ""),
        (["r:5000/app:2"], {"r:5000/app:2": "new"}, "new"),
        (["r:5000/other:1"], {"r:5000/app:2": "new"}, "new"),
        (["r:5000/app:1"], {"r:5000/app:1": "old", "r:5000/app:2": "new"}, "old"),
        (["r:5000/app@sha256:0"], {"r:5000/app:2": "new"}, "r:5000/app@sha256:0"),
    ],
)
def test_a_standby_reports_the_version_that_its_own_file_would_start(own, ids, version):
    assert images.versions(["r:5000/app:2"], own, ids)["r:5000/app:2"] == version


@pytest.mark.parametrize(("daemon", "kept_down"), [(None, ["own"]), ((1, 1), [])])
def test_only_the_services_records_are_changed_and_only_while_docker_is_down(tmp_path, monkeypatch, daemon, kept_down):
    own = {PROJECT_LABEL: "app", SERVICE_LABEL: "web", ONE_OFF_LABEL: "False"}
    labels = {"own": own, "part": own | {SERVICE_LABEL: "db"}, "project": own | {PROJECT_LABEL: "other"}, "none": None}
    labels["image"] = {PROJECT_LABEL: "app", SERVICE_LABEL: "web"}
    texts = {id: json.dumps({"Config": {"Labels": some}, "HasBeenStartedBefore": True}) for id, some in labels.items()}
    texts["damaged"] = "{"
    for id, text in texts.items():
        (tmp_path / id).mkdir()
        (tmp_path / id / "config.v2.json").write_text(text)
    monkeypatch.setattr(containers, "docker_daemon", lambda: daemon)

    keep_down(Project("app", ("web",), records=str(tmp_path)))

    texts |= {id: texts[id].replace("true", "false") for id in kept_down}
    assert {file.parent.name: file.read_text() for file in tmp_path.glob("*/*")} == texts
