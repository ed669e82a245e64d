"""The handler of each kind of message. `messages.KINDS` has the fields of their frames."""

from __future__ import annotations

from collections.abc import Callable

from cluster.api import LogError
from cluster.member.applier import Applier
from cluster.member.context import MemberContext
from cluster.member.intake import Intake
from cluster.member.peers import ECHOES, Peers
from cluster.member.reads import Echoes, Freshness, LeaderQuestions, LinearizableReads
from cluster.member.snapshot_transfer import Receiving
from cluster.member.snapshots import Snapshotting
from cluster.raft import messages
from cluster.raft.messages import Frame


class Inbox:
    """Passes each message to the part of the node that handles it."""

    def __init__(
        self,
        host: MemberContext,
        *,
        peers: Peers,
        applier: Applier,
        intake: Intake,
        reads: LinearizableReads,
        questions: LeaderQuestions,
        snapshotting: Snapshotting,
        receiving: Receiving,
        freshness: Freshness,
        has_this_term: Callable[[], bool],
    ) -> None:
        """`has_this_term`: whether an entry of the present term is applied here."""
        self._host = host
        self._peers = peers
        self._applier = applier
        self._questions = questions
        self._receiving = receiving
        self._freshness = freshness
        self._echoes = Echoes(host, peers)
        self._has_this_term = has_this_term
        self._handlers: dict[str, Callable[[str, Frame], None]] = dict.fromkeys(messages.RAFT, self._on_raft) | {
            "app": self._on_append,
            "commit": self._on_commit,
            "ack": self._on_ack,
            "seen": self._on_seen,
            "prop": lambda peer, frame: intake.take(peer, frame[1]),
            "no": lambda _peer, frame: intake.refused(frame[1], frame[2]),
            "read?": self._on_read,
            "read": lambda _peer, frame: reads.answered(frame[1], frame[2]),
            "ask": self._on_ask,
            "told": lambda _peer, frame: questions.answered(frame[1], frame[2]),
            "snap": self._on_piece,
            "snapack": lambda peer, frame: snapshotting.acknowledged(peer, *frame[1:]),
            "known?": lambda peer, frame: peers.outside.asked_about(peer, frame[1], frame[2]),
            "known": lambda _peer, frame: peers.outside.told_of(frame[1], frame[2], frame[3]),
            "gone": self._on_gone,
        }

    def take(self, peer: str, frame: Frame) -> None:
        """Handle a frame that `messages.flaw` accepts. Call this in a step. LogError ends the node: it was removed."""
        self._handlers[frame[0]](peer, frame)

    def _on_raft(self, peer: str, frame: Frame) -> None:
        self._host.engine.receive(self._host.loop.time(), peer, frame)

    def _on_append(self, peer: str, frame: Frame) -> None:
        if frame[7] is not None and frame[1] >= self._host.engine.term and peer in self._peers.inside:
            self._applier.expect((frame[7][0], frame[7][1]))
        self._on_raft(peer, frame)
        if frame[1] == self._host.engine.term:
            self._freshness.round_came(frame[2], self._host.loop.time())
        self._heard(peer, frame[1], frame[5])

    def _on_commit(self, peer: str, frame: Frame) -> None:
        self._on_raft(peer, frame)
        self._heard(peer, frame[1], frame[2])

    def _heard(self, peer: str, term: int, commit_index: int) -> None:
        """The leader of `term` has committed the log up to `commit_index`. If its version is older, only the arrival of
        this message shows when that was."""
        if term == self._host.engine.term and ECHOES not in self._peers.last_meta(peer):
            now, applied = self._host.loop.time(), self._applier.index
            self._freshness.heard(now, commit_index, applied, self._has_this_term())

    def _on_ack(self, peer: str, frame: Frame) -> None:
        self._on_raft(peer, frame)
        self._echoes.answered(peer, frame[1], frame[2])

    def _on_seen(self, peer: str, frame: Frame) -> None:
        _kind, term, round_, commit_index = frame
        if term == self._host.engine.term and peer == self._host.engine.leader:
            self._freshness.seen(round_, commit_index, self._applier.index, self._has_this_term())

    def _on_read(self, peer: str, frame: Frame) -> None:
        def answer(index: int | None) -> None:
            self._host.send(peer, ["read", frame[1], index])

        self._host.engine.read(self._host.loop.time(), answer)

    def _on_ask(self, peer: str, frame: Frame) -> None:
        self._host.send(peer, ["told", frame[1], self._questions.answer_here(frame[2])])

    def _on_piece(self, peer: str, frame: Frame) -> None:
        if self._host.engine.heard_in_term(self._host.loop.time(), peer, frame[1]):
            self._receiving.piece(peer, frame)

    def _on_gone(self, peer: str, frame: Frame) -> None:
        kind, term, index = frame
        if self._peers.believes_removal(peer, term, index):
            raise LogError(
                f"this node was removed from the cluster at log index {index}, says {peer}; "
                "its data directory is of no further use to it"
            )
        now = self._host.loop.time()
        self._host.limited.warning(now, (peer, kind), "removal_not_believed", peer=peer, index=index)
