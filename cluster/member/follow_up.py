"""The phases after each step of a node: send, lead, apply, wake. Their order matters."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from cluster.member.applier import Applier
from cluster.member.conditions import Conditions
from cluster.member.context import MemberContext
from cluster.member.intake import Intake
from cluster.member.peers import Peers
from cluster.member.persistence import Persistence
from cluster.member.reads import Freshness, LeaderQuestions, LinearizableReads
from cluster.member.snapshots import Snapshotting
from cluster.storage.journal import Journal

_TELL_AFTER = 0.005
"""Seconds after which members learn of a commit if no entry has carried it. Only their clients with blocking queries
can notice the delay. Sending it at once would cost as much as the write itself."""


class FollowUp:
    def __init__(
        self,
        host: MemberContext,
        *,
        journal: Journal,
        applier: Applier,
        persistence: Persistence,
        intake: Intake,
        peers: Peers,
        reads: LinearizableReads,
        questions: LeaderQuestions,
        snapshotting: Snapshotting,
        freshness: Freshness,
        conditions: Conditions,
        has_this_term: Callable[[], bool],
        leadership_changed: Callable[[], None],
    ) -> None:
        """`has_this_term`: whether an entry of the present term is applied here. `leadership_changed` is called at each
        change of term, leader or this node's role."""
        self._host = host
        self._journal = journal
        self._applier = applier
        self._persistence = persistence
        self._intake = intake
        self._peers = peers
        self._reads = reads
        self._questions = questions
        self._snapshotting = snapshotting
        self._freshness = freshness
        self._conditions = conditions
        self._has_this_term = has_this_term
        self._leadership_changed = leadership_changed
        self._seen: tuple[Any, ...] = ()
        self._glance: tuple[Any, ...] = ()
        self._open, self._looked_at = False, -1
        """Whether this run's session was open, and the applied index at that time: only applied entries can change
        it."""
        self._sent_commit = 0
        self._commit_timer: asyncio.TimerHandle | None = None
        self._more_planned = False
        self.put_off = False
        """Whether applying waits for the next step."""

    def run(self) -> None:
        """Do, in this order:

        1. Send the engine's messages. Hold those that depend on this disk, and begin a sync (`Persistence`).
        2. Notice changes of leader, term, role or configuration. Proposals in flight are resent or refused before new
           entries are made.
        3. A leader makes and sends the next entry before it applies the last one: disks and followers then work while
           this node applies.
        4. If there was no next entry, a leader sends the commit index to the members that wait for it. They answer
           their clients while this node applies.
        5. Apply entries that are committed and on this disk. A follower postpones this once if step 1 began a sync: the
           leader waits for its acknowledgement.
        6. Update the age of the state, tell removed members, and wake operators' changes.
        """
        began_sync = self._persistence.send_out()
        self._notice_changes()
        engine = self._host.engine
        leads, commit = engine.leads, engine.commit_index
        if leads and not self._make_entry() and commit > self._sent_commit:
            self._tell_waiting_members(commit)
        # Applying would keep the interpreter lock from the disk's thread. The next step applies: at the latest, the end
        # of the sync is one.
        self.put_off = began_sync and not leads and not self.put_off
        # Apply nothing that isn't on this disk: after a failed sync the journal is read again, and must contain all
        # that the state contains.
        safe = min(commit, self._journal.durable_index)
        # A backlog gets one slice in each turn of the loop, not one for each of the messages that a turn reads.
        if safe > self._applier.index and not self.put_off and not self._more_planned:
            self._apply(safe, leads)
        self._wake_waiting()

    def stop(self) -> None:
        if self._commit_timer is not None:
            self._commit_timer.cancel()

    def _make_entry(self) -> bool:
        """Make the next entry if one is due. Returns whether it did."""
        engine = self._host.engine
        if engine.configuration.index == 0 and engine.takes_proposals:
            self._peers.pin()
            self._persistence.send_out()
        if not self._intake.due():
            return False
        self._intake.make_entry()
        self._persistence.send_out()
        return True

    def _tell_waiting_members(self, commit: int) -> None:
        host = self._host
        self._sent_commit = commit
        if waiting := self._intake.take_waiting_members():
            host.engine.tell_commit(host.loop.time(), waiting)
            self._persistence.send_out()
        if self._commit_timer is None:
            self._commit_timer = host.loop.call_later(_TELL_AFTER, self._tell_commit)

    def _tell_commit(self) -> None:
        host = self._host
        self._commit_timer = None
        host.step(lambda: host.engine.tell_commit(host.loop.time()))

    def _apply(self, safe: int, leads: bool) -> None:
        if self._applier.advance(self._journal, safe):
            self._more_planned = True
            self._host.loop.call_soon(self._go_on)
        self._snapshotting.consider()
        if leads:
            self._intake.plan_flush()

    def _go_on(self) -> None:
        self._more_planned = False
        self._host.step(lambda: None)

    def _wake_waiting(self) -> None:
        applied = self._applier.index
        if self._freshness.waits_for(applied):
            self._freshness.applied(applied, self._has_this_term())
        if self._peers.leaving:
            self._peers.part()
        if self._conditions:
            self._conditions.look()

    def _notice_changes(self) -> None:
        engine, intake = self._host.engine, self._intake
        changed = engine.configuration is not self._peers.adopted
        if changed:
            self._peers.adopt(engine.configuration)
        # Compare the cheap values first: most steps change none of them.
        if self._applier.index != self._looked_at:
            self._open, self._looked_at = intake.open, self._applier.index
        glance = (engine.raft.standing, engine.leads and intake.takes, self._open)
        if glance == self._glance and not changed:
            return
        self._glance = glance
        seen = (engine.term, engine.leader, engine.role, intake.takes, intake.open)
        if seen == self._seen:
            return
        if seen[:3] != self._seen[:3]:
            self._host.log.info("leadership", term=engine.term, leader=engine.leader, role=engine.role.value)
            self._leadership_changed()
        term_before = self._seen[0] if self._seen else 0
        role_alone = bool(self._seen) and (seen[:2], seen[3:]) == (self._seen[:2], self._seen[3:])
        self._seen = seen
        if not engine.leads or engine.term != term_before:
            self._sent_commit = 0
            intake.leadership_ended()
        self._peers.leader_changed()
        if role_alone:
            return  # For example, a learner got its vote: proposals and questions in flight are not affected.
        self._freshness.leader_changed()
        intake.lost()
        intake.resend(self._host.loop.time())
        self._reads.lost()
        self._reads.repeat()
        self._questions.lost()
