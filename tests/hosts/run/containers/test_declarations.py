"""On the host of model.py, containers that happen to exist or to be gone harm no service that is declared alike."""

import pytest

from tests.hosts.run.containers.test_barrier import service_of
from tests.hosts.run.containers.test_inventory import LAST_HOLDER, UNNAMED, inventory
from tests.hosts.run.model_docker import BY_PATH, COMPOSE, READ_ONLY, id_of, part
from volstore.hosts.run.checks import Health
from volstore.hosts.run.containers import clients, compose
from volstore.linux.engines.compose import PROJECT_LABEL

RUN = "docker run pg"


def start_after_holder(host, command, *, is_alike, **told):
    """Start a turn after a holder whose command and scripts were this host's, or others."""
    host.start(command, LAST_HOLDER | {"Kind": "queued", "Key": "key"} | told)
    digests = [inventory(host)["Findings"]["Command"], inventory(host)["Remarks"]["Scripts"]]
    host.agent.tell(Kind="turn", Declared=digests if is_alike else [digests[0], "other scripts"])


def declare(host, *names):
    host.docker.config["services"] = {name: {"image": name} for name in names}
    host.docker.images = set(names)


@pytest.mark.parametrize(
    "mounts", [[BY_PATH | {"Destination": "/other"}], [BY_PATH, UNNAMED | {"Destination": "/data/cache"}]]
)
@pytest.mark.parametrize(
    ("is_alike", "image", "serves"), [(True, id_of("pg"), True), (False, id_of("pg"), False), (True, "1", False)]
)
def test_other_mounts_cost_the_turn_only_if_the_declarations_differ(host, mounts, is_alike, image, serves):
    start_after_holder(host, RUN, is_alike=is_alike, Images={"pg": image}, Places={":/data": "db", ":/other": "db/x"})
    host.docker.run("pg", *mounts)
    host.wait(2)
    assert host.has_released is not serves


def test_may_differ_allows_a_new_volume_of_the_image_below_the_bind(host):
    host.start(RUN, LAST_HOLDER, may_differ=True)
    host.docker.run("pg", BY_PATH, UNNAMED | {"Destination": "/data/cache"})
    host.wait(2)
    assert (host.has_released, inventory(host)["Remarks"]["Finding"]) == (False, "hidden /data/cache")


@pytest.mark.parametrize(
    ("place", "is_filled", "image", "more", "serves"),
    [
        ("/pg", True, "17", {}, False),
        ("/pg", False, "17", {}, True),
        ("/pg", True, "17", {"may_differ": True}, True),
        ("/pg", True, id_of("pg"), {}, True),
        ("/cache", True, "17", {}, True),
    ],
)
def test_an_update_does_not_serve_from_a_new_volume_around_the_bind(host, place, is_filled, image, more, serves):
    host.empty = {UNNAMED["Source"]}
    host.start(RUN, LAST_HOLDER | {"Places": {":/pg/data": "db"}, "Images": {"pg": image}}, **more)
    host.docker.run("pg", BY_PATH | {"Destination": "/pg/data"}, UNNAMED | {"Destination": place})
    host.wait(3)
    assert serves or not inventory(host)["Used"], "the earlier image must not count as replaced"
    host.empty = set() if is_filled else host.empty
    host.wait(10)
    assert (host.has_released, not host.agent.standing["Unready"]) == (not serves, serves)


def test_a_container_that_the_kernel_shows_without_any_of_its_volume_never_serves(host):
    start_after_holder(host, RUN, is_alike=True)
    host.docker.run("pg", UNNAMED)
    host.wait(2)
    assert host.has_released


@pytest.mark.parametrize("is_alike", [True, False])
def test_a_slow_migration_is_stopped_only_if_the_declarations_differ(host, is_alike):
    host.replace(CLIENT_SECONDS=1, FRESH_SECONDS=2)
    start_after_holder(host, "sh -c 'docker run $IMAGE'", is_alike=is_alike)
    host.clients = {("docker", "run", "pg", "migrate")}
    host.wait(6)
    assert host.has_released is not is_alike
    if is_alike:
        host.docker.run("pg", BY_PATH)
        host.wait(5)
        assert (inventory(host)["Findings"]["Misplaced"], inventory(host)["Mounts"]) == ("", {":/data": "db"})


def test_the_container_that_a_script_starts_after_a_long_migration_is_the_services(host):
    host.replace(FRESH_SECONDS=2, LOOK_SECONDS=1)
    host.start("sh -c 'docker run migration\ndocker run pg'")
    migration = host.docker.run("migration", BY_PATH, image="migration")
    host.wait(5)
    migration.end()
    host.clients = {tuple(RUN.split())}
    host.docker.run("pg", BY_PATH)
    host.wait(1)
    assert set(inventory(host)["Used"]) == {"migration", "pg"}


