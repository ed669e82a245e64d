"""Finds the mounted volumes that are full or nearly full, from the figures that their nodes have measured."""

from collections.abc import Callable, Iterable, Iterator

from volstore.common.text import bytes_text
from volstore.registry.core.attachments.rows import Attachment
from volstore.registry.core.replicas.room import FULL
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.problem import NOTICE, PROBLEM, Problem, declare, label, per_namespace
from volstore.registry.health.storage.board import Board, Measured, Usage

_CURE = "Delete files in the volume, or grow it with `volstore volume expand --size SIZE {volume}`."
VOLUME_FULL = declare("volume-full", PROBLEM, "A volume with a writer has used 95% of its bytes or inodes.", _CURE)
VOLUME_NEARLY_FULL = declare("volume-nearly-full", NOTICE, "A volume is 90% full.", _CURE)


def of_all(state: State, board: Board, now: float, may_read: Callable[[str], bool]) -> Iterator[Problem]:
    """`now` is a time of the board's clock. A full volume is named only if `may_read` is true of its namespace."""
    for problem in _problems(state, _latest(board, state.attachments.rows, now)):
        if problem.is_notice or may_read(problem.namespace):
            yield problem
        else:
            yield Problem(VOLUME_FULL, "a volume that your token may not read is full")


def of_one(state: State, board: Board, now: float, volume: Volume) -> Iterator[Problem]:
    key = volume.namespace, volume.id
    latest = _latest(board, state.attachments.of_volume(volume.plugin_id, volume.external_id), now)
    return _problems(state, {key: latest[key]} if key in latest else {})


def _latest(board: Board, rows: Iterable[Attachment], now: float) -> dict[Key, Measured[Usage]]:
    found: dict[Key, Measured[Usage]] = {}
    for row in rows:
        if (newest := board.newest(row.key, now)) is not None:
            _, measured = newest
            for key in row.volumes:
                if key not in found or found[key].at < measured.at:
                    found[key] = measured
    return found


def _problems(state: State, latest: dict[Key, Measured[Usage]]) -> Iterator[Problem]:
    nearly = []
    for key, measured in latest.items():
        usage = measured.usage
        if not usage.nearly_full or (volume := state.volume(*key)) is None:
            continue
        # What a file system reserves for root can keep the share below FULL, although nobody else can write.
        is_full = usage.fullness >= FULL or (usage.used_bytes and not usage.available_bytes)
        # A volume that is only read, such as an image, may well be full.
        if is_full and volume.write_claims:
            inodes = f" and {usage.available_inodes:,} inodes" if usage.total_inodes else ""
            free = f"{bytes_text(usage.available_bytes)}{inodes} free"
            text = f"volume {label(key)} is {int(usage.fullness * 100)}% full, with {free}"
            yield Problem(VOLUME_FULL, text, "", "", *key)
        else:
            nearly.append(key)
    yield from per_namespace(VOLUME_NEARLY_FULL, nearly, "{} is at least 90% full", "{} are at least 90% full")
