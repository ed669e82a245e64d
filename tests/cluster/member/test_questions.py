"""When a member asks its leader, and which answers it takes. The test plays the leader, in virtual time."""

from types import SimpleNamespace

import pytest

from cluster.api import NoLeader
from cluster.member.reads import REPEAT_AFTER, Echoes, LeaderQuestions, LinearizableReads
from tests.simulation.loop import NodeLoop, Scheduler


class Member:
    """A follower of s1, as the parts of a member see it. `rounds` has the callbacks of the reads that it leads."""

    def __init__(self):
        self._scheduler, self._errors, self._sent, self.rounds = Scheduler(), [], [], []
        self.loop = NodeLoop(self._scheduler, failed=self._errors.append)
        self.soon, self.running, self.is_connected = self.loop.call_soon, True, True
        self.engine = SimpleNamespace(leader="s1", leads=False, term=3, commit_index=9)
        self.engine.read = lambda now, confirmed: self.rounds.append(confirmed)
        self.options = SimpleNamespace(timing=SimpleNamespace(heartbeat=1))

    def step(self, work):
        work()

    def send(self, peer, frame):
        if self.is_connected:
            self._sent.append((peer, *frame))
        return self.is_connected

    def wait(self, seconds=0):
        """Let time pass, and return the messages that were sent since the last call."""
        self._scheduler.run(self._scheduler.now + seconds)
        assert not self._errors
        sent, self._sent = self._sent, []
        return sent

    def hinder(self, by):
        self.engine.leader = None if by == "no leader" else "s1"
        self.is_connected, self.running = by != "no connection", by != "stopped"


HINDRANCES = ["no leader", "no connection", "stopped"]


@pytest.fixture
def member():
    member = Member()
    yield member
    member.loop.kill()


@pytest.fixture
def reads(member):
    return LinearizableReads(member)


@pytest.fixture
def questions(member):
    return LeaderQuestions(member, bytes.upper)


def test_a_read_gets_no_answer_to_a_question_that_was_sent_before_it_began(member, reads):
    """That answer may lack a write that was acknowledged in between."""
    early = reads.ask(60)
    assert member.wait() == [("s1", "read?", 1)]
    late = reads.ask(60)
    reads.repeat()
    assert member.wait() == []
    reads.answered(1, 7)
    assert member.wait() == [("s1", "read?", 2)]
    reads.answered(1, 7)
    reads.answered(2, 8)
    assert (early.result(), late.result()) == (7, 8)


def test_a_read_index_is_as_old_as_its_question_however_late_and_often_it_arrives(member, reads):
    member.wait(1)
    reads.ask(60)
    for _ in range(2):
        member.wait(1)
        reads.answered(1, 7)
        assert reads.confirmed == (1, 7)
    reads.repeat()
    assert member.wait() == []
    assert not reads.ask(60).done()
    assert member.wait() == [("s1", "read?", 2)]


def test_a_leader_confirms_that_it_leads_before_it_answers_its_own_reads(member, reads):
    member.engine.leads = True
    cancelled, read = reads.ask(60), reads.ask(60)
    assert (member.wait(), len(member.rounds), read.done()) == ([], 1, False)
    cancelled.cancel()
    member.rounds[0](7)
    assert read.result() == 7


@pytest.mark.parametrize("why", ["new leader", "refused", "unanswered"])
def test_a_lost_read_is_asked_again_and_takes_only_the_new_answer(member, reads, why):
    member.wait(10)
    early = reads.ask(60)
    member.wait(REPEAT_AFTER - 1)
    late = reads.ask(60)
    reads.repeat()
    assert member.wait() == []
    if why == "new leader":
        reads.lost()
    elif why == "refused":
        reads.answered(1, None)
    else:
        member.wait(1)
    reads.repeat()
    assert member.wait() == [("s1", "read?", 2)]
    reads.answered(1, 7)
    reads.answered(2, 8)
    assert (early.result(), late.result()) == (8, 8)


