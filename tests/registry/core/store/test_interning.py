"""Shared values save memory and change no byte."""

from msgspec.msgpack import decode, encode

from volstore.registry.core.store.interning import LONGEST, MOST, first_seen, shared
from volstore.registry.core.volumes.rows import DatedVolume, Topology


def test_equal_values_become_one_object_unless_their_order_differs() -> None:
    share = first_seen()
    first = share({"a": "1", "b": "2"})
    assert share({"a": "1", "b": "2"}) is first
    assert list(share({"b": "2", "a": "1"})) == ["b", "a"]


def test_large_values_and_old_ones_are_not_kept() -> None:
    share = first_seen()
    assert share(["x" * LONGEST]) is not share(["x" * LONGEST])
    first = share(["first"])
    for number in range(MOST):
        share([str(number)])
    assert share(["first"]) is not first


def test_a_decoded_row_keeps_its_bytes_and_its_own_secrets() -> None:
    row = DatedVolume(id="v", topologies=(Topology({"rack": "R1"}),), secrets={"k": "s"}, create_time=7)
    one, other = (shared(decode(encode(row), type=DatedVolume)) for _ in range(2))
    assert encode(one) == encode(other) == encode(row)
    assert one.topologies is other.topologies
    assert one.secrets is not other.secrets
