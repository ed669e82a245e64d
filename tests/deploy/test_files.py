"""The files in deploy/ are valid for the programs that read them, and name only things that exist here."""

import json
import re
import shutil
import ssl
import subprocess
import sys
import threading
from dataclasses import replace
from datetime import UTC, datetime
from fnmatch import fnmatch
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.problems import seen
from tests.registry.core.attachments.helpers import fleet
from tests.registry.http.cluster_admin import ONE_NODE
from tests.registry.http.routes import API, ENDLESS
from volstore.agent.config import SETUP_RAFT_MULTIPLIER, load
from volstore.metrics import Figures, as_text, families
from volstore.registry.api.attachments import storage, usage
from volstore.registry.api.health import metrics as health
from volstore.registry.api.operator.cluster import metrics_route, monitor_route
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.unsupported import why_not
from volstore.registry.core.state import State
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.http.errors import ApiError
from volstore.registry.http.server.request_metrics import RequestFigures
from volstore.registry.http.server.router import Router
from volstore.tls.certificates import Role, create_authority, role_name

DEPLOY = Path(__file__).parents[2] / "deploy"
ROUTER = Router((*API, *ENDLESS, *operator_routes(ONE_NODE), metrics_route(list), monitor_route(list, tuple)), why_not)
YAML = sorted(DEPLOY.rglob("*.yaml"))


def documents(path: Path) -> list[dict[str, Any]]:
    return [one for one in yaml.safe_load_all(path.read_text()) if one is not None]


@pytest.mark.parametrize("path", YAML, ids=lambda path: path.name)
def test_every_yaml_file_is_read(path: Path) -> None:
    assert documents(path)


PATHS = {
    path.name: sorted(set(re.findall(r"(?<!\^)(/v1/[a-z/]+)", path.read_text())))
    for path in DEPLOY.rglob("*")
    if path.is_file() and path.suffix not in (".md", ".png") and "__pycache__" not in path.parts
}
"""The paths that each file names, apart from the beginnings of regular expressions."""


@pytest.mark.parametrize(("name", "path"), [(name, path) for name, paths in PATHS.items() for path in paths])
def test_every_path_that_is_named_is_served(name: str, path: str) -> None:
    try:
        route, _ = ROUTER.find(path)
    except ApiError as error:
        raise AssertionError(f"{name} names {path}: {error.status}") from None
    assert ("POST" if path == "/v1/acl/bootstrap" else "GET") in route.endpoints


def test_health_checks_are_where_they_are_needed() -> None:
    assert PATHS["haproxy.cfg"] == ["/v1/agent/health/leader", "/v1/agent/health/ready"]
    assert [path for path in PATHS["Caddyfile"] if "health" in path] == ["/v1/agent/health/ready"]
    assert "/v1/agent/health/live" in PATHS["Containerfile"]


def test_haproxy_demands_only_a_name_that_a_certificate_from_any_authority_must_have() -> None:
    """HAProxy checks a server's certificate for the name of `sni`, but its health checks don't, and so hide a wrong
    name."""
    names = re.findall(r"default-server .* sni str\((.*?)\)", (DEPLOY / "proxy/haproxy.cfg").read_text())
    assert names == [role_name(Role.SERVER, "global")] * 2


def series() -> set[str]:
    """The names of a node's metrics."""
    figures = Figures(RequestFigures(), certificate_expires=1.0)
    figures.requests.answered(None, "GET", 200, 0.1)
    text = as_text(families(replace(ONE_NODE.status(), last_backup=1.0), State(), 0, figures)).decode()
    text += as_text(health.families(seen(fleet().state))).decode()
    text += as_text(usage.families(Board(b""), State(), named=True)).decode()
    text += as_text(storage.families(StorageBoard(b""), State(), named=True)).decode()
    return set(re.findall(r"^(?:# TYPE )?(volstore_[a-z_]+)", text, re.MULTILINE))


def rules() -> list[dict[str, Any]]:
    """The alerts of all files that the shipped scrape.yaml loads."""
    (scrape,) = documents(DEPLOY / "prometheus/scrape.yaml")
    files = [file for name in scrape["rule_files"] for file in documents(DEPLOY / "prometheus" / name)]
    return [rule for file in files for group in file["groups"] for rule in group["rules"] if "record" not in rule]


def checked(*command: str | Path) -> None:
    """A program finds nothing wrong with our file. Skips where it isn't installed."""
    program = shutil.which(command[0])
    if program is None:
        pytest.skip(f"there is no {command[0]}")
    found = subprocess.run([program, *command[1:]], capture_output=True, text=True, check=False)
    assert found.returncode == 0, found.stdout + found.stderr


