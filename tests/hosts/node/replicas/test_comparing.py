"""A host finds what its disk can't read, and counts only the differences that last."""

import contextlib
import errno
import os

import pytest

from volstore.common.retry import Backoff
from volstore.hosts.node.replicas import comparing, probes
from volstore.hosts.node.replicas.comparing import PIECE, Comparer
from volstore.protocol.copy_checks import BadArea

DONE = "block drbd7800: Online verify done (total 1 sec; paused 0 sec; 4 K/sec)\n"


class Disk:
    """A device of two pieces, which gives these answers in turn."""

    def __init__(self, *answers):
        self.answers, self.ranges, self.reported = list(answers), [], []
        self.comparer = Comparer(self, self, self.verify)

    def size(self, minor):
        return PIECE + 8192

    def devices(self):
        return {}

    def messages(self, minor):
        return contextlib.nullcontext(lambda: self.answers.pop(0))

    async def verify(self, start, end):
        self.ranges.append((start, end))

    async def first_bad_area(self, minor, start, end):
        self.reported.append((start, self.comparer.bad_area))
        return self.answers.pop(0)


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch):
    monkeypatch.setattr(comparing, "CONFIRM_SECONDS", 0)
    monkeypatch.setattr(comparing, "REREADS", Backoff(0, 0))


def differ(*blocks):
    return "".join(f"block drbd7800: Out of sync: start={8 * block}, size=8 (sectors)\n" for block in blocks) + DONE


async def test_only_a_block_that_differs_three_times_counts():
    disk = Disk(differ(1, 3, 5), differ(2, 3, 5), differ(3, 4), DONE)
    assert await disk.comparer.differing_bytes(7800) == 4096
    assert disk.ranges == [(0, PIECE), (4096, 6 * 4096), (3 * 4096, 6 * 4096), (PIECE, PIECE + 8192)]


async def test_the_first_block_of_a_piece_counts_once():
    assert await Disk(*[differ(PIECE // 4096)] * 6).comparer.differing_bytes(7800) == 4096


async def test_a_comparison_that_was_broken_off_proves_nothing():
    with pytest.raises(OSError, match="broke the comparison off"):
        await Disk(DONE, "").comparer.differing_bytes(7800)


async def test_a_bad_area_is_reported_until_it_can_be_read():
    bad = BadArea("data", 4096, 4096)
    disk = Disk(bad, bad, None, None)
    await disk.comparer.read_through(7800)
    assert disk.reported == [(0, None), (4096, bad), (4096, bad), (PIECE + 4096, None)]


def test_a_read_error_is_narrowed_down_to_its_block(monkeypatch):
    def read(disk, buffers, offset):
        if offset <= 2**20 + 9000 < offset + len(buffers[0]):
            raise OSError(errno.ENODATA, "medium error")

    monkeypatch.setattr(os, "preadv", read)
    assert [probes._first_bad_byte(0, 0, end, 2**20) for end in (2**20, 2**22)] == [None, 2**20 + 8192]


def test_the_counters_belong_to_their_device():
    text = """7800: cs:Unconfigured
7801: cs:SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----
    ns:1 nr:2 dw:3 dr:4 al:5 bm:0 lo:0 pe:7 ua:0 ap:0 ep:1 wo:f oos:96
"""
    assert probes.parse_counters(text) == {7801: (3, 96, 7)}


@pytest.mark.parametrize("job", [Comparer.read_through, Comparer.differing_bytes])
async def test_a_device_without_a_disk_is_neither_whole_nor_equal(job):
    disk = Disk()
    disk.size = lambda minor: 0
    with pytest.raises(OSError, match="has no disk"):
        await job(disk.comparer, 7800)


async def test_a_known_bad_area_stays_while_the_pieces_before_it_are_read():
    disk = Disk(None, None)
    disk.comparer.bad_area = bad = BadArea("data", PIECE, 4096)
    await disk.comparer.read_through(7800)
    assert (disk.reported, disk.comparer.bad_area) == ([(0, bad), (PIECE, bad)], None)
