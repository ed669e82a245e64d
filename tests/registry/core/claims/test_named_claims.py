"""Claims that name a holder: their rules, their ends and their numbers."""

from itertools import product
from random import Random

import pytest

from tests.problems import of_registry
from tests.registry.core import standbys
from tests.registry.core.acl.access import do_as, put_policy, put_token
from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.machine import SECOND, Machine, allocation, put_volumes, volume
from tests.registry.core.restores.helpers import backup_of, stage
from volstore.registry.api.events.summaries import change_words, who_words
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.claims import commands
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations
from volstore.registry.core.claims.holders import claims
from volstore.registry.core.claims.named import ClaimByName, ReleaseByName, number_in
from volstore.registry.core.claims.rows import READ, READY_TO_FREE, WRITE
from volstore.registry.core.commands import quota_refusal
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.lifecycle.commands import DeleteVolume
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.nodes.plugin_commands import RegisterPlugin
from volstore.registry.core.restores.commands import NoteRecovery, RestoreBackup
from volstore.registry.core.standbys import queue
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import ACCESS_MODES_TODAY, Capability
from volstore.registry.health.wording import named_obstacle
from volstore.registry.server.leader.duties import steps

V = "default", "v"
FIRST = 1_700_000_000_000_000
"""The first number, which is the date of a test machine's birth in microseconds."""
ONE, MANY = "single-node-writer", "multi-node-multi-writer"


def alone(mode=ONE, level=LEVEL):
    """A registry without nodes, in which v and w are two names of one disk."""
    machine = Machine(level).measured()
    machine.done(RegisterPlugin("p"))
    machine.done(put_volumes("default", tuple(volume(id, external_id="disk", access_mode=mode) for id in "vw")))
    return machine


def claim(machine, holder="web", mode=WRITE, id="v", **more):
    return number_in(machine.done(ClaimByName("default", id, holder, mode, **more)))


def held(machine, id="v"):
    return [one.allocation_id for one in claims(machine.volume(id))]


def restore(machine, data, *, foreign):
    stage(machine, data, size=10**5)
    machine.done(RestoreBackup("r", foreign=foreign))
    machine.done(ResumeAfterRestore())


def recover(machine):
    machine.done(NoteRecovery())
    machine.done(ResumeAfterRestore())


@pytest.mark.parametrize("access_mode", ACCESS_MODES_TODAY[:-1])
def test_a_holder_gets_what_an_allocation_on_another_node_gets(access_mode):
    def statuses(named, modes, second_volume):
        machine = alone(access_mode)
        for id in ("1", "2"):
            machine.report(id)
            machine.done(PutAllocations((allocation(id, node_id=id, job_id=id),)))
        return [
            machine.do(
                ClaimByName("default", id, "web", mode) if is_named else commands.ClaimVolume("default", id, who, mode)
            ).status
            for who, id, is_named, mode in zip("12", ("v", second_volume), named, modes, strict=True)
        ]

    for modes, second_volume in product(product((READ, WRITE), repeat=2), "vw"):
        expected = statuses((False, False), modes, second_volume)
        for named in ((True, True), (True, False), (False, True)):
            assert statuses(named, modes, second_volume) == expected, (named, modes, second_volume)


def test_a_second_copy_of_a_program_is_refused_unless_it_takes_over():
    machine = alone()
    assert claim(machine) == FIRST
    refused = machine.do(ClaimByName(*V, "web", WRITE))
    assert refused.status == 409
    assert f"claimed by holder web with number {FIRST} (since 2023-" in refused.text
    assert refused.text.endswith(f"volstore volume release --force -- v web/{FIRST})")
    assert machine.do(ClaimByName(*V, "other", WRITE, take_over=True)).status == 409

    assert claim(machine, take_over=True) == FIRST + 1
    assert machine.do(ReleaseByName(*V, "web", FIRST)).status == 404
    assert held(machine) == held(machine.restored()) == [f"web/{FIRST + 1}"]


def test_a_refused_takeover_leaves_the_earlier_claim():
    machine = alone("multi-node-single-writer")
    claim(machine, mode=READ)
    claim(machine, "other")
    assert machine.do(ClaimByName(*V, "web", WRITE, take_over=True)).status == 409
    assert held(machine) == [f"web/{FIRST}", f"other/{FIRST + 1}"]


def test_two_copies_that_share_a_volume_release_only_their_own_claims():
    machine = alone(MANY)
    first, second = claim(machine), claim(machine)
    machine.done(ReleaseByName(*V, "web", first))
    assert held(machine) == [f"web/{second}"]


