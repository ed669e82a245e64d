"""What a run concludes from an engine's answers and from the kernel's mounts, above all where the facts are mixed."""

import json
import shlex
from types import SimpleNamespace

import pytest

from tests.hosts.run.model_docker import BY_NAME, BY_PATH, COMPOSE, OF_PROJECT, READ_ONLY, id_of
from volstore.hosts.run.containers import compose
from volstore.hosts.run.containers.engines import Engines, json_in
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.running import ServiceContainers
from volstore.hosts.run.service import News
from volstore.linux.engines.compose import ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL, Project
from volstore.linux.engines.containers import DOCKER, PODMAN, Container, Place

PATHS = {"cache": "", "db": "/srv/db", "logs": "/srv/logs"}
OTHER = {"Source": "/srv/other", "Destination": "/other", "RW": True}
UNNAMED = OTHER | {"Name": "0" * 64, "Driver": "local"}


def engines_of(command, answer):
    """`answer` takes the words of a question, and returns the engine's output."""
    words = shlex.split(command)
    engines = Engines(SimpleNamespace(command=words, compose=compose.parse(words), paths=PATHS), News(), None)
    engines.run = answer
    return engines


def answering(text):
    async def answer(words, *_):
        return text

    return answer


async def facts_of(shown):
    engines = engines_of("mydb", answering(f"WARNING: [no swap]\n{json.dumps([shown])}\nWARNING: no quota"))
    (facts,) = await engines.inspect([Container(DOCKER, shown["Id"])])
    return facts


@pytest.mark.parametrize(
    ("mounts", "by_path", "by_name"),
    [
        ([], False, False),
        ([BY_PATH], True, False),
        ([BY_PATH | {"Source": "/srv/db/pg/wal"}], True, False),
        ([BY_PATH | {"Source": "/srv/logs"}], True, False),
        ([BY_PATH | {"Source": "/srv/db2"}], False, False),
        ([BY_PATH | {"Source": "/srv"}], False, False),
        ([{"Type": "tmpfs", "RW": True}], False, False),
        ([READ_ONLY, OTHER], False, False),
        ([READ_ONLY, BY_PATH, OTHER], True, False),
        ([OTHER, BY_NAME, BY_NAME | {"RW": False}], False, True),
        ([OTHER, BY_NAME | {"RW": False}], False, False),
        ([BY_NAME | {"Driver": "local"}, BY_NAME | {"Name": "db2"}], False, False),
    ],
)
async def test_one_writable_mount_of_any_part_of_any_volume_makes_a_writer(host, mounts, by_path, by_name):
    facts = await facts_of(host.docker.run("pg", *mounts).inspected())
    assert (facts.writes_path(PATHS), facts.writes_name(PATHS)) == (by_path, by_name)


async def test_an_unnamed_volume_is_local_and_writable_and_has_an_id_for_a_name(host):
    others = [UNNAMED | change for change in ({"RW": False}, {"Driver": "nfs"}, {"Name": "0" * 64 + "-data"})]
    facts = await facts_of(host.docker.run("pg", BY_PATH, UNNAMED, *others).inspected())
    assert facts.unnamed_volumes == [UNNAMED]


@pytest.mark.parametrize("key", ["Health", "Healthcheck"])
@pytest.mark.parametrize("status", ["starting", "healthy", "unhealthy"])
async def test_the_health_is_read_in_the_form_of_either_engine(host, key, status):
    shown = host.docker.run("pg").inspected()
    shown["State"] |= {"Health": None} | {key: {"Status": status}}
    assert (await facts_of(shown)).is_unhealthy == (status == "unhealthy")


@pytest.mark.parametrize(("given", "seconds", "is_own"), [(None, 10, False), (10, 10, False), (90, 90, True)])
async def test_the_engines_default_is_no_stop_time_of_the_containers_own(host, given, seconds, is_own):
    facts = await facts_of(host.docker.run("pg", grace=given).inspected())
    assert (facts.grace_seconds, facts.has_own_grace) == (seconds, is_own)


@pytest.mark.parametrize("text", ["", "[{", "[{}]", "[null]"])
async def test_an_unreadable_answer_never_means_that_there_is_nothing(host, text):
    engines = engines_of(COMPOSE, answering(text))
    with pytest.raises(OSError, match="can't be read"):
        await engines.inspect([Container(DOCKER, id_of("pg"))])
    with pytest.raises(OSError, match="can't be read"):
        await engines.read_project()


@pytest.mark.parametrize(
    ("command", "runs_docker", "present"),
    [
        ("mydb", True, [DOCKER, PODMAN]),
        ("mydb", False, [PODMAN]),
        ("mydocker run", True, [DOCKER, PODMAN]),
        ("/bin/docker run pg", True, [DOCKER]),
        ("docker run pg", False, []),
        ("sh -c 'cd /x;podman-compose up'", True, [PODMAN]),
    ],
)
async def test_only_the_commands_engine_is_asked_and_never_a_stopped_docker(host, command, runs_docker, present):
    host.programs, host.docker.daemon = {DOCKER, PODMAN}, (1, 1) if runs_docker else None
    assert engines_of(command, None).present() == present


