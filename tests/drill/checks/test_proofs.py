"""Each kind of fault is proven by what the servers say, refuted if it did nothing, and never by lateness alone."""

import pytest
from msgspec.structs import replace

from volstore.drill.checks.proofs import prove, took_effect
from volstore.drill.faults.witness import Look, Member, Peer, Sightings, Status
from volstore.drill.record import Kind, Outcome, Request, Verdict
from volstore.drill.targets.target import Fault, FaultKind

NAMES = ("s1", "s2", "s3")
VALUES = {"delay": 0.1, "up": 0.4, "down": 0.7, "jump": 3600.0, "watchers": 100}


def calm(name, at):
    """s1 leads a healthy cluster under load."""
    index = round(100 * at)
    leads = name == "s1"
    peers = tuple(Peer(Member(n, "alive", "disk", "address"), *((index, 0.01) if leads else ())) for n in NAMES)
    role = "leader" if leads else "follower"
    status = Status(role, 1, index, peers, 1.0, last_sync_seconds=0.001 + at / 1e6, disk_free_bytes=1 << 30)
    return Look(at, at + 0.01, status, ahead=0.0, connections=10)


def changed(look, **fields):
    of_look = {"ahead": look.ahead, "connections": look.connections}
    of_look |= {key: fields.pop(key) for key in list(fields) if key in of_look}
    return Look(look.start, look.end, replace(look.status, **fields), **of_look)


def sightings(kind, during=lambda name, look: look, after=lambda name, look: look, lasts=4.0, every=0.1):
    """A fault of s2 from second 10 on. `during` and `after` change the looks of a calm cluster, or drop them."""
    times = [10 + n * every for n in range(round(lasts / every))]
    return Sightings(
        Fault(FaultKind(kind), ("s2",), lasts, **VALUES),
        {name: [look for at in times if (look := during(name, calm(name, at)))] for name in NAMES},
        {name: calm(name, 9.9) for name in NAMES},
        {name: look for name in NAMES if (look := after(name, calm(name, 20)))},
        begun=10.0,
        done=10.0,
        healing=10 + lasts,
    )


def registers(during):
    times = [(5.0, 0.005), *((10 + n / 2, during) for n in range(5))]
    return [Request(1, 1, "s2", Kind.REGISTER, "a", at, at + took, Outcome.DONE) for at, took in times]


def judged(seen, latency=0.005):
    return prove(seen, registers(latency), ["true"])


def on(victim, **fields):
    return lambda name, look: changed(look, **fields) if name == victim else look


def silent(*victims):
    return lambda name, look: None if name in victims else look


def cut(victim):
    def look_of(name, look):
        def peer(one):
            is_lost = (name == victim) != (one.server.name == victim)
            return Peer(replace(one.server, status="failed"), 900) if is_lost else one

        return changed(look, peers=tuple(map(peer, look.status.peers)))

    return look_of


def reborn(victim, **member):
    return on(victim, started=2.0, peers=(Peer(replace(Member(victim, "alive", "disk", "address"), **member)),))


def slow(name, look):
    return changed(look, last_sync_seconds=0.1 + look.start / 1e6) if name == "s2" else look


REAL = {
    "kill": (silent("s2"), reborn("s2")),
    "restart": (silent("s2"), reborn("s2")),
    "replace": (silent("s2"), reborn("s2", incarnation="new")),
    "address-change": (silent("s2"), reborn("s2", raft_address="new")),
    "disk-went-back": (on("s2", started=2.0, fault="this disk went back in time"), reborn("s2")),
    "pause": (silent("s2"),),
    "partition": (cut("s2"),),
    "one-way": (cut("s2"),),
    "flap": (cut("s2"),),
    "slow-link": (),
    "slow-disk": (slow,),
    "disk-full": (on("s2", fault="No space left on device"),),
    "log-disk-full": (on("s2", log_fault="No space left on device"),),
    "backup": (lambda name, look: look, on("s2", last_backup=5.0)),
    "herd": (on("s2", connections=110),),
    "clock-jump": (on("s2", ahead=3600.0),),
}


@pytest.mark.parametrize("kind", FaultKind)
def test_a_real_fault_is_proven_and_one_that_did_nothing_is_not(kind):
    assert judged(sightings(kind, *REAL[kind]), latency=0.2).verdict is Verdict.PROVEN
    expected = Verdict.UNPROVEN if kind is FaultKind.LOG_DISK_FULL else Verdict.REFUTED
    assert judged(sightings(kind)).verdict is expected


@pytest.mark.parametrize("kind", FaultKind)
def test_a_real_fault_is_not_refuted_on_a_machine_that_answers_rarely_or_never(kind):
    assert judged(sightings(kind, *REAL[kind], every=2.0), latency=3.0).verdict is not Verdict.REFUTED
    if kind is not FaultKind.PAUSE:
        starved = sightings(kind, silent(*NAMES), *REAL[kind][1:])
        assert judged(starved, latency=9.0).verdict is not Verdict.REFUTED


@pytest.mark.parametrize(
    ("kind", "during", "after", "said"),
    [
        ("kill", silent("s3"), reborn("s3"), "came back as a new process"),
        ("kill", silent("s3"), silent("s3"), "doesn't answer any more"),
        ("pause", silent("s3"), silent(), "didn't answer for 4.0 s"),
        ("pause", silent("s2", "s3"), silent(), "didn't answer for 4.0 s"),
        ("partition", cut("s3"), silent(), "lost its connection to s1"),
        ("clock-jump", on("s3", ahead=3600.0), silent(), "had its clock changed"),
        ("disk-full", on("s3", disk_free_bytes=0), silent(), "had a full disk"),
    ],
)
def test_a_fault_that_struck_another_server_names_it_unless_another_fault_explains_that(kind, during, after, said):
    seen = sightings(kind, during, after)
    proof = judged(seen)
    assert proof.verdict is Verdict.REFUTED
    assert f"s3, which the fault should have spared, {said}" in proof.detail
    seen.shared.add("s3")
    assert "spared" not in judged(seen).detail


@pytest.mark.parametrize(
    ("kind", "during", "after", "said"),
    [
        ("kill", silent(), reborn("s2"), "the process of s2 didn't end"),
        ("kill", silent("s2"), silent(), "the process of s2 didn't end"),
        ("pause", silent("s2"), reborn("s2"), "the process of s2 ended, which is no part of this fault"),
        ("replace", silent("s2"), reborn("s2"), "s2 came back with the same disk"),
        ("address-change", silent("s2"), reborn("s2"), "s2 came back with the same address"),
    ],
)
def test_another_effect_than_the_faults_own_is_refuted(kind, during, after, said):
    proof = judged(sightings(kind, during, after))
    assert (proof.verdict, proof.detail) == (Verdict.REFUTED, said)


def test_a_short_pause_is_unproven_and_a_drill_needs_one_proven_fault():
    short = judged(sightings("pause", silent("s2"), lasts=0.2))
    check = took_effect([short, judged(sightings("pause", silent("s2")))])
    assert (check.passed, check.unproven, check.detail) == (True, True, "1 of 2 faults were observed")
    assert check.history == ["pause of s2 is unproven: the pause of s2 was too short to be seen"]
    assert (took_effect([short]).passed, took_effect([short]).history) == (False, check.history)
    assert not took_effect([]).passed


def test_a_refuted_fault_fails_the_drill_and_names_the_command():
    check = took_effect([judged(sightings("pause", silent("s2"))), judged(sightings("pause"))])
    assert (check.passed, check.history) == (False, ["check the command: true"])
    assert check.detail == "pause of s2 didn't happen as planned: s2 went on answering"
