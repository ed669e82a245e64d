"""What a command of the log is, and what must be declared about it.

A command is a struct with a tag. It contains everything that its applier needs: the proposer adds time and random
values. It stands in its resource's module with its applier and its `Declaration`, which is all that the state machine,
the decoder and the server know about it. A released command never changes its tag, fields or effect (levels.py).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import KW_ONLY, dataclass
from typing import Any, Generic, TypeVar

from volstore.core.acl.callers import Rights
from volstore.core.rules import Refusal
from volstore.core.state import State
from volstore.core.store.errors import NotKnownToAll
from volstore.core.store.frozen import Frozen
from volstore.core.store.levels import Known, lacking


class Command(Frozen, frozen=True):
    """The base of all commands."""


C = TypeVar("C", bound=Command)


@dataclass(slots=True)
class Declaration(Generic[C]):
    """All facts about one kind of command. Making one enters it in DECLARATIONS. No fact has a default, so that
    each is a decision."""

    kind: type[C]
    _: KW_ONLY
    apply: Callable[[State, C], Refusal | None]
    """Changes the state, or refuses. It checks everything before it changes anything."""
    level: int | Callable[[C], int]
    """The feature level that every member needs for it. A function, if its content may need a higher one."""
    may: Callable[[State, Rights, C], bool]
    """Whether a caller without a management token may do it. Asked when the request arrives, and again when the command
    is applied, so the answer is part of its effect."""
    cause: int
    """Why volumes change by it, for their histories (history/changes.py)."""
    cost: Callable[[State, C, int], int] | None
    """The bytes of stored rows that it rewrites (quota.py). Counting may stop beyond the given number. None: it costs
    no more than its own bytes."""
    quota: Callable[[State, C, int], Refusal | None] | None
    """Its refusal if a namespace has the given bytes already (quota.py). None: it adds to no namespace."""
    names: Callable[[C], Iterable[str]]
    """The objects that it changes, for the audit log."""
    fresh_time: Callable[[C, int], bool] | None
    """Whether log time must move first, if it lags by the given nanoseconds: a period that the command begins would
    otherwise count from the past (logtime.py). None: never."""
    fall_back: Callable[[C], Command | None] | None
    """The command to propose instead while a member is at the level before. It must do what that release did, and drop
    no safeguard that the caller asked for. None, also as the result: the request is refused."""

    def __post_init__(self) -> None:
        if DECLARATIONS.setdefault(self.kind, self) is not self:
            raise TypeError(f"{self.kind.__name__} is declared twice")


DECLARATIONS: dict[type[Command], Declaration[Any]] = {}
"""By kind. It is complete once codec.py is imported."""


def management_only(state: State, rights: Rights, command: Command) -> bool:
    """The `may` of a command for management tokens and the cluster itself."""
    return False


def in_namespace(namespace: str, id: str) -> str:
    """An object's name for `names`."""
    return f"{namespace}/{id}" if namespace and id else id


def level_of(command: Command) -> int:
    level = DECLARATIONS[type(command)].level
    return level if isinstance(level, int) else level(command)


def may(state: State, rights: Rights, command: Command) -> bool:
    return rights.acl.management or DECLARATIONS[type(command)].may(state, rights, command)


def cost_of(state: State, command: Command, most: int) -> int:
    cost = DECLARATIONS[type(command)].cost
    return 0 if cost is None else cost(state, command, most)


def quota_refusal(most_bytes: int, state: State, command: Command) -> Refusal | None:
    quota = DECLARATIONS[type(command)].quota
    return None if quota is None else quota(state, command, most_bytes)


def named_in(command: Command) -> Iterator[str]:
    return filter(None, DECLARATIONS[type(command)].names(command))


def fall_back_of(command: Command) -> Command | None:
    fall_back = DECLARATIONS[type(command)].fall_back
    return None if fall_back is None else fall_back(command)


def known_form(command: Command, state: State, members: Collection[Known]) -> Command:
    """`command`, or its fall-back if a member lacks its level. Once the log holds a command of a level, every member
    knows that level. Raises NotKnownToAll."""
    while (level := level_of(command)) > state.level and (why := lacking(level, members)):
        older = fall_back_of(command)
        if older is None:
            raise NotKnownToAll(why)
        command = older
    return command