def test_another_token_must_say_that_it_takes_the_claim_away_and_the_history_names_it():
    machine = alone()
    put_policy(machine, "mount", 'namespace "default" { capabilities = ["csi-mount-volume"] }')
    for name in ("old", "new"):
        put_token(machine, name, "mount")
    old, new = Caller("old"), Caller("new")
    assert do_as(machine, old, ClaimByName(*V, "web", WRITE)).status == 200
    assert do_as(machine, new, ReleaseByName(*V, "web", FIRST)).status == 409
    assert do_as(machine, new, ReleaseByName(*V, "web", FIRST, force=True)).status == 200
    assert do_as(machine, old, ClaimByName(*V, "web", WRITE)).status == 200
    assert do_as(machine, new, ClaimByName(*V, "web", WRITE, take_over=True)).status == 200
    assert do_as(machine, new, ReleaseByName(*V, "web", FIRST + 2)).status == 200

    changes = machine.state.recorder.table.changes(V)[-5:]
    assert [(change_words(change, machine.state), who_words(change.who)) for change in changes] == [
        (f"claimed to write by holder web with number {FIRST}", "token old (old)"),
        (f"taken away from holder web with number {FIRST}", "token new (new)"),
        (f"claimed to write by holder web with number {FIRST + 1}", "token old (old)"),
        (
            f"claimed to write by holder web with number {FIRST + 2}; taken away from holder web with number "
            f"{FIRST + 1}",
            "token new (new)",
        ),
        (f"released by holder web with number {FIRST + 2}", "token new (new)"),
    ]


def test_nothing_else_ends_a_named_claim():
    machine = alone()
    backup = backup_of(machine)
    claim(machine)
    machine.pass_(600)
    assert not any(steps(machine.state, 1.0, running=True))
    for node_id in ("", f"web/{FIRST}"):
        key = commands.ClaimKey(*V, f"web/{FIRST}", node_id)
        for command in (
            commands.ReleaseClaim(*V, f"web/{FIRST}", READY_TO_FREE, force=True),
            commands.DetachVolume(*V, node_id),
            commands.SweepClaims((key,)),
            commands.SweepClaimsOfGoneAllocations((key,)),
            PutAllocations((allocation(f"web/{FIRST}", client_status="complete"),)),
            DeleteAllocation(f"web/{FIRST}"),
            DeleteNode(node_id),
            DeregisterVolume(*V, force=True),
            DeleteVolume(*V),
        ):
            machine.do(command)
            assert held(machine) == [f"web/{FIRST}"], command
    restore(machine, backup, foreign=False)
    recover(machine)
    assert held(machine) == [f"web/{FIRST}"]


@pytest.mark.parametrize("has_the_volume", [False, True])
def test_a_new_cluster_gets_the_claims_of_the_backup(has_the_volume):
    lost = alone()
    claim(lost)
    new = alone() if has_the_volume else Machine()
    restore(new, backup_of(lost), foreign=True)
    assert held(new) == [f"web/{FIRST}"]
    assert claim(new, take_over=True) > 10**15


@pytest.mark.parametrize("external_id", ["", "other-disk"])
@pytest.mark.parametrize("here", ["unknown", "registered", "deregistered"])
@pytest.mark.parametrize("writer", [f"web/{FIRST}", "a1"])
def test_a_cluster_with_volumes_of_its_own_gets_the_claims_of_the_backup(external_id, here, writer):
    register = put_volumes("default", (volume("x", external_id=external_id, access_mode=ONE),))
    lost, new = alone(), alone()
    lost.done(register)
    if writer == "a1":
        lost.report("n1")
        lost.done(PutAllocations((allocation("a1", node_id="n1"),)))
        lost.done(commands.ClaimVolume("default", "x", "a1", WRITE))
    else:
        claim(lost, id="x")
    if here != "unknown":
        new.done(register)
    if here == "deregistered":
        new.done(DeregisterVolume("default", "x"))
    restore(new, backup_of(lost), foreign=True)
    assert held(new, "x") == held(new.restored(), "x") == [writer]
    assert new.do(ClaimByName("default", "x", "other", WRITE)).status == 409


