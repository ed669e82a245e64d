"""The case of a topology's keys decides claims, so every version of Python must ignore it in the same way."""

from zlib import crc32

from volstore.registry.core.attachments.claiming import reaches
from volstore.registry.core.volumes.rows import Topology


def matches(of_node, of_volume):
    return reaches(Topology({of_node: "1"}), (Topology({of_volume: "1"}),))


def test_keys_ignore_case_as_on_python_3_11():
    capitals = [letter for letter in map(chr, range(0x110000)) if letter != letter.lower()]
    matching = "".join(letter for letter in capitals if matches(letter.lower(), letter))
    # These figures come from Python 3.11.
    assert (len(matching), crc32(matching.encode())) == (1433, 4227857950)
    assert matches("zone-\ua7cb-a", "ZONE-\ua7cb-A")
