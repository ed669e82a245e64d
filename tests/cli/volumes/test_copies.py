"""The commands and the client's calls that show, repair or wait for the copies of replicated volumes."""

import asyncio
import time
from functools import partial
from types import SimpleNamespace

import pytest

from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    create,
    held,
    hosts,
    pair,
    replicated,
    sees,
    shown,
    work,
)
from volstore.cli.nodes import drain
from volstore.cli.operator import health
from volstore.cli.volumes import copies, overview
from volstore.client import HttpError, SyncClient
from volstore.protocol.replicas import ALONE, DETACHED, IN_STEP, LET_GO, PARTED, TAKE_OVER
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.removal import RemoveLostNode
from volstore.registry.core.replicas.check_rows import Check
from volstore.registry.core.replicas.checks import ReportChecks
from volstore.registry.core.replicas.reports import ReportPool
from volstore.registry.core.standbys.commands import JoinQueue


def lines(result):
    return [" ".join(line.split()) for line in result.stdout.splitlines()]


async def test_a_volume_is_created_on_the_chosen_hosts_and_raises_no_alarm(serve, cli):
    machine = serve(hosts())
    assert (await cli("volume", "create", "v", "--class", "p", "--hosts", "c, b", "--detach")).code == 0
    machine.clock = time.time_ns()
    work(machine)
    assert lines(await cli("volume", "copy", "list"))[1:] == ["v b: catching up; c: catching up"]
    assert lines(await cli("status"))[0] == "No problems, 2 notices:"


@pytest.mark.parametrize("wrong", ["--hosts=a", "--hosts=a,a", "--hosts=a,", "--hosts=", "--node=a", "--clone=w"])
async def test_wrong_hosts_are_refused_before_any_request(server, cli, wrong):
    result = await cli("volume", "create", "v", "--class", "p", "--hosts=a,b", wrong)
    assert (result.code, "--hosts" in result.stderr, server.requests) == (2, True, [])


async def test_every_status_shows_the_progress(serve, cli):
    serve(troubles.catching_up())
    assert {"a current yes -", "b catching up, 40% no -"} <= set(lines(await cli("volume", "status", "v")))
    for command in ("status", "volume status", "volume copy list"):
        assert "a: current; b: catching up, 40%" in (await cli(*command.split())).stdout


@pytest.mark.parametrize("command", ["status", "operator health"])
async def test_a_dead_host_with_many_volumes_is_one_cause(serve, cli, command):
    serve(troubles.many_on_a_dead_host(50))
    cause, effect = (
        line for line in lines(await cli(*command.split())) if line.startswith(("*", "-")) and "notice" not in line
    )
    assert (cause, effect[:12]) == ("* host b is down", "- 50 volumes")


async def test_a_piped_status_names_a_volume_that_lacks_a_copy(serve, cli, monkeypatch):
    serve(troubles.dead_peer())
    monkeypatch.setattr(overview, "on_terminal", lambda: False)
    result = await cli("status")
    assert "volume v has only one good copy" in result.stdout + result.stderr


async def test_a_lost_copy_is_replaced_and_the_good_one_is_not(serve, cli):
    machine = serve(troubles.dead_peer())
    for given, why in (("a c", "may have writes"), ("c", "copies are on a and b"), ("b x", 'node not found: "x"')):
        refused = await cli("volume", "copy", "replace", "v", *given.split())
        assert (refused.code, why in refused.stderr, shown(machine)) == (1, True, "a:current* b:behind")
    assert "gets a new copy on c" in (await cli("volume", "copy", "replace", "v", "b")).stdout
    assert shown(machine) == "a:current* c:behind"


@pytest.mark.parametrize("new", "bc")
async def test_a_working_copy_is_moved_by_one_command(serve, cli, monkeypatch, new):
    machine, requests = serve(troubles.healthy()), [ALONE, PARTED]
    clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda seconds: ask(machine, "a", requests.pop(0)))
    monkeypatch.setattr(copies, "time", clock)
    assert f"gets a new copy on {new}" in (await cli("volume", "copy", "replace", "v", "b", new)).stdout
    assert shown(machine) == f"a:current* {new}:behind"


