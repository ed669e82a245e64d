"""How copies are shown in each kind of trouble, and that the cures which health advises are accepted."""

from functools import partial

import pytest

from tests.problems import details, of_registry, of_volume, seen
from tests.registry.core.attachments.helpers import report
from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import DISK, KEY, pair, sees
from volstore.hosts.plugins.replicated.naming import names_of
from volstore.registry.api.health.metrics import families
from volstore.registry.api.operator.causes import causes_of
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.removal import RemoveLostNode
from volstore.registry.core.replicas.commands import ReplaceCopy, UseCopy
from volstore.registry.core.replicas.condition import conditions
from volstore.registry.core.replicas.reports import ReportCopies
from volstore.registry.core.replicas.rows import SeenCopy
from volstore.registry.core.restores.commands import ConfirmNodes
from volstore.registry.core.restores.restored import unchecked
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health.problem import Problem
from volstore.registry.health.replicas import cures, problems

ONE, NONE = [problems.ONE_COPY], [problems.NO_COPY]
CASES = {
    "healthy": (troubles.healthy, "current current", [], ""),
    "dead peer": (troubles.dead_peer, "current away:replace", ONE, "because its host is down"),
    "dead holder": (troubles.dead_holder, "away current", ONE, "service can start on b"),
    "taken over": (troubles.taken_over, "away:replace current", ONE, "because its host is down"),
    "starting": (troubles.peer_is_back, "current away", ONE, "hasn't started it yet"),
    "old copy behind a broken link": (
        partial(troubles.peer_is_back, disk="UpToDate"),
        "current away",
        ONE,
        "node doctor",
    ),
    "new disk": (partial(troubles.peer_is_back, fault="disk-lost"), "current away:replace", ONE, "To get a second"),
    "failed disk": (partial(troubles.peer_is_back, fault="disk-failed"), "current away:replace", ONE, "make room"),
    "stopped holder": (troubles.stopped_without_disk, "away current", ONE, "The volume is stopped on a. To use it"),
    "catching up": (troubles.catching_up, "current catching-up", ONE, "the copy on b is catching up (40%)"),
    "dead source": (troubles.source_is_dead, "away away", NONE, "only a backup has the data"),
    "older copy": (troubles.only_the_older_copy, "away away:use", NONE, "may lack writes, and waits"),
    "unused and apart": (troubles.unused_and_apart, "away away", ONE, "a (10.0.0.97) and b (10.0.0.98)"),
    "split": (troubles.split_brain, "away:use away:use", ["split-brain"], "use -- v a` or `volstore volume"),
    "frozen": (partial(troubles.holder_says, frozen=True), "current away", [*ONE, "volume-frozen"], "holds all reads"),
    "stuck": (
        partial(troubles.holder_says, connected=True, fault="stuck", detail="resize failed"),
        "current current",
        ["copy-stuck"],
        "(resize failed)",
    ),
    "needs reset": (troubles.needs_reset, "away current", ["copy-needs-reset"], "Reset that host"),
    "doubt": (troubles.in_doubt, "away away", ["copies-in-doubt"], "b hasn't said yet"),
    "doubt with a dead host": (
        lambda: troubles.dies(troubles.in_doubt(), "b", "a"),
        "away:use away",
        ["copies-in-doubt"],
        "b hasn't said yet",
    ),
    "new with a dead host": (lambda: troubles.dies(troubles.new(), "b", "a"), "away away:replace", NONE, "still empty"),
}


def judged(machine):
    """The state and the cure of each copy, by its node."""
    row = machine.state.replicas.get(DISK)
    both = conditions(machine.state, row)
    return {
        own.node_id: (own.state, cures.cure_of(machine.state, row, own, other)) for own, other in (both, both[::-1])
    }


def found(machine, later=0):
    return list(problems.of_all(machine.state, machine.clock + later * 10**9))


def replaces(machine, node):
    """Do what `volstore node replace` does."""
    machine.done(FenceNode(node, True, force=True))
    if unchecked(machine.state):
        machine.done(ConfirmNodes())
    machine.done(RemoveLostNode(node))


def all_texts(machine):
    state, now = machine.state, machine.clock
    return "\n".join(one.text for one in (*of_registry(state, now), *of_volume(state, machine.volume("v"), now)))


@pytest.mark.parametrize(("make", "states", "kinds", "words"), CASES.values(), ids=CASES)
def test_each_trouble_is_shown_with_a_cure_that_the_servers_accept(make, states, kinds, words):
    machine = make()
    copies, text = judged(machine), " ".join(problem[1] for problem in found(machine))
    assert " ".join(":".join(filter(None, copies[node])) for node in "ab") == states
    assert [problem[0] for problem in found(machine)] == kinds
    assert list(problems.of_one(machine.state, machine.volume("v"), machine.clock)) == found(machine)
    assert words in text
    assert ("switch that host off" in text) == (make is troubles.stopped_without_disk)
    # A dead host has a cure of its own, and the commands for its copies follow that.
    is_dead = any(node.status == "down" for node in machine.state.nodes())
    assert ("copy use" in text) == (":use" in states and not is_dead)
    is_used_without_disk = make is troubles.stopped_without_disk
    assert ("copy replace" in text) == ((":replace" in states and not is_dead) or is_used_without_disk)
    for node, other in ("ab", "ba"):
        machine = make()
        if is_dead and copies[node][1]:
            replaces(machine, other if copies[node][1] == cures.USE else node)
            assert f"`volstore volume copy {copies[node][1]} -- v {node}`" in all_texts(machine)
        if copies[node][1] == cures.USE:
            machine.done(UseCopy(*DISK, node, pair(machine).epoch))
        if copies[node][1] == cures.REPLACE:
            machine.done(ReplaceCopy(*DISK, node))


