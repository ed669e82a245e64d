"""Finds the named claims whose tokens have ended, and the tokens that will soon end.

Only the token that has made a named claim may release it. So a program whose token ends leaves its claim behind.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from volstore.common.text import printable
from volstore.registry.core.acl.rows import TOKEN_TYPES, AclToken, GrantedToken
from volstore.registry.core.claims.holders import claims, taking_away
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, MOST_WORDED, NOTICE, REST, Problem, declare, label

CLAIM_WITHOUT_TOKEN = declare(
    "claim-without-token",
    NOTICE,
    "The token that made a named claim has ended, so its holder can't release it.",
    IN_TEXT,
)
TOKEN_ENDS = declare(
    "token-ends",
    NOTICE,
    "A token ends within a week, and is in the last quarter of its life. Tokens of logins, sessions and joins count "
    "only while they have a named claim.",
    "If a program uses this token, make another with `volstore acl token create`, and restart the program with it "
    "before then, so that the program can still release its claims.",
)
SOON = 7 * 86_400 * 10**9
"""A token's end is announced at most so many nanoseconds ahead."""


def _makers(state: State, volume: Volume) -> frozenset[str] | None:
    """The accessors of the tokens that have made the volume's named claims."""
    if not volume.in_use:
        return None
    held = (*volume.read_claims.values(), *volume.write_claims.values())
    return frozenset(claim.job_id for claim in held if not claim.node_id and claim.job_id) or None


_BY_MAKERS = Sorting(_makers)


def of_claims(state: State) -> Iterator[Problem]:
    volumes = _BY_MAKERS.volumes(state, lambda makers: any(_has_ended(state, maker) for maker in makers))
    yield from of_volumes(state, volumes[:MOST_WORDED])
    if more := len(volumes[MOST_WORDED:]):
        text = f"{more} more volumes have a named claim whose token has ended: free the listed ones to see them"
        yield Problem(CLAIM_WITHOUT_TOKEN, text, subject=REST, number=more)


def of_volumes(state: State, volumes: Iterable[Volume]) -> Iterator[Problem]:
    for volume in volumes:
        left = [claim for claim in claims(volume) if claim.holder and claim.job_id and _has_ended(state, claim.job_id)]
        if left:
            id, more = left[0].allocation_id, f" and {len(left) - 1} more" if len(left) > 1 else ""
            text = (
                f"volume {label((volume.namespace, volume.id))} has the claim {id}{more}, whose token has ended, so "
                f"its holder can't release it: {taking_away(volume, id)}"
            )
            yield Problem(CLAIM_WITHOUT_TOKEN, text, namespace=volume.namespace, volume_id=volume.id)


def of_tokens(state: State, now: int) -> Iterator[Problem]:
    """`now` is a date, in nanoseconds since 1970."""
    ending = [token for token in state.access.tokens if token.expiration_time and _ends_soon(state, token, now)]
    makers = frozenset[str]().union(*_BY_MAKERS.groups(state)) if ending else frozenset()
    ending = [token for token in ending if token.accessor_id in makers or _is_for_programs(token)]
    ending.sort(key=lambda token: (token.expiration_time, token.accessor_id))
    for token in ending[:MOST_WORDED]:
        date = datetime.fromtimestamp(state.access.expiration_date(token) // 10**9, UTC)
        name = f'"{printable(token.name)}" ({token.accessor_id})' if token.name else token.accessor_id
        yield Problem(TOKEN_ENDS, f"the token {name} ends at {date:%Y-%m-%dT%H:%M:%SZ}", subject=token.accessor_id)
    if more := len(ending[MOST_WORDED:]):
        yield Problem(TOKEN_ENDS, f"{more} more tokens end soon", subject=REST, number=more)


def _has_ended(state: State, accessor_id: str) -> bool:
    return state.access.token(accessor_id, state.log_time) is None


def _ends_soon(state: State, token: AclToken, now: int) -> bool:
    return 0 < state.access.expiration_date(token) - now <= min(SOON, (token.expiration_time - token.create_time) // 4)


def _is_for_programs(token: AclToken) -> bool:
    """The other tokens are meant to end: a person logs in again, and a machine joins once."""
    return token.type in TOKEN_TYPES and not (isinstance(token, GrantedToken) and token.family)