async def test_a_move_that_lapses_is_an_error(serve, cli, monkeypatch):
    machine = serve(troubles.healthy())
    clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda seconds: machine.done(SetNodeStatus("a", "down")))
    monkeypatch.setattr(copies, "time", clock)
    result = await cli("volume", "copy", "replace", "v", "b", "b")
    assert (result.code, "the copy on b stays" in result.stderr) == (1, True)


async def test_the_advice_for_a_binned_volume_spares_a_new_volume_of_its_name(serve, cli):
    machine = troubles.dies(troubles.connected(replicated()), "b", "a")
    ask(machine, "a", TAKE_OVER, PARTED, LET_GO)
    machine.done(DeleteVolume(*KEY))
    serve(machine)
    assert "The copy on b is discarded" in (await cli("volume", "copy", "use", "v", "a")).stdout
    namesake = create(machine, on="a,c")
    machine.done(FenceNode("b", True))
    machine.done(RemoveLostNode("b"))
    (problem,) = (line for line in lines(await cli("status")) if "volume v in the bin has only one good" in line)
    assert (await cli(*problem.split("`")[1].split()[1:])).code == 0
    assert (shown(machine), machine.state.replicas.get(namesake.key)) == ("a:current c:behind", namesake)


async def test_an_older_copy_is_used_only_after_the_warning_and_the_fence(serve, cli):
    machine, use = serve(troubles.only_the_older_copy()), partial(cli, "volume", "copy", "use", "v", "b")
    assert "volstore node fence -- a" in (await use("--accept-loss")).stderr
    machine.done(FenceNode("a", True, force=True))
    told = await use()
    assert "everything that was written since it fell behind is lost. It fell behind at 20" in told.stdout
    assert (told.code, "b:behind" in shown(machine)) == (1, True)
    assert ((await use("--accept-loss")).code, shown(machine)) == (0, "b:current a:behind")


async def test_the_consent_can_be_appended_to_the_printed_command_but_no_name_passes_for_it(serve, cli):
    machine, use = serve(troubles.only_the_older_copy()), partial(cli, "volume", "copy", "use", "--", "v")
    machine.done(FenceNode("a", True, force=True))
    assert ((await use("--accept-loss")).code, "b:behind" in shown(machine)) == (1, True)
    assert ((await use("b", "--accept-loss")).code, shown(machine)) == (0, "b:current a:behind")


async def test_a_partly_written_copy_is_not_offered(serve, cli):
    serve(troubles.source_is_dead())
    told = await cli("volume", "copy", "use", "v", "b")
    assert (told.code, "can't be chosen" in told.stdout, "To go on" in told.stderr) == (1, True, False)


async def test_the_client_chooses_a_copy_only_with_consent_to_the_present_state(serve):
    machine, client = serve(troubles.split_brain()), SyncClient(patience=0)
    seen = await asyncio.to_thread(client.copies, "v")
    assert [(copy.node_name, copy.fault) for copy in seen.copies] == [("a", "split-brain"), ("b", "")]
    for epoch, accepts, status in ((seen.epoch, False, 400), (seen.epoch - 1, True, 412)):
        with pytest.raises(HttpError) as refused:
            await asyncio.to_thread(client.use_copy, "v", "a", epoch, accept_loss=accepts)
        assert (refused.value.status, shown(machine)) == (status, "a:current b:current")


def catch_up(machine):
    troubles.connected(machine)
    for node in "ba":
        ask(machine, node, IN_STEP)


async def test_a_drain_begins_only_when_the_copy_has_caught_up(serve, cli, monkeypatch):
    machine, was_draining = serve(troubles.connected(replicated())), []
    ask(machine, "b", DETACHED)
    sees(machine, "b", connected=True, disk="Inconsistent", percent=7)

    def sleep(seconds):
        was_draining.append(machine.state.attachments.host("a").draining)
        catch_up(machine)

    monkeypatch.setattr(drain, "time", SimpleNamespace(sleep=sleep))
    result = await cli("node", "drain", "a")
    assert result.stderr == "Waiting: the copy of volume v on b is catching up, 7%. The drain hasn't begun\n"
    assert (result.code, was_draining, machine.state.attachments.host("a").draining) == (0, [False], True)


@pytest.mark.parametrize("make", [troubles.dead_peer, troubles.catching_up])
async def test_the_node_with_the_last_good_copy_is_not_even_drained_by_a_removal(serve, cli, make):
    machine = serve(make())
    result = await cli("node", "remove", "a")
    assert "node a may have the last good copy of v" in result.stderr
    assert (result.code, machine.state.attachments.host("a").draining) == (1, False)


