"""`volstore status` on a terminal."""

import asyncio
import re
from types import SimpleNamespace

import pytest

from tests.cli.conftest import Cli
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.core.replicas.cluster import held, sees
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.replicating_hosts import CLASS, ReplicatingHost, create_replicated
from volstore.cli.operator.cluster_status import show_cluster
from volstore.cli.volumes import overview
from volstore.client import Connection, HttpError, SyncClient
from volstore.protocol.replicas import TAKE_OVER
from volstore.protocol.volume_users import CONTAINER, SERVICE, User
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.server.sample import PLUGIN_ID, node_id, sample_report


@pytest.fixture
async def fleet(registries, monkeypatch):
    """The server answers from the state of a fleet with the volumes v and w."""
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    made = SavingFleet()
    made.create("v")
    made.create("w")
    monkeypatch.setattr(type(registry), "state", property(lambda _: made.state))
    monkeypatch.setattr("volstore.registry.api.health.safety.time", SimpleNamespace(time_ns=lambda: made.state.stamp))
    return made


async def shown(cli: Cli) -> list[str]:
    result = await cli("status")
    assert (result.code, result.stderr) == (0, "")
    return [" ".join(line.split()) for line in result.stdout.splitlines()]


async def test_a_healthy_cluster_says_so_and_says_that_nothing_is_backed_up(fleet, cli):
    lines = await shown(cli)
    assert lines[:3] == [
        "No problems, 2 notices:",
        "* notice: 2 volumes (v, w) have no backup, because no target is set up",
        "To choose a target, see `volstore volume backup setup --help`.",
    ]
    assert lines[-2:] == [
        "Volume backups = 0 of 2 volumes backed up recently",
        "Registry backup = none",
    ]


async def test_the_oldest_backup_is_the_last_one_of_the_volume_that_was_saved_longest_ago(fleet, cli):
    fleet.set_up()
    fleet.save("first", "v")
    assert {"Volume backups = 1 of 2 volumes backed up recently", "* notice: volume w has no backup yet"} <= set(
        await shown(cli)
    )
    for id in ("w", "v"):
        fleet.pass_(60)
        fleet.save("later", id)
    lines = await shown(cli)
    assert "Volume backups = 2 of 2 volumes backed up recently" in lines
    assert re.fullmatch(r"Oldest backup = \w+ ago \(the last one of w\)", lines[-2])


@pytest.fixture
async def url(registries, monkeypatch):
    """The address of a server whose health has the problems of volumes and nodes."""
    _, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    monkeypatch.setattr(overview, "on_terminal", lambda: True)
    return url


async def test_a_dead_host_comes_first_with_its_effects_and_its_service(url, cli):
    def build() -> None:
        alive, dead = Host(url, 1, "db-a", "san", Driver()), Host(url, 2, "db-b", "san")
        send(url, "class/plain", {"PluginID": "san", "DefaultSize": GIB})
        for id in ("logs", "orders"):
            alive.create(id, "plain")
        alive.mount("logs", 100, User(CONTAINER, "pg"))
        alive.measure("logs", 0.5, "it is on fire")
        dead.queue_for("orders")
        dead.mount("orders", 101, User(SERVICE, "postgres.service"))
        alive.queue_for("orders")
        dead.die()

    await asyncio.to_thread(build)
    lines = await shown(cli)
    assert lines[:2] == ["1 problem, 5 notices:", "* host db-b is down"]
    assert any(line.startswith("* notice: no notifications are set up") for line in lines)
    assert lines[2].endswith("fence -- db-b`. If db-b is gone for good, run `volstore node replace -- db-b`.")
    assert lines[3] == "- node db-b is down and keeps volume orders"
    assert lines[4] == "- the service on volume orders was on node db-b, which is down"
    assert "* notice: volume logs is abnormal on node db-a (up), says its plugin: it is on fire" in lines
    assert lines[lines.index("Host Server Node Volumes") + 1] == "db-b - down 1"
    assert lines[lines.index("Service on volume State Host Standbys Fails over") + 1] == "orders down db-b db-a -"


@pytest.mark.parametrize(
    ("nodes", "named"),
    [(["a", "b", "c"], ""), (["a", "b"], "c"), (["a"], "b, c"), (["db-1"], ""), ([], "")],
    ids=["all", "two", "one", "apart", "none"],
)
async def test_a_running_server_without_a_node_is_named_if_other_servers_are_nodes(url, capsys, nodes, named):
    def show() -> None:
        for number, name in enumerate(nodes, 1):
            Host(url, number, name, "san")
        show_cluster(
            SyncClient(Connection(url), patience=0), {"a": "leader", "b": "alive", "c": "alive", "d": "failed"}
        )

    await asyncio.to_thread(show)
    said = re.findall("No node runs on (.*), so .* `volstore setup server`", capsys.readouterr().out)
    assert said == ([named] if named else [])


