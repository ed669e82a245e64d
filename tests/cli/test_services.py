"""`volstore service` and the Python client list services and set their states."""

import json

import pytest

from tests.registry.core.machine import volume
from tests.registry.core.standbys import KEY, finds, with_inventories
from volstore.cli import services
from volstore.client import Client, Connection
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.standbys.inventories import ReportFindings, ReportRemarks
from volstore.registry.core.standbys.rows import Findings, Inventory, Remarks


@pytest.fixture
async def url(registries):
    machine = with_inventories("ab", app="1")
    machine.done(SetFailover(*KEY, "manual"))
    finds(machine, "b", images={"app": ""})
    machine.register(volume("alone"))
    registry, url = await registries()
    registry._machine.load(list(machine.state.capture().chunks()))()
    return url


async def test_the_list_says_why_a_service_would_not_fail_over(cli, url):
    shown = (await cli("service", "list", "--address", url)).stdout
    assert "(differs)" in shown
    assert "no: the failover of volume v is manual" in shown
    (service,) = json.loads((await cli("service", "list", "--json", "--address", url)).stdout)
    assert (service["VolumeID"], service["DesiredState"]) == ("v", "running")


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        ("start v", 0, "lacks the image app"),
        ("maintain --wait 1ms v", 1, "hasn't confirmed"),
        ("stop --wait 1ms v", 1, "hasn't given the volumes up"),
        ("stop --detach v", 0, "is set to stopped"),
        ("stop other", 1, "no service has the volume other"),
        ("status other", 1, "no service has the volume other"),
        ("move --detach v b", 0, "is being moved to node b"),
        ("move v d", 1, "is no standby"),
        ("forget v", 1, "service uninstall"),
        ("forget other", 1, "no service has the volume other"),
        ("forget alone", 0, 'Volume "alone" belongs to no service any more'),
    ],
)
async def test_a_command_succeeds_only_once_the_host_has_followed(cli, url, words, code, text):
    result = await cli("service", *words.split(), "--address", url)
    assert (result.code, text in result.stdout + result.stderr) == (code, True), result


@pytest.mark.parametrize(
    ("by_hand", "misplaced", "answer", "state"),
    [
        (True, "no mount", False, "running"),
        (True, "no mount", True, "stopped"),
        (True, "", False, "stopped"),
        (False, "no mount", True, "running"),
        (False, "", False, "stopped"),
    ],
)
async def test_a_stop_asks_a_person_before_it_may_delete_data(
    cli, registries, monkeypatch, by_hand, misplaced, answer, state
):
    machine = with_inventories("ab")
    machine.done(ReportFindings(*KEY, "a", "run", Inventory(), Findings(misplaced=misplaced)))
    registry, url = await registries()
    registry._machine.load(list(machine.state.capture().chunks()))()
    monkeypatch.setattr("volstore.terminal.questions.has_terminal", lambda: by_hand)
    monkeypatch.setattr("click.confirm", lambda question, err: answer and misplaced in question)
    await cli("service", "stop", "--detach", "v", "--address", url)
    assert json.loads((await cli("service", "status", "--json", "v", "--address", url)).stdout)["DesiredState"] == state


async def with_remarks(registries, inventory, findings, **remarks):
    machine = with_inventories("ab")
    machine.done(ReportRemarks(*KEY, "a", "run", inventory, findings, Remarks(**remarks)))
    registry, url = await registries()
    registry._machine.load(list(machine.state.capture().chunks()))()
    return url


async def test_a_move_says_what_stays_behind_and_that_the_volumes_are_empty(cli, registries):
    inventory = Inventory(left_behind=("the folder /etc/app/postgres",))
    url = await with_remarks(registries, inventory, Findings(), is_empty=True)
    result = await cli("service", "move", "--detach", "v", "b", "--address", url)
    assert (result.code, "/etc/app/postgres" in result.stderr, "has no file" in result.stderr) == (0, True, True)


async def test_an_acceptance_says_what_it_has_accepted(cli, registries):
    url = await with_remarks(registries, Inventory(), Findings(), is_empty=True)
    said = [(await cli("service", "accept", "v", "--address", url)).stdout for _ in range(2)]
    assert ("Accepted: the service on volume v has no file" in said[0], "has no problem" in said[1]) == (True, True)


async def test_an_acceptance_says_that_the_holder_has_not_followed(cli, registries, monkeypatch):
    monkeypatch.setattr(services, "_ACCEPT_SECONDS", 0)
    url = await with_remarks(registries, Inventory(), Findings(misplaced="beside"), finding="unnamed /cache")
    assert "has yet to confirm" in (await cli("service", "accept", "v", "--address", url)).stderr


async def test_the_client_sets_the_state(url):
    async with Client(Connection(url)) as client:
        await client.set_service_state("v", "stopped")
        (service,) = await client.services()
    assert (service.id, service.desired_state, service.state) == ("v", "stopped", "stopping")
    assert [(standby.node_id, standby.state) for standby in service.standbys] == [("b", "waiting"), ("a", "waiting")]


async def test_the_status_shows_the_hosts_and_the_problems(cli, url):
    shown = (await cli("service", "status", "v", "--address", url)).stdout
    assert all(words in shown for words in ("= running", "holding", "Problem: the standby", "Notice: ")), shown
    assert json.loads((await cli("service", "status", "--json", "v", "--address", url)).stdout)["VolumeID"] == "v"