async def test_a_removal_says_how_to_get_a_second_copy_again(serve, cli):
    machine = serve(troubles.dead_peer())
    advice = (await cli("node", "remove", "b")).stderr.partition("Make a second one with: volstore")[2]
    assert (await cli(*advice.replace("ID", "v").split())).code == 0
    assert shown(machine) == "a:current* c:behind"


async def test_a_rolling_reboot_waits_for_the_copies_that_can_return(serve):
    machine, expected = serve(troubles.catching_up()), {("ext-v", "a")}
    wait = partial(asyncio.to_thread, health._wait, [SyncClient(patience=0)], "", {}, timeout=0)
    with pytest.raises(health.Failed, match="the copy of volume v on b is catching up, 40%"):
        await wait(copies=expected)
    catch_up(machine)
    await wait(copies=expected)
    machine.done(SetNodeStatus("b", "down"))
    with pytest.raises(health.Failed, match="on b is away, because its host is down"):
        await wait(copies=expected)
    await wait(copies={("ext-v", "a")})


async def test_no_server_is_restarted_while_a_copy_is_catching_up(serve, cli, monkeypatch):
    serve(troubles.catching_up())
    # This server is alone, so it must pass for one that has peers and may be restarted.
    monkeypatch.setattr(health, "risk_of_restarting", lambda *given: "")
    monkeypatch.setattr(health, "members_of", lambda client: {"peer": client})
    result = await cli("operator", "restart-plan", "--run", "true", "--timeout", "1ms")
    assert (result.code, result.stdout) == (1, "")
    assert result.stderr.endswith("the copy of volume v on b is catching up, 40%\n")


async def test_a_create_warns_if_a_pool_has_promised_too_much(serve, cli):
    machine = serve(replicated())
    for size, is_warned in ((2**30, False), (2**29, True)):
        machine.done(ReportPool("p", "b", size, size))
        said = (await cli("volume", "create", "v", "--class", "p", "--hosts", "a,b")).stderr
        assert ("Warning: the replicated volumes may together take 1024 MiB in a pool of 512" in said) == is_warned


async def test_a_new_copy_that_cannot_fit_is_refused_before_the_old_copy_leaves(serve, cli):
    machine = serve(troubles.healthy())
    machine.done(ReportPool("p", "c", 2**31, 2**29))
    assert "it has room for 409 MiB" in (await cli("volume", "copy", "replace", "v", "b", "c")).stderr
    assert not machine.state.replicas.leaving.rows


async def test_a_comparison_is_asked_for_and_status_shows_its_result(serve, cli):
    def report(**fields):
        for copy in pair(machine).copies:
            machine.done(ReportChecks(copy.node_id, (Check(copy_id=copy.id, **fields),)))

    async def status():
        return next(line for line in lines(await cli("volume", "status", "v")) if line.startswith("Last Compared"))

    machine = serve(replicated())
    refused = await cli("volume", "copy", "compare", "v")
    assert "hasn't checked its copy yet: wait a moment" in refused.stderr
    assert "upgrade" not in refused.stderr
    report()
    assert (await cli("volume", "copy", "compare", "v")).code == 0
    assert (await status()).endswith("never; a comparison is running")
    report(ended=machine.state.replicas.checks.get(DISK).running, differing=4096)
    assert (await status()).endswith("ago: different")


@pytest.mark.parametrize("is_down", [True, False], ids=["dead_node_agent", "hanging_unmount"])
async def test_a_move_that_cannot_finish_advises_to_switch_the_holder_off(serve, cli, monkeypatch, is_down):
    monkeypatch.setattr("volstore.registry.health.services.problems.HAND_OVER_SECONDS", 0)
    machine = serve(held(standby=False))
    for node in "ab":
        sees(machine, node, connected=True, disk="UpToDate")
        machine.done(JoinQueue(*KEY, node, "boot", "run"))
    if is_down:
        machine.done(SetNodeStatus("a", "down"))
    result = await cli("service", "move", "--wait=5s", "v", "b")
    assert (result.code, "switch that host off" in result.stderr) == (1, True), result.stderr
    status = (await cli("volume", "status", "v")).stdout
    assert ("no other host can take over" in status, "can start on b" in status) == (is_down, False)