def test_alerts_use_series_that_a_node_has() -> None:
    has = series()
    for rule in rules():
        assert {"alert", "expr", "labels", "annotations"} <= set(rule)
        assert {"summary", "action"} == set(rule["annotations"])
        assert set(re.findall(r"volstore_[a-z_]+", rule["expr"])) <= has, rule["alert"]


def test_no_alert_sums_up_several_clusters() -> None:
    for rule in rules():
        for grouping in re.findall(r"\b(?:sum|max|min|avg|count)\b( by \([^)]*\))?", rule["expr"]):
            assert grouping.startswith(" by (job, cluster"), rule["alert"]


def test_every_alert_fires_when_it_should_and_none_for_a_healthy_cluster() -> None:
    tests = sorted(DEPLOY.glob("prometheus/*.test.yaml"))
    tested = {name for file in tests for name in re.findall(r'alertname="(\w+)"', file.read_text())}
    assert tested == {rule["alert"] for rule in rules()}
    checked("promtool", "test", "rules", *tests)


def test_the_metric_by_which_the_alerts_know_a_cluster_with_node_agents_is_missing_without_them() -> None:
    (rule,) = (rule for rule in rules() if rule["alert"] == "VolstoreHostRulesMissing")
    (metric,) = re.findall(r"volstore_[a-z_]+", rule["expr"])
    assert metric in as_text(health.families(seen(fleet().state))).decode()
    assert metric not in as_text(health.families(seen(State()))).decode()


def expressions() -> list[str]:
    """The dashboard's queries, as Grafana sends them to Prometheus."""
    panels = json.loads((DEPLOY / "prometheus/grafana.json").read_text())["panels"]
    return [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]]


def test_the_dashboard_shows_series_and_tables_that_a_node_has() -> None:
    found = " ".join(expressions())
    assert set(re.findall(r"volstore_[a-z_]+", found)) <= series()
    kinds = re.findall(r'kind=~?"([a-z_|]+)"', found)
    assert kinds
    assert {kind for some in kinds for kind in some.split("|")} <= State().counts().keys()


def test_prometheus_takes_what_the_dashboard_asks(tmp_path: Path) -> None:
    recorded = [{"record": f"panel:{number}", "expr": text} for number, text in enumerate(expressions())]
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": recorded}]}))
    checked("promtool", "check", "rules", tmp_path / "rules.yaml")


@pytest.mark.parametrize(
    ("name", "command"),
    [
        ("haproxy.cfg", ("haproxy", "-c", "-f")),
        ("Caddyfile", ("caddy", "validate", "--adapter", "caddyfile", "--config")),
    ],
)
def test_proxies_take_their_configuration(
    name: str, command: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    made = create_authority(tmp_path, now=datetime.now(UTC))
    (tmp_path / "volstore.pem").write_bytes(made.certificate.read_bytes() + made.key.read_bytes())
    text = (DEPLOY / "proxy" / name).read_text()
    for there, here in (("/etc/volstore/tls/ca.pem", made.certificate), ("/etc/haproxy/volstore.pem", "volstore.pem")):
        text = text.replace(there, str(tmp_path / here))
    (tmp_path / name).write_text(text)
    checked(*command, tmp_path / name)


def by_kind(path: Path) -> dict[str, dict[str, Any]]:
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in documents(path)}


def test_kubernetes_runs_three_one_of_which_may_be_away() -> None:
    found = by_kind(DEPLOY / "kubernetes/volstore.yaml")
    stateful = found["StatefulSet/volstore"]["spec"]
    labels = stateful["selector"]["matchLabels"]
    assert stateful["replicas"] == 3
    assert stateful["template"]["metadata"]["labels"] == labels
    assert found["PodDisruptionBudget/volstore"]["spec"] == {"maxUnavailable": 1, "selector": {"matchLabels": labels}}
    assert found["Service/volstore-raft"]["spec"]["publishNotReadyAddresses"] is True
    assert stateful["serviceName"] == "volstore-raft"
    pod = stateful["template"]["spec"]
    (container,) = pod["containers"]
    assert container["readinessProbe"]["httpGet"]["path"] == "/v1/agent/health/ready"
    assert container["livenessProbe"]["httpGet"]["path"] == "/v1/agent/health/live"
    assert pod["terminationGracePeriodSeconds"] >= 30
    (claim,) = stateful["volumeClaimTemplates"]
    assert {"name": claim["metadata"]["name"], "mountPath": "/var/lib/volstore"} in container["volumeMounts"]
    environment = {
        one["name"]: one.get("value", "volstore-1").replace("$(VOLSTORE_NAME)", "volstore-1")
        for one in container["env"]
    }
    agrees(environment, "volstore-1.volstore-raft")


