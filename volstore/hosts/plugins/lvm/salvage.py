"""Gathers all that can be read of a thin pool's damaged metadata, as the XML that thin_restore takes. It only reads.

LVM's own repair saves less. It fails without a superblock, and for one damaged block, the thin_repair of Debian 13
fails or takes every volume back to an older tree. So the newest tree counts wherever it can be read, and older trees
only fill its gaps.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from volstore.hosts.plugins.lvm import programs
from volstore.hosts.plugins.lvm.thin_trees import Run, Superblock, Trees

_DEVICE = re.compile(r'<device dev_id="(\d+)" mapped_blocks="(\d+)"')
_MAPPING = re.compile(r'_mapping origin_\w+="(\d+)" data_\w+="(\d+)"(?: length="(\d+)")? time="(\d+)"')


def block_counts(dump: str) -> dict[int, int]:
    """Return how many blocks each volume of a dump is said to have, by the volume's thin ID."""
    return {int(thin_id): int(count) for thin_id, count in _DEVICE.findall(dump)}


def runs_in(dump: str) -> Iterator[Run]:
    for found in _MAPPING.finditer(dump):
        yield Run(*map(int, found.groups("1")))


async def dump(device: str, lock: int, *options: str) -> str | None:
    """Return the output of thin_dump, or None if it can't read all that these options ask for."""
    try:
        return await programs.run("thin_dump", *options, device, lock=lock)
    except programs.ProgramFailed:
        return None


async def whole_volume(device: str, lock: int, thin_id: int) -> list[Run] | None:
    """Return a volume's mappings if all can be read, and they are as many as the metadata says."""
    text = await dump(device, lock, f"--dev-id={thin_id}") or ""
    runs = list(runs_in(text))
    return runs if block_counts(text).get(thin_id) == sum(run.length for run in runs) else None


async def gather(device: str, lock: int, geometry: Sequence[str]) -> str:
    """`geometry` has the options that stand in for a lost superblock. Raises Refusal and OSError."""
    searching = ("--repair", *geometry)
    with Path(device).open("rb", buffering=0) as file:  # noqa: ASYNC230  # The command has nothing else to do.
        trees = Trees(file.fileno())
        if (superblock := trees.superblock()) is None or (roots := trees.volumes(superblock)) is None:
            return await programs.run("thin_dump", *searching, device, lock=lock)
        whole = [thin_id for thin_id in roots if await whole_volume(device, lock, thin_id) is not None]
        others = {thin_id: trees.mappings(root) for thin_id, root in roots.items() if thin_id not in whole}
    # In one dump, snapshots go on sharing their trees, and so need no more room than they had.
    choosing = [f"--dev-id={thin_id}" for thin_id in whole]
    of_whole = await programs.run("thin_dump", *choosing, device, lock=lock) if whole else ""
    parts = [of_whole.partition("\n")[2].rpartition("</superblock>")[0]]
    is_taken = bytearray(superblock.data_blocks)
    for runs in (runs_in(of_whole), *(runs for runs, _ in others.values())):
        for run in runs:
            is_taken[run.data : run.data + run.length] = b"\1" * run.length
    for thin_id, (runs, lost) in others.items():
        if lost:
            older = await dump(device, lock, *searching, f"--dev-id={thin_id}") or ""
            of_volume = older.partition(f'<device dev_id="{thin_id}"')[2].partition("</device>")[0]
            runs += _filling(runs_in(of_volume), lost, is_taken)
        if runs or not lost:
            parts += _lines_of_volume(thin_id, sorted(runs), superblock)
    return "\n".join((_first_line(superblock), *parts, "</superblock>\n"))


def _filling(older: Iterable[Run], lost: Sequence[range], is_taken: bytearray) -> Iterator[Run]:
    """A data block that the newest tree uses may have gone to another volume since, so an older tree can't have it."""
    for run in older:
        for gap in lost:
            for origin in range(max(run.origin, gap.start), min(run.origin + run.length, gap.stop)):
                if (data := run.data + origin - run.origin) < len(is_taken) and not is_taken[data]:
                    yield Run(origin, data, 1, run.time)


def _first_line(superblock: Superblock) -> str:
    return (
        f'<superblock uuid="" time="{superblock.time + 1}" transaction="{superblock.transaction}" version="2" '
        f'data_block_size="{superblock.data_block_size}" nr_data_blocks="{superblock.data_blocks}">'
    )


def _lines_of_volume(thin_id: int, runs: Sequence[Run], superblock: Superblock) -> Iterator[str]:
    """The time of the volume's last snapshot may be lost. With a new time, the kernel takes each block for shared, and
    so never overwrites a block of a snapshot."""
    times = f'transaction="0" creation_time="0" snap_time="{superblock.time + 1}"'
    yield f'<device dev_id="{thin_id}" mapped_blocks="{sum(run.length for run in runs)}" {times}>'
    for origin, data, length, time in runs:
        yield f'<range_mapping origin_begin="{origin}" data_begin="{data}" length="{length}" time="{time}"/>'
    yield "</device>"