@pytest.mark.parametrize("command", [RUN, f"sh -c '{RUN}'"])
def test_a_container_that_comes_just_before_the_commands_is_not_taken_for_it(host, command):
    host.start(command, LAST_HOLDER)
    host.docker.run("guest", BY_PATH | {"Destination": "/x"}, image="backup")
    host.wait(1.5)
    host.docker.run("pg", BY_PATH)
    host.wait(1.5)
    assert (host.has_released, inventory(host)["Used"]) == (False, {"pg": id_of("pg")})


@pytest.mark.parametrize(("declared", "used"), [(["pg", "migration"], {"pg", "migration"}), (["pg"], {"pg"})])
def test_a_part_counts_until_the_compose_file_has_dropped_it_even_if_its_container_is_pruned(host, declared, used):
    declare(host, "pg", "migration")
    host.start(COMPOSE)
    host.docker.run("pg", READ_ONLY | {"Source": "/etc"}, labels=part("pg"))
    host.docker.run("migration", BY_PATH, image="migration", labels=part("migration")).end()
    host.wait(1.5)
    declare(host, *declared)
    host.docker.remove("migration")
    host.wait(1.5)
    found, is_kept = inventory(host), "migration" in declared
    assert (set(found["Used"]), bool(found["Mounts"]), not found["Findings"]["Misplaced"]) == (used, is_kept, is_kept)


def test_a_new_version_of_a_part_replaces_the_earlier_one(host):
    host.start(COMPOSE)
    host.docker.run("pg", BY_PATH, labels=part("pg"))
    host.wait(1.5)
    host.docker.remove("pg")
    host.docker.run("new", BY_PATH, image="mariadb", labels=part("pg"))
    host.wait(1.5)
    assert set(inventory(host)["Used"]) == {"mariadb"}


def test_a_scripts_image_is_replaced_by_one_of_another_name_in_a_maintenance(host):
    host.start(f"sh -c '{RUN}\ndocker run pgvector'")
    old = host.docker.run("pg", BY_PATH)
    host.wait(2)
    host.agent.tell(State="maintenance")
    old.end()
    host.command.end(0)
    host.wait(5)
    host.agent.tell(State="running")
    host.docker.run("new", BY_PATH, image="pgvector")
    host.wait(5)
    assert (host.starts, set(inventory(host)["Used"])) == (2, {"pgvector"})


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_further_container_of_the_project_counts_only_if_the_file_declares_it_but_always_ends(host, is_declared):
    host.start(COMPOSE)
    host.docker.run("pg", BY_PATH, labels=part("pg"))
    host.wait(1.5)
    declare(host, "pg", *["admin"] * is_declared)
    admin = host.docker.run("admin", BY_PATH, image="admin", labels=part("admin"), policy="always")
    admin.health = "unhealthy"
    host.wait(1.5)
    found = inventory(host)
    assert ["admin" in found["Used"], "admin:/data" in found["Mounts"], bool(found["Crashing"])] == [is_declared] * 3
    host.agent.take()
    assert (admin.lives, admin.policy) == (False, "unless-stopped")


@pytest.mark.parametrize("declared", [["pg"], ["pg", "admin"]])
def test_a_late_container_of_a_scripts_project_counts_only_if_the_file_declares_it(host, declared):
    host.replace(FRESH_SECONDS=2)
    declare(host, *declared)
    host.start(f"sh -c '{COMPOSE}'")
    host.docker.run("pg", BY_PATH, labels=part("pg"))
    host.wait(4)
    host.docker.run("admin", image="admin", labels=part("admin") | {f"{PROJECT_LABEL}.config_files": "/compose.yaml"})
    host.wait(5)
    assert set(inventory(host)["Used"]) == set(declared)


def test_a_script_that_was_changed_in_a_maintenance_is_declared_once_it_starts(host, tmp_path):
    (script := tmp_path / "start").write_text(f"#!/bin/sh\n{RUN}")
    start_after_holder(host, f"sh {script}", is_alike=True)
    before = inventory(host)["Remarks"]["Scripts"]
    host.agent.tell(State="maintenance")
    host.command.end(0)
    script.write_text(f"#!/bin/sh\n{RUN}:2")
    host.wait(15)
    assert inventory(host)["Remarks"]["Scripts"] == before
    host.agent.tell(State="running")
    assert (host.starts, inventory(host)["Remarks"]["Scripts"] != before) == (2, True)


