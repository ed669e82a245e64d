"""Checks a command before it is proposed: every member must know its kind, and must be able to decode it. Also says
which members are too old to be let in."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from volstore.registry.core.codec import Stamped, UnknownCommand, decode, encode
from volstore.registry.core.commands import Command, level_of
from volstore.registry.core.rules import short
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import FLOOR, META
from volstore.registry.http.errors import ApiError, NotKnownToAll


def encode_checked(stamped: Stamped) -> bytes:
    """Encode a command that is about to be proposed, and read it back. Raises ApiError 400 if either fails.

    The encoder doesn't check the types of fields, and an entry that the decoder refuses would stop every member.
    """
    try:
        data = encode(stamped)
        decode(data)
    except OverflowError:
        raise ApiError(400, "validation: a number is too large to be stored: it must fit into 64 bits") from None
    except (UnknownCommand, ValueError, RecursionError) as error:
        raise ApiError(400, f"validation: the request has a value that can't be stored ({short(str(error))})") from None
    return data


def check_known(command: Command, state: State, members: Collection[KnownMember]) -> None:
    """Raise NotKnownToAll if a member lacks the command's level.

    Once the log holds any command of a level, every member is known to have that level.
    """
    if (level := level_of(command)) > state.level and (why := lacking(level, members)):
        raise NotKnownToAll(why)


@dataclass(frozen=True, slots=True)
class KnownMember:
    """A member's name, and the `meta` of its last handshake with this server, which has its version and level.

    `meta` is empty if the member hasn't connected.
    """

    name: str
    meta: Mapping[str, str]

    @property
    def level(self) -> int:
        """The member's level, or 0 if it hasn't connected. A build that states no level is of level 1."""
        if not self.meta:
            return 0
        said = self.meta.get(META, "1")
        return int(said) if said.isascii() and said.isdecimal() else 0


def too_old(name: str, meta: Mapping[str, str]) -> str | None:
    """The reason to refuse a member with this handshake; None if its build can run beside this one."""
    level = KnownMember(name, meta).level
    if level >= FLOOR:
        return None
    return (
        f"{name!r} runs volstore {meta.get('version', '')} (feature level {level}), and this cluster needs level "
        f"{FLOOR} or higher: stop {name!r}, upgrade it, and start it on the same data directory"
    )


def lacking(level: int, members: Iterable[KnownMember]) -> str | None:
    """The reason why commands of `level` can't be used yet: the members that don't know it. None if all know it."""
    if level <= FLOOR:
        return None
    for member in sorted(members, key=lambda member: member.name):
        if member.level == 0:
            return (
                f"this needs feature level {level} on every member, and this node hasn't seen {member.name!r} since "
                "it started: bring it back, or remove it from the cluster, then repeat"
            )
        if member.level < level:
            version = member.meta.get("version", "")
            return (
                f"this needs feature level {level} on every member, and {member.name!r} (volstore {version}) is at "
                f"{member.level}: upgrade it, then repeat"
            )
    return None
