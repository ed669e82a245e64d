"""A dead host has exactly one cure, whatever follows from its death, and wherever the owner reads about it."""

import ast
import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.problems import seen
from tests.registry.core.failover import fleet
from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import KEY
from tests.registry.core.standbys import running
from volstore.cli.operator import problems as printing
from volstore.registry.api import services
from volstore.registry.api.common.views import encode
from volstore.registry.api.health.report import health_view
from volstore.registry.api.nodes.views import why_down
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.failover.host_commands import ReportAgent
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.health import checks
from volstore.registry.health.nodes import dead_hosts
from volstore.registry.health.problem import KINDS, Problem
from volstore.registry.health.servers.problems import NO_LEADER, SERVER
from volstore.registry.health.services.server_hosts import FEW_SERVERS
from volstore.registry.server.notify import notifier
from volstore.registry.server.notify.deciding import News
from volstore.registry.server.notify.messages import message_of

SILENT = Problem(SERVER, "a does not answer", subject="a/silent", server="a")
CURE = "Start a again, or volstore's units there. If a is gone for good, run `volstore node replace -- a`."
ABOUT_HOSTS = re.compile(
    r"node (?:remove|replace|drain|fence)(?![\w-]| --power-off| --force)|[Ss]tart (?:that host|it again)"
)


@pytest.fixture
def read(monkeypatch, capsys):
    """Return what `volstore status` prints, all texts that the console gets, and the notification."""

    def read(state, *more):
        monkeypatch.setattr(checks, "CHECKS", [checks.Check(lambda seen: more), *checks.CHECKS])
        health = json.loads(encode(health_view(seen(state))))
        printing.show_causes(health, printing.causes_in(health))
        printing.show_notices(health["Notices"])
        shown = [cause for cause in health["Causes"] if cause["Weight"] != "notice"]
        shown += [health["Details"][position] for cause in shown for position in cause["Effects"]] + health["Notices"]
        server = SimpleNamespace(
            _registry=SimpleNamespace(state=state),
            _notifier=SimpleNamespace(problems=lambda: list(checks.without_notices(seen(state)))),
            _name="webhook",
        )
        news = News([], list(notifier._Channel._troubles(server).values()), [], [], None)
        console = "\n".join(f"{entry['Text']} {entry['Cure']}" for entry in shown)
        return capsys.readouterr().out, console, message_of(news, "c").text

    return read


@pytest.mark.parametrize("kind", sorted(KINDS))
def test_no_kind_adds_a_cure_to_that_of_its_dead_host(read, kind):
    problem = Problem(kind, "something is wrong", "a", subject="trial")
    for text in read(troubles.taken_over().state, SILENT, problem):
        assert text.count(CURE) == 1
        assert not ABOUT_HOSTS.search(text.replace(CURE, ""))
        assert "journalctl" not in text
        if checks.is_detail(problem) and problem.cure:
            assert problem.cure not in text


def test_no_check_words_a_cure_for_a_dead_host():
    """Only a scheduler's node, which can't be replaced, keeps the advice of its check."""
    found = set()
    for path in Path(checks.__file__).parents[1].rglob("*.py"):
        if "= declare(" in (code := path.read_text()):
            assert "fence_advice" not in code, path
            texts = (node.value for node in ast.walk(ast.parse(code)) if isinstance(node, ast.Constant))
            found |= {text for text in texts if isinstance(text, str) and ABOUT_HOSTS.search(text)}
    assert found == {": start it again, or, if that host "}


def after(make, *commands):
    machine = make()
    for command in commands:
        machine.done(command)
    return machine


@pytest.mark.parametrize(
    ("machine", "needs_fence"),
    [
        (troubles.dead_holder, False),
        (troubles.taken_over, False),
        (troubles.source_is_dead, False),
        (troubles.only_the_older_copy, False),
        (lambda: after(troubles.dead_holder, FenceNode("a", True)), False),
        (lambda: after(troubles.dead_holder, SetFailover(*KEY, "manual")), True),
        (lambda: after(troubles.dead_holder, NoteRecovery()), True),
    ],
)
def test_a_real_death_has_one_command_for_a_host_that_is_gone(read, machine, needs_fence):
    state = machine().state
    of_volume = dead_hosts.with_cures(state, list(checks.of_volume(seen(state), state.volume(*KEY))))
    for text in (" ".join(f"{one.text} {one.cure}" for one in of_volume), *read(state, SILENT)):
        assert ABOUT_HOSTS.findall(text) == ["node fence"] * needs_fence + ["node replace"]
        assert text.count("for good") == 1
        assert not re.search("copy (replace|use)|journalctl", text)


def test_two_dead_hosts_share_their_cure(read):
    other = Problem(SERVER, "b does not answer", subject="b/silent", server="b")
    status, _, message = read(troubles.dies(troubles.dead_peer(), "a", "c").state, SILENT, other)
    assert [text.count("node replace") for text in (status, message)] == [1, 1]
    assert "`volstore node replace -- a b`" in message


def test_without_a_leader_no_command_for_a_host_is_advised(read):
    for text in read(troubles.taken_over().state, SILENT, Problem(SERVER, "no server leads", subject=NO_LEADER)):
        assert not ABOUT_HOSTS.search(text)
        assert "volstore` on a" not in text


def test_a_silent_server_on_a_living_host_keeps_the_advice_to_read_its_log(read):
    for text in read(troubles.healthy().state, SILENT):
        assert ("`journalctl -u volstore` on a" in text, "replace" in text) == (True, False)


def test_a_silent_server_has_no_second_cure_in_the_notice_about_the_majority(read):
    notice, state = Problem(FEW_SERVERS, "the service wouldn't fail over"), troubles.taken_over().state
    for text in read(state, notice)[:2]:
        assert notice.cure in text
    for text in read(state, SILENT, notice)[:2]:
        assert notice.text in text
        assert notice.cure not in text


@pytest.mark.parametrize("agent", ["stopped", "broken"])
@pytest.mark.parametrize("make", [troubles.dead_holder, troubles.taken_over, fleet, running])
def test_a_host_whose_node_agent_has_stopped_is_never_called_down(read, make, agent):
    state = after(make, SetFailover(*KEY, "manual"), ReportAgent("a", agent), SetNodeStatus("a", "down")).state
    of_volume = dead_hosts.with_cures(state, list(checks.of_volume(seen(state), state.volume(*KEY))))
    for text in (" ".join(f"{one.text} {one.cure}" for one in of_volume), *read(state)):
        assert "systemctl start volstore-node" in text
        assert not re.search(r"(?<!-)\bdown\b|node fence (?!--force)", text), text
    assert why_down(state, state.node("a")) == "agent stopped"


@pytest.mark.parametrize(("agent", "shown"), [("stopped", "unknown"), ("shut-down", "down")])
def test_the_state_of_a_service_is_unknown_while_its_node_agent_is_stopped(agent, shown):
    service = services.service_view(after(running, ReportAgent("a", agent), SetNodeStatus("a", "down")).state, [], KEY)
    texts = [service.waits_for, service.why_no_failover, service.standbys[0].obstacle]
    assert (service.state, ["down" in text for text in texts]) == (shown, [shown == "down"] * 3)