def test_only_scripts_count_as_declarations_and_only_by_what_they_do(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)

    def scripts(text, settings="A=1", inner="true"):
        (tmp_path / "start").write_bytes(text.encode())
        (tmp_path / "settings").write_text(settings)
        (tmp_path / "inner").write_text(f"#!/bin/sh\n{inner}")
        return clients.scripts_of(service_of("sh", "start", "settings"))

    plain = scripts(text := "./inner\ndocker run -v /srv/db/data:/data pg\n")
    assert plain == scripts("# Our database.\r\n./inner \r\n\r\ndocker run \\\n  -v /srv/db/data:/data pg", "A=2")
    assert len({plain, scripts(text.replace("db/data", "db/date")), scripts(text, inner="false")}) == 3
    assert scripts("#!/bin/sh\nmydb /srv/db") == ""


# Empty volumes


@pytest.mark.parametrize(
    ("empty", "told", "is_empty"),
    [
        ({"/srv/db", "/srv/logs"}, {}, True),
        ({"/srv/db"}, {}, False),
        ({"/srv/db", "/srv/logs"}, {"IsService": False}, False),
    ],
)
def test_a_service_says_after_a_while_that_all_its_volumes_are_empty(host, empty, told, is_empty):
    host.empty = empty
    host.start(RUN, told, paths={"db": "/srv/db", "logs": "/srv/logs"})
    host.docker.run("pg", BY_PATH)
    host.wait(9)
    remarks = inventory(host)["Remarks"]
    assert (remarks["IsEmpty"], remarks["IsSettled"]) == (False, False)
    host.wait(7)
    assert inventory(host)["Remarks"]["IsEmpty"] is is_empty
    host.empty = set()
    host.wait(5)
    assert (inventory(host)["Remarks"]["IsEmpty"], host.has_released) == (False, False)


def test_an_accepted_finding_ends_on_the_running_holder(host):
    host.start(RUN)
    host.docker.run("pg", BY_PATH, UNNAMED)
    host.wait(1.5)
    remarks = inventory(host)["Remarks"]
    assert remarks["LiesIn"] == f"docker volume {UNNAMED['Name']}"
    host.agent.tell(Accepted=[remarks["Finding"]])
    host.wait(5)
    assert (inventory(host)["Findings"]["Misplaced"], inventory(host)["Mounts"]) == ("", {":/data": "db"})


# Excuses


def recurring_excuse(host, kind, container):
    if kind == "compose":
        host.owner_runs_compose = True
    elif kind == "restart":
        container.start()
    else:
        host.seconds_since_backup = 1


@pytest.mark.parametrize("kind", ["compose", "restart", "backup"])
def test_every_excuse_of_a_failing_health_check_ends(host, kind):
    host.replace(EXCUSE_SECONDS=5)
    host.start(COMPOSE, health=Health(command="check", interval=1, timeout=1, retries=2, start_period=5))
    container = host.docker.run("pg", BY_PATH, labels=part("pg"))
    for status, seconds, lives in ((1, 8, True), (0, 2, True), (1, 9, True), (1, 4, False)):
        host.exits["check"] = status
        for _ in range(seconds):
            recurring_excuse(host, kind, container)
            host.wait(1)
        assert host.named("command")[0].lives is lives


def test_a_one_shot_container_that_a_job_runs_again_excuses_nothing(host):
    declare(host, "pg", "migration")
    host.start(COMPOSE, health=Health(command="check", interval=1, timeout=1, retries=2, start_period=5))
    host.docker.run("pg", BY_PATH, labels=part("pg"))
    host.wait(6)
    host.exits["check"] = 1
    host.docker.run("migration", labels=part("migration")).end()
    host.wait(3)
    assert not host.named("command")[0].lives


def test_a_job_is_no_change_of_the_project():
    assert compose.parse(["docker", "compose", "run", "--rm", "job"]).verb not in compose._CHANGING


def test_compose_commands_that_never_end_hide_neither_trouble_nor_the_end_of_the_project(host):
    host.replace(EXCUSE_SECONDS=5, LOOK_SECONDS=1)
    host.start(COMPOSE)
    container, host.owner_runs_compose = host.docker.run("pg", BY_PATH, labels=part("pg")), True
    container.health = "unhealthy"
    host.wait(4)
    assert inventory(host)["Crashing"] == ""
    host.wait(3)
    assert inventory(host)["Crashing"] == "its container pg is unhealthy"
    host.command.end(0)
    container.end()
    host.wait(7)
    assert not host.has_released
    host.wait(2)
    assert host.has_released


@pytest.mark.parametrize(("codes", "crashes"), [([0, 0, 0], False), ([0, 137, 0], True), ([], True)])
def test_a_worker_that_exits_with_0_to_be_restarted_does_not_crash(host, codes, crashes):
    host.start(COMPOSE)
    vars(host.docker.run("pg", BY_PATH, labels=part("pg"))).update(restarts=3, exit_codes=codes)
    host.wait(1)
    assert bool(inventory(host)["Crashing"]) is crashes
