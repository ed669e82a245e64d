"""The interface of the replicated log: bytes in, outcomes out.

The log carries commands (bytes) for *some* state machine, keeps them on the disks of a majority, applies them in the
same order on every member, and tells each proposer the outcome of its command. Nothing here does I/O.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol


class Applied(NamedTuple):
    """The command is on the disks of a majority and was applied, once.

    `log_index` is Raft's position, and `result` is the value that `StateMachine.apply` returned for it, the first time.
    """

    log_index: int
    result: bytes


@dataclass(frozen=True, slots=True)
class NotApplied:
    """The command was not applied and never will be; `why` says so in words a client may read."""

    why: str
    overloaded: bool = False


@dataclass(frozen=True, slots=True)
class Unknown:
    """The deadline passed (or the member stopped) first: the command may or may not be applied, now or later."""

    why: str


Outcome = Applied | NotApplied | Unknown


class ReadMode(enum.Enum):
    """How fresh a read must be: LINEARIZABLE (ReadIndex, Raft dissertation §6.4) or STALE (what this member has)."""

    LINEARIZABLE = "linearizable"
    STALE = "stale"


class Barrier(NamedTuple):
    """A read may be answered from this member's state now.

    `last_contact`: seconds since this member's state matched the leader's commit index (0.0 on the leader and for
    linearizable reads). `known_leader`: the member knows a leader and has caught up with one since it started.
    Otherwise it can't tell how old its state is.
    """

    last_contact: float
    known_leader: bool


class NoLeader(Exception):
    """No leader confirmed the read before its deadline; the read may be repeated."""


class Role(enum.Enum):
    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    LEARNER = "learner"
    REMOVED = "removed"


@dataclass(frozen=True, slots=True)
class Member:
    """One member as the configuration in the log names it.

    `address` is its advertised raft "HOST:PORT"; `incarnation` is drawn when its data directory is made, so that a
    wiped disk under an old name is another member. It is empty until the member first connects. A learner has no vote.
    `meta` comes from the member's handshake (for volstore: its HTTP address and version).
    """

    name: str
    address: str
    incarnation: bytes = b""
    voter: bool = True
    meta: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class MemberStatus:
    """A member as this member sees it. The next four fields are known on the leader only (None elsewhere).

    `last_contact` is in seconds; `lag` counts the log entries that the member has not confirmed.
    """

    member: Member
    connected: bool
    match_index: int | None = None
    lag: int | None = None
    last_contact: float | None = None
    snapshot_progress: float | None = None
    last_meta: Mapping[str, str] = field(default_factory=dict)
    """Its `meta` from its last connection since this member started. Stays while the member is away; empty if it never
    came."""
    refused: str = ""
    """Why this member refuses the member's connections: its disk went back in time."""
    moves_to: str = ""
    """The address at which the member says that it has started, if the log has another one. It isn't validated."""
    obstacle: str = ""
    """Why this member can't connect to the member, or can't send it the snapshot that it needs."""


@dataclass(frozen=True, slots=True)
class Status:
    """This member's view of itself and of the cluster. `leader` is a member's name, None when none is known."""

    cluster_id: str
    name: str
    role: Role
    term: int
    leader: str | None
    first_index: int
    last_index: int
    durable_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    last_contact: float
    members: tuple[MemberStatus, ...]
    fault: str | None = None
    """Why this member acknowledges nothing at present (disk full, I/O error, slow disk); None if it does."""
    last_sync_seconds: float = 0.0
    last_sync_age: float = 0.0
    """Seconds since the latest sync ended; 0 while one runs, and before the first."""
    has_reserve: bool = True
    """Whether the reserve file exists. It keeps room for the log on a full disk."""
    caught_up: bool = True
    """Whether this member has caught up with the leader since it started, and isn't receiving a snapshot."""
    snapshot_fault: str = ""
    """Why the disk didn't take this member's last snapshot, its own or the leader's."""


class Captured(Protocol):
    """One consistent view of a state machine, cheap to take and safe to encode in another thread."""

    def chunks(self) -> Iterable[bytes]:
        """The state, in pieces of bounded size. Called in an executor: reads only what was frozen at capture."""
        ...


class StateMachine(Protocol):
    """The replicated state machine. Deterministic: the same commands in the same order give the same bytes on every
    member."""

    def apply(self, command: bytes) -> bytes:
        """Apply one committed command and return its outcome, small enough to be remembered for retries.

        A refusal is an outcome, never an exception: an exception ends the member.
        """
        ...

    def capture(self) -> Captured:
        """Freeze the present state in a few milliseconds, however large it is."""
        ...

    def load(self, chunks: Iterable[bytes]) -> Callable[[], None]:
        """Decode the chunks of `Captured.chunks`. The returned function replaces the state at once.

        Runs in an executor, since a large state takes seconds, so it must touch nothing that the loop uses. Raises
        ValueError on anything that isn't a state.
        """
        ...

    def digest(self) -> bytes:
        """16 bytes that differ when states differ. O(1): running members compare it."""
        ...


class Log(Protocol):
    """The log as its application uses it; `cluster.log.ReplicatedLog` is one, and describes the methods. They belong to
    one event loop, and deadlines are in its time."""

    async def start(self) -> None: ...

    async def stop(self) -> None: ...

    async def propose(self, command: bytes, deadline: float) -> Outcome: ...

    async def read_barrier(self, mode: ReadMode, deadline: float) -> Barrier: ...

    async def ask_leader(self, question: bytes, deadline: float) -> bytes: ...

    def status(self) -> Status: ...

    async def transfer_leadership(self, to: str | None, deadline: float) -> str: ...

    async def add_member(self, member: Member, deadline: float) -> None: ...

    async def remove_member(self, name: str, deadline: float) -> str | None: ...

    async def snapshot_now(self) -> int: ...


class LogError(Exception):
    """The log refused or failed; the text says what was wrong and what would be right."""


class Removed(LogError):
    """The cluster has removed this member."""
