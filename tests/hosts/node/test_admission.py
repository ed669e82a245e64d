"""A node agent's real connection against a real server, for a host, its reset and its clone."""

import asyncio
import contextlib

import pytest

from tests.registry.api.conftest import api
from tests.registry.core.attachments.helpers import managed
from tests.waiting import eventually
from volstore.hosts.node import admission, registry
from volstore.hosts.node.admission import SHORT_WAIT, WAIT_AFTER_TROUBLE, Admission
from volstore.hosts.node.host.state_dir import Identity
from volstore.hosts.node.lifeline import tell
from volstore.hosts.node.registry import Refused, Registry
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.boots import ADMITTED, WAITS, Verdict
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.health.nodes.clones import of_clones

__all__ = ["api"]

NODE = {"Name": "a", "ManagesVolumes": True, "Attributes": {"volstore.version": "0.8.0"}}
HERE, THERE = "10.0.0.11", "10.0.0.13"


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(admission, "PAUSE", 0.001)


@pytest.fixture
async def boot(api, monkeypatch):
    """Returns the connection of a new boot of node n1 at an address."""
    api.registry.apply(managed("n1"))
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(30):

        def boot(boot_id, address):
            monkeypatch.setattr(registry, "read_boot_id", lambda: boot_id)
            made = Registry((api.url,), Identity("n1", "secret"), tls=None, token_file=None)
            made._transport.own_address = lambda servers: address
            made.known.set()
            stack.push_async_exit(made)
            return made

        yield boot


def health(api):
    return "".join(problem.text for problem in of_clones(api.registry.state, api.registry.state.stamp))


async def test_a_waiting_poll_is_all_that_a_host_needs_to_keep_its_clone_out(api, boot):
    host, clone = boot("first", HERE), boot("clone", THERE)
    polling = asyncio.create_task(host.poll((await host.present_work()).index))
    with pytest.raises(RegistryUnavailable, match=f"take the machine at {HERE} for node"):
        await clone.present_work()
    await polling
    assert HERE in health(api)
    assert THERE in health(api)

    index = api.registry.state.index
    for attempt in (tell(clone, "shut-down"), clone.register(NODE), clone.done("PUT", "/v1/node/n1/remove")):
        with pytest.raises(Refused, match="volstore setup remove"):
            await attempt
    assert api.registry.state.index == index
    await clone.remind(is_running=False)
    assert health(api) == ""
    await host.heartbeat()


async def test_a_boot_that_waits_neither_keeps_the_node_alive_nor_says_goodbye_for_it(api, boot):
    await boot("first", HERE).heartbeat()
    clone, heard = boot("clone", THERE), api.registry.heartbeats.now()
    for attempt in (clone.heartbeat(), tell(clone, "shut-down")):
        with pytest.raises(RegistryUnavailable, match="no other machine runs as node"):
            await attempt
    assert not api.registry.heartbeats.was_heard_after("n1", heard)
    assert api.registry.state.failover.notes_of("n1").agent == ""


async def test_a_reset_host_gets_work_after_the_short_wait(api, boot):
    await boot("first", HERE).heartbeat()
    await boot("second", HERE).present_work()
    assert (api.registry.state.boots.get("n1").boot_id, health(api)) == ("second", "")


async def test_the_poll_of_a_replaced_boot_brings_no_work(api, boot):
    host = boot("first", HERE)
    polling = asyncio.create_task(host.poll((await host.present_work()).index))
    await eventually(lambda: len(api.registry.watch))
    api.registry.apply(SetNodeStatus("n1", "down"))
    await boot("clone", THERE).present_work()
    with pytest.raises(RegistryUnavailable, match=f"take the machine at {THERE}"):
        await polling
    assert host.admission.refused.is_set()


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("PUT", "", NODE),
        ("PUT", "/heartbeat", None),
        ("GET", "/work", None),
        ("PUT", "/agent-state", {"State": "stopped"}),
    ],
)
async def test_an_image_that_names_no_boot_cant_speak_for_an_upgraded_host(api, boot, method, path, body):
    async def status():
        async with api.session.request(method, f"{api.url}/v1/node/n1{path}", json=body) as answer:
            return answer.status

    assert await status() == 200
    await boot("first", HERE).heartbeat()
    assert await status() == 409
    assert ("upgrade the machine at 127.0.0.1" in health(api)) == (body is NODE)


@pytest.mark.parametrize("body", [{}, {"BootID": ""}, {"BootID": "b" * 65}, {"BootID": "b", "Address": "a\nb"}])
@pytest.mark.parametrize("route", ["boot", "refused-boot"])
async def test_a_bad_introduction_is_refused(api, boot, route, body):
    async with api.session.put(f"{api.url}/v1/node/n1/{route}", json=body) as answer:
        assert (answer.status, "BootID" in await answer.text()) == (400, True)


@pytest.mark.parametrize(
    ("trouble", "introductions"),
    [("none", SHORT_WAIT + 1), ("new leader", 3 + WAIT_AFTER_TROUBLE), ("no answer", 4 + WAIT_AFTER_TROUBLE)],
)
async def test_the_short_wait_begins_anew_and_lasts_longer_after_trouble_with_the_servers(trouble, introductions):
    sent = []

    async def introduce(answers, waited):
        sent.append(waited)
        if trouble == "no answer" and len(sent) == 3:
            raise RegistryUnavailable("no leader")
        leader = "s2" if trouble == "new leader" and len(sent) >= 3 else "s1"
        return Verdict(standing=ADMITTED) if waited == 7 else Verdict(standing=WAITS, question=7, leader=leader)

    waiting = Admission(introduce)
    for _ in range(3):
        with contextlib.suppress(RegistryUnavailable):
            await waiting.settle()
            break
    assert sent == [0] * (introductions - 1) + [7]


async def test_a_loopback_address_tells_no_machine_from_another():
    servers = ("http://127.0.0.1:1", "http://never-looked-up:1")
    async with Registry(servers, Identity("n", "s"), tls=None, token_file=None) as made:
        assert made._transport.own_address(servers) == ""
