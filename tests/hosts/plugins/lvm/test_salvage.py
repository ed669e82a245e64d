"""What is saved of damaged trees. The scenarios of tests/machines have the kernel's trees and the real thin tools."""

import errno
import os
import struct

import pytest

from volstore.hosts.plugins.lvm import programs, salvage, thin_trees
from volstore.hosts.plugins.lvm.thin_trees import BLOCK, INTERNAL, LEAF, NODE_SALT, SUPERBLOCK_SALT, Run, checksum

VOLUMES, ROOT, FIRST, MIDDLE, LAST, UNWRITTEN = range(1, 7)
BEFORE, AFTER = Run(0, 50, 2, 3), Run(20, 70, 1, 2)
OF_WHOLE = """<superblock time="3">
<device dev_id="1" mapped_blocks="2"><range_mapping origin_begin="0" data_begin="40" length="2" time="0"/></device>
</superblock>"""


def sealed(content, salt):
    content = content[4:].ljust(BLOCK - 4, b"\0")
    return checksum(content, salt).to_bytes(4, "little") + content


def node(place, kind, entries, value_size=8):
    keys, values = (
        struct.pack(f"<{len(entries)}Q", *part).ljust(8 * 252, b"\0") for part in (entries, entries.values())
    )
    return sealed(thin_trees.NODE.pack(kind, place, len(entries), 252, value_size) + keys + values, NODE_SALT)


def leaf(place, mappings, time=3, **more):
    return node(place, LEAF, {origin: data << 24 | time for origin, data in mappings.items()}, **more)


class Metadata:
    """thin_dump reads only volume 1. `older` is what its search finds of volume 2."""

    def __init__(self, file):
        self.file, self.older = file, None
        self.blocks = [
            sealed(thin_trees.SUPERBLOCK.pack(3, 9, 100, VOLUMES, 128), SUPERBLOCK_SALT),
            node(VOLUMES, LEAF, {1: 99, 2: ROOT, 3: UNWRITTEN}),
            node(ROOT, INTERNAL, {0: FIRST, 10: MIDDLE, 20: LAST}),
            leaf(FIRST, {0: 50, 1: 51}),
            leaf(MIDDLE, {10: 60}),
            leaf(LAST, {20: 70}, time=2),
            leaf(UNWRITTEN, {}),
        ]

    async def run(self, program, *options, lock):
        if options[:-1] == ("--repair", "--geometry"):
            return "what the search finds"
        if "--repair" in options and self.older:
            return f'<device dev_id="2" mapped_blocks="0">{self.older}</device>'
        if options[:-1] == ("--dev-id=1",):
            return OF_WHOLE
        raise programs.ProgramFailed(program, 1, "checksum error")

    async def gather(self):
        self.file.write_bytes(b"".join(self.blocks))
        return await salvage.gather(str(self.file), 0, ["--geometry"])

    async def saved(self):
        text = await self.gather()
        assert 'time="4" transaction="9" version="2" data_block_size="128" nr_data_blocks="100"' in text
        found = {int(part.split('"')[1]): list(salvage.runs_in(part)) for part in text.split("<device")[1:]}
        assert salvage.block_counts(text) == {key: sum(run.length for run in runs) for key, runs in found.items()}
        assert (found.pop(1), found.pop(3), text.count('snap_time="4"')) == ([Run(0, 40, 2, 0)], [], len(found) + 1)
        return found.get(2)


@pytest.fixture
def metadata(tmp_path, monkeypatch):
    metadata = Metadata(tmp_path / "metadata")
    monkeypatch.setattr(programs, "run", metadata.run)
    return metadata


def test_the_checksum_is_crc32c():
    assert checksum(b"123456789", 0xFFFFFFFF) == 0xE3069283


async def test_a_tree_is_saved_whole_without_the_list_of_its_details(metadata):
    assert await metadata.saved() == [BEFORE, Run(10, 60, 1, 3), AFTER]


@pytest.mark.parametrize(
    "block",
    [
        bytes(BLOCK),
        leaf(MIDDLE, {10: 60})[:-1] + b"\1",
        leaf(LAST, {10: 60}),
        leaf(MIDDLE, {9: 60}),
        leaf(MIDDLE, {20: 60}),
        leaf(MIDDLE, {11: 60, 10: 61}),
        leaf(MIDDLE, {10: 60}, value_size=24),
        node(MIDDLE, INTERNAL, {10: MIDDLE}),
        node(MIDDLE, INTERNAL, {10: 2**60}),
    ],
    ids=["zeros", "a bit", "misplaced", "too low", "too high", "unordered", "of details", "a loop", "beyond the end"],
)
async def test_a_damaged_leaf_costs_only_its_own_blocks(metadata, block):
    metadata.blocks[MIDDLE] = block
    assert await metadata.saved() == [BEFORE, AFTER]


async def test_a_bad_sector_costs_only_its_own_blocks(metadata, monkeypatch):
    def pread(descriptor, size, offset, real=os.pread):
        if offset == MIDDLE * BLOCK:
            raise OSError(errno.EIO, "Input/output error")
        return real(descriptor, size, offset)

    monkeypatch.setattr(os, "pread", pread)
    assert await metadata.saved() == [BEFORE, AFTER]


async def test_an_older_tree_fills_only_the_gap_and_only_with_blocks_that_nobody_has(metadata):
    metadata.blocks[MIDDLE] = bytes(BLOCK)
    metadata.older = """<range_mapping origin_begin="8" data_begin="37" length="5" time="1"/>
        <single_mapping origin_block="13" data_block="51" time="1"/>
        <range_mapping origin_begin="19" data_begin="80" length="3" time="1"/>"""
    assert await metadata.saved() == [BEFORE, Run(10, 39, 1, 1), Run(19, 80, 1, 1), AFTER]


async def test_a_volume_of_which_nothing_is_found_is_left_out(metadata):
    metadata.blocks[ROOT] = bytes(BLOCK)
    assert await metadata.saved() is None


@pytest.mark.parametrize("place", [0, VOLUMES])
async def test_without_the_way_to_the_trees_the_thin_tools_search_with_the_geometry(metadata, place):
    metadata.blocks[place] = bytes(BLOCK)
    assert await metadata.gather() == "what the search finds"
