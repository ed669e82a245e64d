"""Finds the few repositories that a page of all backups needs.

Backups are ordered by their volumes' present IDs, and finding a repository's volume is costly. But the beginning of a
backup's key, which is its time or its namespace and volume, can be guessed from the repository alone. The guess is
wrong only if the volume has another ID by now, and such repositories are found from the volumes' side.
"""

from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter

from volstore.registry.api.common import paging
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.rows import Repository
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.http import toolkit as http

_LAST = "\U0010ffff"
_VOLUMES_FOR_A_GUESS = 10
"""If a page spans more than so many volumes for each guess, few volumes have backups, and guessing doesn't pay."""


def _times(row: Repository) -> Iterable[str]:
    return [f"{saved.time:011}" for saved in row.backups]


def _volumes(row: Repository) -> Iterable[str]:
    return {f"{row.namespace} {saved.volume}" for saved in row.backups}


async def near(
    state: State, namespaces: list[str], rows: list[Repository], want: paging.PageRequest, *, by_time: bool
) -> tuple[list[Repository], Callable[[str], bool]] | None:
    """`rows` are the repositories of `namespaces`. Return some of them, and a test for a range of
    keys that begins with the page. Those rows have every backup in that range. The range may still be too short for the
    page. Returns None if the page needs all rows."""
    most, token = 2 * want.size + 2, want.token
    if not want.size or want.filter or len(rows) <= most:
        return None
    guess, nearest = _times if by_time else _volumes, list[tuple[str, Repository]]()
    # A key is its guess and more, so the key of a guess with which the token begins may lie on either side of the
    # token.
    low, high = ("", token or _LAST) if want.reverse else (token, _LAST)
    for start in range(0, len(rows), paging.SORTED):
        await http.next_slice()
        guessed = ((text, row) for row in rows[start : start + paging.SORTED] for text in guess(row))
        nearest += (one for one in guessed if one[0] <= high and (low <= one[0] or token.startswith(one[0])))
        nearest = sorted(nearest, key=itemgetter(0), reverse=want.reverse)[:most]
    # With a space or a control character in an ID, the keys may have another order than their guesses.
    if len(nearest) < most or (edge := nearest[-1][0]).count(" ") > 1 or not edge.isprintable():
        return None
    low, high = (edge + " " + _LAST, high) if want.reverse else (low, edge)
    found = {row.id: row for _, row in nearest}
    if not by_time:
        if (renamed := _of_volumes(state, namespaces, low, high, most * _VOLUMES_FOR_A_GUESS)) is None:
            return None
        found |= {row.id: row for row in renamed}
    return list(found.values()), lambda key: low < key <= high if want.reverse else low <= key < high


def _of_volumes(state: State, namespaces: list[str], low: str, high: str, most: int) -> list[Repository] | None:
    """Return the repositories of the volumes whose keys may lie in the range, or None for more than `most` volumes."""
    found: list[Repository] = []
    for number, volume in enumerate(_volumes_from(state, namespaces, low)):
        if f"{volume.namespace} {volume.id}" > high:
            break
        if number == most:
            return None
        found += catalogue.repositories_of(state, volume)
    return found


def _volumes_from(state: State, namespaces: list[str], key: str) -> Iterator[Volume]:
    first, _, rest = key.partition(" ")
    for namespace in sorted(name for name in namespaces if name >= first):
        id = rest.partition(" ")[0] if namespace == first else ""
        if (volume := state.volume(namespace, id)) is not None:
            yield volume
        yield from state.volumes(VolumeQuery(namespace), (namespace, id))