async def test_a_server_for_experiments_shows_its_volumes_and_only_counts_the_sample_nodes(url, cli):
    for id, report in sample_report().items():
        await asyncio.to_thread(send, url, f"node/{id}", report | {"SecretID": id})
    assert "No volumes yet: see volstore volume init --help" in await shown(cli)

    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system", "PluginID": PLUGIN_ID}
    volumes = [{"ID": f"db{number:02}", "Name": "orders", "ExternalID": f"e{number}"} | modes for number in range(13)]
    await asyncio.to_thread(send, url, "volumes", {"Volumes": volumes})
    await asyncio.to_thread(send, url, f"node/{node_id(7)}/status", {"Status": "down"})
    lines = await shown(cli)
    assert [line for line in lines if line.startswith("volstore-dev")] == ["volstore-dev-sample-07 - down 0"]
    table = lines[lines.index("Volume Name Plugin") + 1 :]
    assert table[0] == "db00 orders plugin-id1"
    assert table[12:15] == [
        "1 more: see volstore volume status --namespace '*'",
        "",
        "17 sample nodes of the sample plugin: see volstore node status",
    ]


async def test_after_a_failover_the_first_line_says_where_the_services_run(url, cli, monkeypatch):
    def build():
        a, b = hosts = [ReplicatingHost(url, 10 + number, name) for number, name in enumerate("ab")]
        send(url, "class/replicated", CLASS)
        for number, (id, holder, standby) in enumerate((("pg", a, b), ("shop", a, b), ("wiki", b, a))):
            create_replicated(id, GIB, (holder, standby), hosts)
            holder.serve(id, 50 + number, User(SERVICE, f"{id}.service"), standby)
        a.die()
        return b

    def take_over(id, number):
        b.ask(id, TAKE_OVER)
        b.mount(id, number, User(SERVICE, f"{id}.service"))

    b = await asyncio.to_thread(build)
    assert (await shown(cli))[1] == "* host a is down"
    await asyncio.to_thread(take_over, "pg", 60)
    first, _, third = (await shown(cli))[:3]
    assert (first, third) == ("Service pg now runs on host b, after a failover.", "* host a is down")
    await asyncio.to_thread(take_over, "shop", 61)
    monkeypatch.setattr(overview, "on_terminal", lambda: False)
    piped = await cli("status")
    assert piped.stderr.startswith("Services pg, shop now run on host b, after a failover.\n")
    assert (piped.code, len(piped.stdout.splitlines())) == (0, 5)
    assert (await cli("operator", "health")).stderr.count("`volstore node replace -- a`") == 1
    monkeypatch.setattr("volstore.registry.api.health.safety.INCIDENT_DAYS", 0)
    assert "after a failover" not in (await cli("status")).stderr


async def test_a_full_volume_is_a_problem_also_in_a_pipe(url, cli, monkeypatch):
    def build() -> None:
        host = Host(url, 1, "db-a", "san", Driver())
        send(url, "class/plain", {"PluginID": "san", "DefaultSize": GIB})
        for number, id in enumerate(("half", "full", "nearly")):
            host.create(id, "plain")
            host.mount(id, 100 + number, User(CONTAINER, id))
        host.measure("half", 0.5)
        host.measure("full", 0.99)
        host.measure("nearly", 0.92)

    await asyncio.to_thread(build)
    lines = (await shown(cli))[:4]
    assert lines == [
        "1 problem, 3 notices:",
        "* volume full is 98% full, with 10 MiB and 633,880 inodes free",
        "Delete files in the volume, or grow it with `volstore volume expand --size SIZE -- full`.",
        "* notice: volume nearly is at least 90% full",
    ]
    monkeypatch.setattr(overview, "on_terminal", lambda: False)
    piped = await cli("status")
    assert piped.code == 0
    assert [line.split()[0] for line in piped.stdout.splitlines()] == [
        "Asked",
        "Region",
        "Datacenter",
        "Leader",
        "Servers",
    ]
    assert all(line in piped.stderr for line in lines)
    assert (await cli("operator", "health")).code == 1


async def test_a_token_that_may_not_read_health_is_never_told_that_all_is_well(fleet, cli, monkeypatch):
    get = SyncClient.get

    def refusing(self, path, **parameters):
        if path in ("/v1/operator/health", "/v1/nodes"):
            raise HttpError(403, "Permission denied")
        return get(self, path, **parameters)

    monkeypatch.setattr(SyncClient, "get", refusing)
    lines = await shown(cli)
    assert lines[0] == "Problems aren't shown, because your token may not read the cluster's health."
    assert lines[-1].startswith("Volume backups = 0 of")


async def test_the_figures_of_the_console_and_a_dead_host_are_shown(fleet, cli, monkeypatch):
    fleet.fsm = held().fsm
    for node in "ab":
        sees(fleet, node, disk="UpToDate", connected=True)
    monkeypatch.setattr("volstore.registry.api.history.INCIDENT_DAYS", 100_000)  # The test's dates lie in the past.
    assert "Copies = 1 of 1 replicated volume with two current copies" in await shown(cli)
    fleet.done(SetNodeStatus("a", "down"))
    lines = await shown(cli)
    assert "Failover = 0 of 1 service running and able to fail over" in lines
    assert "Copies = 0 of 1 replicated volume with two current copies" in lines
    assert lines[-2] == "What happened last"
    assert lines[-1].endswith("warning: default/v: host a, which had the volume, went down")


async def test_health_is_shown_without_a_leader_too(fleet, cli, monkeypatch):
    monkeypatch.setattr("volstore.cli.operator.members._leader", lambda *_: ("", "No cluster leader"))
    result = await cli("status")
    assert result.code == 1
    assert "2 volumes (v, w) have no backup" in result.stderr
    assert result.stderr.endswith("\nError determining leader: No cluster leader\n")