async def test_each_engine_is_asked_about_its_own_containers(host):
    host.programs.add(PODMAN)
    some = [Container(engine, host.docker.run(engine).container.id) for engine in (DOCKER, PODMAN)]
    found = await engines_of("mydb", lambda words, *_: host.docker.answer(words[1:], 0)).inspect(some)
    assert sorted(each.container for each in found) == some


async def test_the_members_of_a_project_come_oldest_first_and_are_unknown_without_the_engine(host):
    for label, value in ((ONE_OFF_LABEL, "True"), (PROJECT_LABEL, "blog"), (SERVICE_LABEL, "web")):
        host.docker.run(value, labels=OF_PROJECT | {label: value})
    host.docker.run("new", labels=OF_PROJECT)
    host.docker.run("old", labels=OF_PROJECT).created -= 1
    engines, project = engines_of("mydb", lambda words, *_: host.docker.answer(words[1:], 0)), Project("shop", ("pg",))
    assert [each.name for each in await engines.members(project)] == ["old", "new"]
    host.docker.daemon = None
    with pytest.raises(OSError, match="docker doesn't run"):
        await engines.members(project)


@pytest.mark.parametrize(
    ("command", "project"),
    [
        (COMPOSE, Project("shop", ())),
        (f"{COMPOSE} web", Project("shop", ("pg", "web"))),
        (f"{COMPOSE} --no-deps web", Project("shop", ("web",))),
        ("docker-compose up", None),
        ("podman compose up", None),
        ("docker run pg", None),
    ],
)
async def test_a_part_of_a_project_includes_what_it_depends_on(command, project):
    config = json.dumps({"name": "shop", "services": {"pg": {}, "web": {}}})
    assert (await engines_of(command, answering(config)).read_project()).project == project


@pytest.mark.parametrize(
    ("mounts", "only_reads", "writes"),
    [
        ([READ_ONLY], True, False),
        ([READ_ONLY, OTHER], True, False),
        ([READ_ONLY, BY_PATH | {"Destination": "/wal"}], False, True),
        ([BY_PATH], False, True),
        ([OTHER], False, False),
    ],
)
async def test_a_reader_has_the_volume_and_can_write_it_nowhere(host, mounts, only_reads, writes):
    members = SimpleNamespace(named=set(), of_project=set())
    own = ServiceContainers([Place("/srv/db", ("8:1", "/"), 0, False)], None, None, News(), members)
    writer, each = host.docker.run("writer", BY_NAME), host.docker.run("pg", *mounts)
    assert (own.only_reads(each), own.can_write(each.container)) == (only_reads, writes)
    assert (own.in_the_way(), own.other_writers()) == ([each] * writes, [writer])


async def test_a_container_may_lack_all_optional_fields(host):
    shown = host.docker.run("pg").inspected() | {"Mounts": None, "HostConfig": {}}
    shown["Config"], shown["State"]["Health"] = {"Image": "pg", "Cmd": ["serve"]}, None
    image = {"Config": {"Volumes": {"/data": {}}}, "RootFS": {"Layers": []}, "Created": shown["Created"]}

    async def answer(words, *_):
        return json.dumps([image if "image" in words else shown])

    (facts,) = await engines_of("mydb", answer).inspect([Container(DOCKER, shown["Id"])])
    assert (facts.arguments, facts.policy) == (["serve"], "")
    assert (facts.is_one_off, facts.is_unhealthy, facts.writes_path(PATHS)) == (False, False, False)


async def test_podman_cleans_up_only_the_turns_ended_containers_that_it_would_not_start_again():
    states = {"ended": ("stopped", "no"), "running": ("running", ""), "policy": ("stopped", "always")}
    states |= {"foreign": ("stopped", "")}
    shown, cleaned = {id_of(name): state for name, state in states.items()}, []

    async def inspect(some):
        unknown = dict.fromkeys(Facts._fields)
        return [Facts(**unknown | {"container": c, "status": shown[c.id][0], "policy": shown[c.id][1]}) for c in some]

    async def ask(engine, *words):
        cleaned.extend(words[2:] if words[:2] == ("container", "cleanup") else ())
        return "\n".join(shown)

    engines = engines_of("podman run pg", None)
    engines.inspect, engines.ask = inspect, ask
    await engines.clean_up([Container(DOCKER, id_of("ended"))])
    assert cleaned == []
    await engines.clean_up([Container(PODMAN, id_of(name)) for name in ("ended", "running", "policy", "removed")])
    assert cleaned == [id_of("ended")]


def test_json_is_found_behind_the_underlined_notice_of_podman_compose():
    assert json_in('\x1b[4m>>>> A notice <<<<\n\n\x1b[0m{\n  "name": "shop"\n}\n') == {"name": "shop"}
