"""Mistakes in the answer to a follower's read, each as a patch of `cluster`. The runs of `reads.py` must find them."""

from collections.abc import Callable

import pytest

from cluster.engine import Leadership
from cluster.member import reads
from cluster.member.context import MemberContext
from cluster.raft.membership import majority
from cluster.raft.messages import Frame
from cluster.raft.progress import Answer
from tests.simulation.observer import Observer

Patch = pytest.MonkeyPatch


def ignore_the_term(patch: Patch) -> None:
    """A member that has entered a later term asks its former leader, for as long as that leader believes it leads.

    The observer would report the question itself. That check is off, so that the run has to show a stale read.
    """
    ask_leader, answered = reads._ask_leader, reads.LinearizableReads.answered
    former: dict[MemberContext, str] = {}

    def ask(host: MemberContext, frame: Frame, here: Callable[[], None]) -> bool:
        if host.engine.leads or host.engine.leader is None:
            return ask_leader(host, frame, here)
        return host.send(former.setdefault(host, host.engine.leader), frame)

    def take(self: reads.LinearizableReads, question: int, index: int | None) -> None:
        if index is None:
            former.pop(self._host, None)
        answered(self, question, index)

    patch.setattr(reads, "_ask_leader", ask)
    patch.setattr(reads.LinearizableReads, "answered", take)
    patch.setattr(Observer, "_check_question", lambda *_: None)


def count_any_member(patch: Patch) -> None:
    """A learner or a removed voter counts towards the majority."""
    patch.setattr(Leadership, "_is_majority_with", lambda self, _: majority(len(self._engine.configuration.voters)) < 3)


def take_two_for_a_majority(patch: Patch) -> None:
    """The leader and one voter are enough, also among four or five voters."""
    patch.setattr(Leadership, "_is_majority_with", lambda self, peer: peer in self._engine.configuration.voters)


def answer_before_the_first_commit(patch: Patch) -> None:
    """A new leader answers before it knows what its predecessor has committed."""

    def read_for(self: Leadership, peer: str, answer: Answer) -> None:
        if self._engine.leads and self._is_majority_with(peer):
            answer(self._engine.commit_index)
        else:
            self.read(answer)

    patch.setattr(Leadership, "read_for", read_for)