@pytest.mark.parametrize("hindrance", HINDRANCES)
@pytest.mark.parametrize("still_waits", [True, False])
def test_a_read_that_could_not_be_sent_goes_out_at_the_first_chance(member, reads, hindrance, still_waits):
    member.hinder(hindrance)
    read = reads.ask(60)
    assert member.wait() == []
    member.hinder(None)
    if not still_waits:
        read.cancel()
    reads.repeat()
    assert len(member.wait()) == still_waits


def test_reads_fail_at_their_own_deadlines_whether_they_were_sent_or_not(member, reads):
    second = reads.ask(2)
    member.wait()
    waiting = [reads.ask(1), second, reads.ask(3)]
    reads.ask(1).cancel()
    for read in waiting:
        member.wait(0.75)
        assert not read.done()
        member.wait(0.25)
        assert isinstance(read.exception(), TimeoutError)
    last = reads.ask(4)
    member.wait(1)
    assert isinstance(last.exception(), TimeoutError)


def test_each_question_takes_its_own_first_answer_or_fails_at_its_deadline(member, questions):
    first, second = (member.loop.create_task(questions.ask(text, 1)) for text in (b"a", b"b"))
    assert member.wait() == [("s1", "ask", 1, b"a"), ("s1", "ask", 2, b"b")]
    questions.answered(2, b"B")
    questions.answered(2, b"again")
    questions.lost()
    questions.repeat()
    assert member.wait(1) == [("s1", "ask", 1, b"a")]
    questions.answered(1, b"too late")
    assert (type(first.exception()), second.result()) == (NoLeader, b"B")


@pytest.mark.parametrize(("is_put_off", "pause"), [(True, 0.05), (False, REPEAT_AFTER)])
def test_a_question_is_repeated_only_after_a_pause(member, questions, is_put_off, pause):
    member.loop.create_task(questions.ask(b"a", 60))
    sent = member.wait()
    if is_put_off:
        questions.answered(1, None)
    for expected in ([], sent):
        member.wait(pause / 2)
        questions.repeat()
        assert member.wait() == expected


@pytest.mark.parametrize("hindrance", HINDRANCES)
def test_a_question_that_could_not_be_sent_goes_out_at_the_first_chance(member, questions, hindrance):
    member.hinder(hindrance)
    member.loop.create_task(questions.ask(b"a", 60))
    assert member.wait() == []
    member.hinder(None)
    questions.repeat()
    assert member.wait() == [("s1", "ask", 1, b"a")]


def test_only_a_leader_with_an_application_answers(member, questions):
    assert questions.answer_here(b"a") is None
    member.engine.leads = True
    own = member.loop.create_task(questions.ask(b"a", 60))
    assert (member.wait(), own.result()) == ([], b"A")
    assert LeaderQuestions(member, None).answer_here(b"a") is None


@pytest.mark.parametrize(
    ("leads", "term", "echoed"),
    [(True, 3, [0, 2]), (False, 3, []), (True, 2, [])],
    ids=["leader", "follower", "earlier term"],
)
def test_a_leader_echoes_answers_of_its_own_term_twice_in_a_heartbeat(member, leads, term, echoed):
    member.engine.leads = leads
    echoes, sent = Echoes(member), []
    for round_ in range(4):
        echoes.answered("s2", term, round_)
        sent += member.wait(0.25)
    assert sent == [("s2", "seen", 3, round_, 9) for round_ in echoed]


def test_a_question_waits_a_few_passes_for_the_clients_that_were_just_answered(member, reads):
    def ask_in_passes(count):
        reads.ask(60)
        if count > 1:
            member.loop.call_soon(ask_in_passes, count - 1)

    for _ in range(5):
        reads.ask(60)
    assert member.wait() == [("s1", "read?", 1)]
    reads.answered(1, 7)
    ask_in_passes(5)
    assert member.wait() == [("s1", "read?", 2)]
    reads.answered(2, 7)
    assert member.wait() == []  # All five have shared that question.
    alone = reads.ask(60)
    assert member.wait() == [("s1", "read?", 3)]
    reads.answered(3, 8)
    assert alone.result() == 8
