"""The manual's Compose project, with a worker, is updated, maintained, stopped and retired, and loses power meanwhile.

The tests are the chapters of one story, and each begins where the last has ended.
"""

import json
import re
import shutil

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.project import ADDRESS, block, project
from tests.real_hosts.switches import plug_into_switch

pytestmark = pytest.mark.timeout(900)

UNIT = "volstore-run-app"
INSTALL = block("cd /etc/app").replace("interval 3s", "interval 1s")
WEB_IMAGE = re.search(r"image: (\S+)", block("services:"))[1]
MIGRATION = """\
echo "$HOST${VERSION:-1}" >> /data/starts
until [ -z "$VERSION" ] || [ -e /data/migrated-$VERSION ]; do /bin/sleep 0.1; done
"""
"""A new version of the web server doesn't answer until the test ends its migration."""
WORKER = {
    "image": "bb",
    "restart": "always",
    "network_mode": "none",
    "command": ["sh", "-c", "trap exit TERM; while [ ! -e /crash ]; do sleep 0.2; done; exit 1"],
}


def prepare(host):
    file = "/etc/app/compose.override.yaml"
    override = json.loads(host.sh(f"cat {file}"))
    override["services"]["worker"] = WORKER
    override["services"]["web"]["volumes"] += ["cache:/var/cache/web", "./logs:/var/log/web", "mail:/mail"]
    override["volumes"] = {"cache": {}, "mail": {"name": "mail", "driver": "volstore"}}
    host.write(file, json.dumps(override))
    host.write("/etc/app/web.sh", MIGRATION + host.sh("cat /etc/app/web.sh"))
    host.sh("sed -i '1a echo >> /srv/shared/checks' /usr/local/bin/curl")
    if host.name == "a":
        host.lab.register("mail")


@pytest.fixture(scope="module")
def app(module_lab):
    if shutil.which("arping") is None:
        pytest.skip("there is no arping")
    with project(module_lab, prepare, INSTALL) as made:
        module_lab.volstore("volume", "failover", "mail", "automatic")
        yield made


def problems(app):
    return " ".join(problem["Text"] for problem in app.lab.api("GET", "/v1/volume/csi/app/problems"))


def names(app, text):
    until(lambda: text in problems(app), f"health says {text}")


def is_healthy(app):
    def details():
        return json.loads(app.lab.in_hub(f"curl -s {app.lab.servers[0]}/v1/operator/health"))["Details"]

    until(
        lambda: not [each for each in details() if re.match("service|standby|no-standby|no-failover", each["Kind"])],
        "health is clean",
    )


def says(host, text):
    until(lambda: text in host.sh(f"systemctl show -P StatusText {UNIT}"), f"{host.name} says {text}")


def is_checked(app, times):
    checks = app.lab.shared / "checks"
    before = checks.stat().st_size
    until(lambda: checks.stat().st_size > before + times, "the health check has run")


def compose(host, words):
    return host.sh(f"cd /etc/app; docker compose {words}")


def starts(app):
    """The host and the version of each start of the web server since the last call."""
    file = app.lab.shared / "app/starts"
    found = file.read_text().split()
    if found:  # Otherwise the start for which a test waits could be erased unread.
        file.write_text("")
    return found


def build(host, version):
    host.sh(f"docker import -c 'ENV VERSION={version}' /bb.tar {WEB_IMAGE}")


def copy_images(source, target):
    source.sh("docker save -o /srv/shared/images.tar $(cd /etc/app; docker compose config --images)")
    target.sh("docker load -i /srv/shared/images.tar")


def boot(app, host):
    host.boot()
    plug_into_switch(app.lab, host)
    until(lambda: f"{host.name}:" in app.queue() and "volstore run: " in host.sh("journalctl -b"), "its run is back")
    started = host.sh("docker events --since 1 --until 0s --filter event=start -f type=container")
    assert set(re.findall(r"[( ]name=([\w-]+)", started)) <= {"app-worker-1"}  # That container has no volume.
    until(lambda: not host.sh("docker ps -q"), "the run has stopped the worker")


def has_every_order(app):
    told = [id for _, id, _ in app.orders()]
    assert len(set(told)) == len(told)
    assert set(told) <= app.stored()


def test_health_names_a_crashing_worker_and_a_pruned_standby(app):
    a, b = app.hosts

    is_healthy(app)
    b.sh("docker system prune -af")
    compose(a, "exec -d worker touch /crash")
    names(app, "app-worker-1 keeps crashing")
    names(app, "lacks the images")
    copy_images(a, b)
    compose(a, "up -d --force-recreate worker")
    is_healthy(app)
    assert starts(app) == ["a1"]