@pytest.mark.parametrize("name", ["volstore-0", "volstore-1", "volstore-2"])
def test_a_pod_sees_the_keys_of_its_own_member_alone(name: str) -> None:
    path = DEPLOY / "kubernetes/volstore.yaml"
    made = re.search(
        r"volstore-tls --from-file=ca.pem --from-file=backup.keys \\\n# +\$\(ls (.*?) \|", path.read_text()
    )
    assert made is not None
    # The files that its opening commands leave in the folder from which the Secret is made.
    members = [f"volstore-{n}" for n in range(3)]
    kinds = ("server-{}.pem", "server-{}-key.pem", "data-{}.keys")
    there = {"ca.pem", "ca-key.pem", "backup.keys", *(kind.format(member) for member in members for kind in kinds)}
    secret = {
        "ca.pem",
        "backup.keys",
        *(file for file in there for pattern in made[1].split() if fnmatch(file, pattern)),
    }
    assert secret == there - {"ca-key.pem"}
    pod = by_kind(path)["StatefulSet/volstore"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    seen: dict[str, str] = {}
    for volume in pod["volumes"]:
        files = {one["path"]: one["key"] for one in volume["secret"].get("items", [])} or {one: one for one in secret}
        for mount in (mount for mount in container["volumeMounts"] if mount["name"] == volume["name"]):
            only = mount.get("subPathExpr", "").replace("$(VOLSTORE_NAME)", name)
            shown = (
                {mount["mountPath"]: files[only]} if only else {f"{mount['mountPath']}/{at}": files[at] for at in files}
            )
            assert mount["readOnly"] is True
            seen |= shown
    environment = {one["name"]: one.get("value", "") for one in container["env"]}
    assert {seen[value] for variable, value in environment.items() if variable.endswith("_FILE")} == set(seen.values())
    assert set(seen.values()) == {"ca.pem", "backup.keys", *(kind.format(name) for kind in kinds)}


def agrees(environment: dict[str, str], host: str) -> None:
    """The node that is started like this is one of three, reached under `host`."""
    flags = {"http_addr": "0.0.0.0:4646", "raft_addr": "0.0.0.0:4647", "data_dir": "/var/lib/volstore/data"}
    config, warnings = load(flags, environment, hostname="h")
    assert warnings == []
    assert len(config.servers) == 3
    assert config.raft_multiplier == SETUP_RAFT_MULTIPLIER
    assert (config.http_advertise, config.raft_advertise) == (f"{host}:4646", f"{host}:4647")


def test_the_container_listens_where_others_reach_it() -> None:
    text = (DEPLOY / "container/Containerfile").read_text()
    assert '"--http-addr", "0.0.0.0:4646", "--raft-addr", "0.0.0.0:4647"' in text
    assert "VOLSTORE_DATA_DIR=/var/lib/volstore/data" in text


@pytest.mark.parametrize("tls", ["true", "false"])
def test_the_containers_health_check_speaks_as_the_node_does(tls: str, tmp_path: Path) -> None:
    (command,) = re.findall(
        r"^HEALTHCHECK .* CMD (.+)$", (DEPLOY / "container/Containerfile").read_text(), re.MULTILINE
    )
    asked: list[str] = []

    class Alive(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.path)
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Alive) as server:
        if tls == "true":
            ca = create_authority(tmp_path, now=datetime.now(UTC))
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.load_cert_chain(ca.certificate, ca.key)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        _, *arguments = json.loads(command.replace(":4646/", f":{server.server_port}/"))
        subprocess.run([sys.executable, *arguments], env={"VOLSTORE_TLS_HTTP": tls}, check=True)
        thread.join()
    assert asked == ["/v1/agent/health/live"]


@pytest.mark.parametrize("name", ["s1", "s2", "s3"])
def test_compose_runs_three_that_know_each_other(name: str) -> None:
    (compose,) = documents(DEPLOY / "container/compose.yaml")
    assert sorted(compose["services"]) == ["s1", "s2", "s3"]
    service = compose["services"][name]
    agrees(service["environment"], name)
    assert service["volumes"] == [f"{name}:/var/lib/volstore"]
    assert service["environment"]["VOLSTORE_NAME"] == name


def test_backups_are_taken_by_the_command_that_is_there() -> None:
    for path in (DEPLOY / "systemd/volstore-backup.service", DEPLOY / "kubernetes/backup.yaml"):
        assert "operator backup save" in path.read_text()
        assert "operator backup prune" in path.read_text()
    job = by_kind(DEPLOY / "kubernetes/backup.yaml")["CronJob/volstore-backup"]["spec"]
    assert job["concurrencyPolicy"] == "Forbid"


def test_a_node_agent_does_not_starve_the_server_on_its_host() -> None:
    server, agent = (
        dict(re.findall(r"^(\w+Weight)=(\d+)$", (DEPLOY / f"systemd/{name}.service").read_text(), re.M))
        for name in ("volstore", "volstore-node")
    )
    assert server == agent != {}