@pytest.mark.parametrize(
    "make", [troubles.dead_holder, troubles.dead_peer, troubles.taken_over, troubles.source_is_dead]
)
def test_nothing_speaks_of_a_fence_where_none_would_help(make):
    assert "fence" not in all_texts(make())


def test_a_replaced_copy_is_named_when_the_holder_dies_during_the_move():
    machine = troubles.dead_peer()
    machine.done(SetNodeStatus("b", "ready"))
    ending = names_of("v", pair(machine).sides("b")[0].id).data.rpartition("_")[2]
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    machine.done(SetNodeStatus("a", "down"))
    sees(machine, "c", disk="Inconsistent")
    (problem,) = found(machine)
    assert f"the replaced copy on b (volstore_copy_…_{ending}) may have newer files" in problem.text
    assert "only a backup" not in problem.text


def test_manual_failover_waits_for_a_fence():
    machine = troubles.dead_holder()
    machine.done(SetFailover(*KEY, "manual"))
    assert "node a is down and keeps volume v" in all_texts(machine)
    assert "run `volstore node fence -- a`" in causes_of(machine.state, details(machine.state))[0].cure


def test_a_host_whose_drbd_still_answers_may_only_lack_its_node_agent():
    machine = troubles.healthy()
    machine.done(SetNodeStatus("b", "down"))
    assert judged(machine)["b"] == ("away", "")
    assert "or volstore's units there" in causes_of(machine.state, found(machine))[0].cure


def test_a_new_volume_is_no_alarm_unless_its_copies_never_meet():
    machine = troubles.new()
    assert all_texts(machine) == ""
    for node in "ab":
        sees(machine, node, disk="Inconsistent")
    assert all_texts(machine) == ""
    ((kind, text, *_),) = found(machine, later=problems.NEW_SECONDS)
    assert (kind, text.count("reach each other")) == (problems.NO_COPY, 1)


def test_only_copies_that_the_registry_lacks_are_left_over():
    machine = troubles.healthy()
    sees(machine, "b", fault="unlisted")
    machine.done(ReportCopies("c", (SeenCopy(plugin_id="p", external_id="old", copy_id="x", fault="unlisted"),)))
    assert [(kind, node) for kind, _, node, *_ in found(machine)] == [("one-good-copy", "b"), ("copy-left-over", "c")]


def test_a_service_that_lacks_a_copy_has_that_problem_alone():
    machine = troubles.taken_over()
    machine.done(ClaimVolume(*KEY, "b", WRITE))
    report(machine, "b", "b", staged=True)
    machine.done(JoinQueue(*KEY, "c", "boot", "run"))
    assert [problem.kind for problem in of_registry(machine.state, machine.clock)] == ONE


@pytest.mark.parametrize(("fault", "effects"), [("disk-failed", [[1, 2]]), ("", [[], [], []])])
def test_a_full_storage_is_the_cause_only_of_copies_that_have_failed(fault, effects):
    machine = troubles.peer_is_back(fault=fault)
    stored = [Problem(kind, kind, "b", "p") for kind in ("storage-full", "storage-fault")]
    causes = causes_of(machine.state, [*stored, *of_registry(machine.state, machine.clock)])
    assert [cause.effects for cause in causes] == effects


def metrics(machine):
    samples = (sample for family in families(seen(machine.state)) for sample in family.samples)
    return {" ".join([one.name, *one.labels.values()]): one.value for one in samples if "cop" in one.name and one.value}


def test_a_dead_host_is_one_problem_and_the_metrics_count_its_volumes():
    machine = troubles.many_on_a_dead_host(50)
    (problem,) = of_registry(machine.state, machine.clock)
    assert problem.text.startswith("50 volumes (v00, v01, v02 and 47 more) have only one good copy: the copy on b")
    assert metrics(machine) == dict.fromkeys(
        ("volstore_volumes_one_copy", "volstore_copies a current", "volstore_copies b away"), 50
    )
    replaces(machine, "b")
    assert "-- v01 b` and `volstore volume copy replace -- v02 b` (and likewise" in found(machine)[0].text


def test_the_metrics_have_progress_and_the_worse_troubles():
    assert metrics(troubles.catching_up())["volstore_copies_percent b"] == 40
    assert metrics(troubles.in_doubt())["volstore_volumes_no_copy"] == 1
    assert metrics(troubles.needs_reset())["volstore_volumes_copy_stuck"] == 1