def test_health_names_a_standby_whose_file_would_miss_the_data_or_a_network(app):
    b, right = app.hosts[1], block("services:")
    for text, words in (
        (right.replace("/srv/db/", "/srv/database/"), "wouldn't mount volume db"),
        (right + "networks: {default: {name: proxy, external: true}}", "lacks the external network proxy"),
    ):
        b.write("/etc/app/compose.yaml", text)
        b.sh(f"systemctl restart {UNIT}")
        names(app, words)
    b.write("/etc/app/compose.yaml", right)
    b.sh(f"systemctl restart {UNIT}")
    is_healthy(app)


def test_an_update_and_a_restart_move_nothing_and_the_old_image_never_gets_the_data(app):
    a = app.hosts[0]
    build(a, 2)
    compose(a, "up -d")
    is_checked(app, times=5)  # That is more than --health-retries.
    (app.lab.shared / "app/migrated-2").touch()
    app.is_served_by(a)
    compose(a, "restart")
    app.is_served_by(a)
    assert starts(app) == ["a2", "a2"]
    assert "stopping" not in a.journal(UNIT).replace("Gracefully stopping", "")

    names(app, WEB_IMAGE)
    is_checked(app, times=2)
    compose(a, "kill web")
    until(lambda: "its health check" in "".join(re.findall("stopping .*", a.journal(UNIT))), "the checks have failed")
    app.is_served_by(a)
    assert starts(app) == ["a2"]
    has_every_order(app)


def test_a_maintenance_outlasts_the_containers_the_unit_the_node_agent_and_the_power(app):
    a, b = app.hosts
    maintain, _pull, up, start = block("volstore service maintain").splitlines()
    starts(app)
    a.sh(maintain)
    app.lab.kill_server()
    a.sh("systemctl restart volstore-node")
    compose(a, "down")
    says(a, "the command starts when the maintenance ends")
    assert ADDRESS in a.sh("ip -br addr; test -e /srv/db/data/made")
    app.lab.start_server()
    build(a, 3)
    copy_images(a, b)
    a.sh(f"systemctl restart {UNIT}")
    says(a, "maintenance:")
    a.sh(f"cd /etc/app; {up}")
    assert until(lambda: starts(app), "the migration has begun") == ["a3"]

    a.power_cut()
    until(lambda: "down" in app.obstacles().get("a", ""), "the servers have noticed")
    boot(app, a)
    says(a, "maintenance:")
    assert (starts(app), app.fenced, ADDRESS in a.sh("ip -br addr")) == ([], [], True)
    (app.lab.shared / "app/migrated-3").touch()
    a.sh(start)
    has_every_order(app)
    assert starts(app) == ["a3"]


def test_a_stopped_service_stays_down_and_loses_a_volume_only_when_its_owner_says_so(app):
    a, b = app.hosts
    a.sh("volstore service stop app")
    assert "database system is shut down" in compose(a, "logs --tail 3 db")
    compose(b, "up -d worker")
    a.power_cut()
    boot(app, a)
    says(a, "the service is stopped")
    until(lambda: not b.sh("docker ps -q"), "the standby has stopped the worker")

    detached = INSTALL.replace("compose up", "compose up -d")
    app.lab.register("more")
    a.sh(detached.replace("--volume", "--volume more:/srv/more --volume"))
    assert b.run(detached).returncode
    until(lambda: "service forget" in b.journal(UNIT), "the log names the cure")
    a.sh("volstore service forget more")
    for host in (a, b):
        host.sh(detached)
    assert starts(app) == []
    a.sh("volstore service start app")
    has_every_order(app)
    assert starts(app) == ["a3"]


def test_a_detached_project_stays_at_a_restart_and_moves_whole_at_a_crash_or_a_power_cut(app):
    a, b = app.hosts
    compose(a, "down; docker compose up -d; docker compose restart worker")
    app.is_served_by(a)
    a.sh(f"systemctl kill --kill-whom=main -s KILL {UNIT}")
    app.is_served_by(b)
    assert starts(app) == ["a3", "b3"]

    a.sh(INSTALL)
    build(a, 3)  # Another version is no reason to refuse the takeover from a dead holder.
    names(app, WEB_IMAGE)
    b.power_cut()
    app.is_served_by(a)
    boot(app, b)
    has_every_order(app)
    assert (app.writers("db/data/ticks"), app.fenced) == ("aba", ["b"])


def test_an_orderly_stop_leaves_no_failed_unit_and_the_project_can_be_retired(app):
    a, b = app.hosts
    for host in (b, a):
        assert host.sh(f"systemctl stop {UNIT}; systemctl show -P Result {UNIT}; docker ps -q") == "success\n"
    for line in block("volstore service stop").splitlines()[:-1]:  # The lab's volumes were registered, not created.
        for host in app.hosts if "each host" in line else [a]:
            host.sh(f"cd /etc/app; {line}")
    assert a.sh("docker ps -aq") == ""
    until(lambda: "mail" not in a.sh("volstore mounts"), "the project's own volume has left too")
