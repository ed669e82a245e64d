"""What `volstore run` reads from Compose's command lines, labels and images. tests/real_hosts has the real Compose."""

import json
import shlex
from types import SimpleNamespace

import pytest

from volstore.hosts.run.containers import compose, images, plans
from volstore.hosts.run.containers.engines import Engines
from volstore.hosts.run.service import News
from volstore.linux.engines.compose import ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL, Project
from volstore.protocol.offers import ServiceRecord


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


def test_only_the_services_own_containers_are_members_of_its_project():
    own = {PROJECT_LABEL: "app", SERVICE_LABEL: "web", ONE_OFF_LABEL: "False"}
    labels = {"own": own, "part": own | {SERVICE_LABEL: "db"}, "project": own | {PROJECT_LABEL: "other"}, "none": {}}
    labels["image"] = {PROJECT_LABEL: "app", SERVICE_LABEL: "web"}
    assert [name for name, some in labels.items() if Project("app", ("web",)).has(some)] == ["own"]


@pytest.mark.parametrize(
    ("line", "names"),
    [
        ("docker run --rm -p 5432:5432 -e A=b -v /srv/pg:/data pg:17", ["pg:17"]),
        ("/bin/docker container run -it --init --name db -p80:80 -dv /a:/b pg:17 sh -c x", ["pg:17"]),
        ("podman run --replace --cgroups=split --no-hosts -- pg", ["pg"]),
        ("podman run --rootfs /tree sh", []),
        ("docker run --name", []),
        ("docker compose run web", []),
        ("cargo run x", []),
    ],
)
def test_the_image_of_a_single_container_is_found(line, names):
    assert images.named_in(line.split()) == names


def test_a_short_name_is_the_same_image_as_podmans_long_name():
    name = "docker.io/library/pg:2"
    assert images.versions([name], ["pg:1"], {name: "new", "pg:1": "old"})[name] == "old"


def test_a_plan_has_the_mounts_of_volumes_and_the_networks_that_compose_expects():
    binds = [{"type": "bind", "source": f"/srv/{name}", "target": f"/{name}/"} for name in ("db/x", "db2")]
    part = {"image": "pg", "volumes": [*binds, {"type": "tmpfs", "target": "/t"}], "networks": {"p": None, "q": None}}
    config = {"services": {"pg": part}, "networks": {"p": {"name": "proxy", "external": True}, "q": {"name": "own"}}}
    plan = plans.plan_of(Project("app"), config, {"v": "/srv/db"})
    assert (plan.images, plan.mounts, plan.networks) == (["pg"], {"pg": "", "pg:/db/x": "v/x"}, ["proxy"])
    part["volumes_from"] = ["other"]
    assert plans.plan_of(Project("app"), config, {"v": "/srv/db"}).mounts == {}


@pytest.mark.parametrize(
    ("difference", "is_same"),
    [
        ({"Created": "2026-01-01T01:00:00+01:00", "Config": {"Env": None}}, True),
        ({"RootFS": {"Layers": ["sha256:2"]}}, False),
        ({"Config": {"Env": ["VERSION=2"]}}, False),
        ({"Created": "2026-01-02T00:00:00Z"}, False),
    ],
)
async def test_an_image_with_the_holders_content_is_reported_under_the_holders_id(difference, is_same):
    async def id_on_host(news, id, **shown):
        async def ask(engine, *words):
            image = {"Created": "2026-01-01T00:00:00Z", "RootFS": {"Layers": ["sha256:1"]}, "Config": {"Env": []}}
            return f"sha256:{id}\n" if "pg" in words else json.dumps([image | shown])

        engines = Engines(SimpleNamespace(command=()), news, None)
        engines.ask = ask
        return (await engines.image_ids("docker", ["pg"]))["pg"]

    holder, standby = News(), News()
    assert await id_on_host(holder, "a" * 64) == "a" * 64
    standby.record = ServiceRecord(contents={digest: id for id, digest in holder.digests.items()})
    assert await id_on_host(standby, "b" * 64, **difference) == ("a" if is_same else "b") * 64
