"""What the barrier does with an engine that is silent or absent. tests/real_hosts has the real engines."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from volstore.hosts.run.containers import barrier, clients
from volstore.hosts.run.service import News, Service
from volstore.linux.engines import containers


def service_of(*command):
    unused = dict.fromkeys(Service.__dataclass_fields__, "")
    return Service(**unused | {"command": command, "paths": {"db": "/srv/db"}})


@pytest.mark.parametrize("command", ["docker run image", "sleep 1"])
@pytest.mark.parametrize(
    ("runs", "answers", "may_start"), [(True, [], False), (True, [None, ""], True), (False, [], True)]
)
async def test_silence_holds_the_command_back_unless_docker_does_not_run(
    monkeypatch, tmp_path, command, runs, answers, may_start
):
    asked, answers = [], iter(answers)

    async def output_of(words, seconds, **_):
        asked.append(words)
        if (answer := next(answers, None)) is None:
            raise OSError("no answer")
        return answer

    monkeypatch.setattr(barrier, "PATIENT_SECONDS", 60 if may_start else 0.01)
    monkeypatch.setattr(barrier, "_AGAIN_SECONDS", 0)
    monkeypatch.setattr(barrier, "_SOCKET", str(tmp_path if runs else tmp_path / "absent"))
    monkeypatch.setattr(containers, "docker_daemon", lambda: (1, 1) if runs else None)
    monkeypatch.setattr("shutil.which", lambda name: f"/nonexistent/{name}")
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    made = barrier.Barrier(service_of(*command.split()), News(), SimpleNamespace(output_of=output_of))
    failure = await made.clear(SimpleNamespace(in_the_way=list, other_writers=list))
    assert (failure, bool(asked)) == ("" if may_start else "another container may write its volume: no answer", runs)


@pytest.mark.parametrize(
    ("script", "engines"),
    [
        ("exec docker --context x run pg", {"docker"}),
        ('"$PODMAN" \\\n start db', {"podman"}),
        ("cd /etc/app && /usr/bin/docker-compose up", {"docker"}),
        ("./inner", {"podman"}),
        ("mydb --config ./settings", set()),
        ("# Do without docker run.\nexec docker-entrypoint.sh run", set()),
        ("./outer", set()),
    ],
)
def test_the_engines_of_a_script_are_found_in_its_text(monkeypatch, tmp_path, script, engines):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "outer").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "inner").write_text("#!/bin/sh\npodman run pg\n")
    (tmp_path / "settings").write_text("hint = docker run\n")
    assert clients.engines_in(clients.text_of(service_of("sh", "outer"))) == engines


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("set -e\ndocker run -e 'A=b c' pg:17 sh -c \"$X\"\nexec podman run web", ["pg:17", "web"]),
        ("docker network create n\ndocker volume create v\ndocker run pg", ["pg"]),
        ("docker run pg\ndocker run $IMAGE", None),
        ("docker start db", None),
        ("docker compose up", None),
        ("docker run -e 'A", None),
        ("mydb /srv/db", []),
    ],
)
def test_a_script_leaves_a_doubt_unless_it_spells_out_each_image(script, expected):
    assert clients.images_in(script, []) == expected


def test_the_images_of_a_project_that_has_run_leave_no_doubt():
    assert clients.images_in("docker run migrate\nexec docker-compose up", ["pg"]) == ["migrate", "pg"]


def test_a_hook_leaves_no_doubt_about_the_image_of_a_docker_run():
    service = replace(service_of("docker", "run", "-e", "A=it's", "pg"), on_start="cloud take-address")
    assert clients.images_in(clients.text_of(service), []) == ["pg"]