@pytest.mark.parametrize("seed", range(8))
def test_numbers_grow_through_releases_registers_restores_and_recoveries(seed):
    random, machine, highest = Random(seed), alone(), 0
    backups = [backup_of(machine)]
    for _ in range(25):
        step, clock = random.randrange(6), machine.clock
        if step == 0:
            backups.append(backup_of(machine))
        elif step == 1:
            restore(machine, random.choice(backups), foreign=False)
        elif step == 2:  # The survivor lacks the end of the log.
            machine = Machine()
            machine.clock = clock
            machine.fsm.restore([random.choice(backups)])
            recover(machine)
        elif step == 3:
            machine = random.choice((Machine, alone))()
            machine.clock = clock
            restore(machine, random.choice(backups), foreign=True)
        elif step == 4:
            machine.done(DeregisterVolume(*V))
            machine.done(put_volumes("default", (volume("v", external_id="disk", access_mode=ONE),)))
        else:
            machine = machine.restored()
        id = random.choice("vw")
        claim(machine, id=id)
        number = claim(machine, id=id, take_over=True)
        assert number - 1 > highest
        highest = number
        machine.done(ReleaseByName("default", id, "web", number))


def test_numbers_leap_after_a_recovery_with_a_clock_that_is_behind():
    machine = alone(MANY)
    recover(machine)
    survivor = claim(machine), machine.restored()
    lost = [claim(machine) for _ in range(3)]
    survivor[1].clock = SECOND
    recover(survivor[1])
    assert claim(survivor[1]) > max(lost)


def test_a_volume_of_node_agents_is_refused():
    machine = standbys.fleet(queued="")
    refused = machine.do(ClaimByName(*V, "web", READ))
    assert (refused.status, "is for node agents to attach" in refused.text) == (409, True)


@pytest.mark.parametrize("mode", [ONE, MANY])
def test_a_node_agent_that_comes_later_waits_for_the_holder(mode):
    machine = alone(mode)
    claim(machine)
    machine.done(managed("a", attaches=False))
    report(machine, "a")
    machine.done(PutAllocations((allocation("a", node_id="a"),)))
    machine.done(standbys.join("a"))

    assert standbys.states(machine) == "a:waiting"
    assert machine.do(standbys.claim("a")).status == 409
    assert "holder web" in named_obstacle(machine.state, [machine.volume("v")], *queue.in_the_way_of(machine.state, V))
    assert not any("node  " in problem.text for problem in of_registry(machine.state, machine.clock + 3600 * SECOND))

    machine.done(ReleaseByName(*V, "web", FIRST))
    assert standbys.states(machine) == "a:called"
    machine.done(standbys.claim("a"))


def test_a_full_namespace_takes_no_further_claim_but_a_takeover():
    machine = alone(MANY)
    claim(machine)
    assert quota_refusal(1, machine.state, ClaimByName(*V, "web", WRITE)).status == 413
    assert quota_refusal(1, machine.state, ClaimByName(*V, "other", WRITE, take_over=True)).status == 413
    assert quota_refusal(1, machine.state, ClaimByName(*V, "web", WRITE, take_over=True)) is None
    assert quota_refusal(10**6, machine.state, ClaimByName(*V, "web", WRITE)) is None


def test_a_successors_numbers_stay_above_those_that_its_predecessor_gives_out_later():
    predecessor = alone()
    successor = predecessor.restored()
    recover(successor)
    first = claim(successor)
    predecessor.clock += 3600 * SECOND
    assert claim(predecessor) < first


def test_a_new_clusters_numbers_lie_above_those_of_an_earlier_cluster():
    earlier = alone()
    assert claim(earlier) == earlier.state.timers.origin // 1000


def offering(*modes, level=LEVEL):
    machine = Machine(level).measured()
    machine.done(RegisterPlugin("p"))
    offers = tuple(Capability(mode, "file-system") for mode in modes)
    machine.done(put_volumes("default", (volume(access_mode="", attachment_mode="", requested_capabilities=offers),)))
    return machine


@pytest.mark.parametrize(("level", "second"), [(15, 200), (16, 409)])
def test_a_writer_takes_the_capability_with_the_fewest_writers(level, second):
    machine = offering("multi-node-reader-only", MANY, ONE, level=level)
    claim(machine)
    assert machine.do(ClaimByName(*V, "web", WRITE)).status == second


@pytest.mark.parametrize("first", [READ, WRITE])
def test_only_a_writer_that_names_the_mode_joins_a_use_by_many_writers(first):
    machine = offering(MANY, ONE)
    claim(machine, mode=first, access_mode=MANY)
    assert machine.do(ClaimByName(*V, "web", WRITE)).status == 409
    claim(machine, access_mode=MANY)


def test_a_writer_joins_readers_whose_mode_takes_one_writer():
    machine = offering("multi-node-single-writer", ONE)
    claim(machine, mode=READ)
    claim(machine)
    assert machine.do(ClaimByName(*V, "web", WRITE)).status == 409
