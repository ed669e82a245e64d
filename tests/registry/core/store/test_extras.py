"""A field that is added to extras changes no bytes of the values that don't use it."""

from typing import Annotated

import msgspec
import pytest
from msgspec.msgpack import decode, encode

import volstore.registry.core.codec  # noqa: F401
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.store.extras import DEFAULTS, Extras, Since, extended, level_needed, levels_of
from volstore.registry.core.store.frozen import Frozen
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.tables import grown


class Before(Extras, frozen=True):
    note: Annotated[str, Since(16)] = ""
    count: Annotated[int, Since(16)] = 0


class After(Before, frozen=True):
    is_on: Annotated[bool, Since(17)] = False
    names: Annotated[tuple[str, ...], Since(17)] = ()
    key: Annotated[bytes, Since(17)] = b""
    texts: Annotated[dict[str, str] | None, Since(18)] = None


class First(Frozen, frozen=True):
    id: str


class Second(First, frozen=True):
    size: int = 0


class Last(Second, frozen=True):
    extras: After = After()


def ours(base):
    found = {kind for one in base.__subclasses__() for kind in (one, *ours(one))}
    return {kind for kind in found if kind.__module__.startswith("volstore.")}


@pytest.mark.parametrize(
    ("extras", "stored", "level"),
    [
        (After(), b"\x80", 0),
        (After(count=300, note="a"), b"\x82\xa4note\xa1a\xa5count\xcd\x01\x2c", 16),
        (After(key=b"k", names=("a",), is_on=True), b"\x83\xa5is_on\xc3\xa5names\x91\xa1a\xa3key\xc4\x01k", 17),
        (After(texts={}), b"\x81\xa5texts\x80", 18),
    ],
)
def test_the_bytes_and_the_level_follow_from_the_fields_that_are_set(extras, stored, level):
    assert (encode(extras), level_needed(extras)) == (stored, level)
    assert encode(decode(stored, type=After)) == stored


def test_a_later_level_reads_and_writes_the_same_bytes_and_an_earlier_level_refuses_a_new_field():
    stored = encode(Before(note="a"))
    assert encode(decode(stored, type=After)) == stored
    with pytest.raises(msgspec.ValidationError, match="unknown field `is_on`"):
        decode(encode(After(is_on=True)), type=Before)


def test_a_default_is_left_out_however_it_was_made():
    names = After.__struct_fields__
    assert set(map(repr, After.__struct_defaults__)) == set(map(repr, DEFAULTS))
    read = decode(encode(dict(zip(names, After.__struct_defaults__, strict=True))), type=After)
    computed = After(" ".strip(), 2**70 - 2**70, not names, tuple(iter([])), b" ".strip())
    assert encode(read) == encode(computed) == b"\x80"


def test_a_row_has_its_last_form_only_while_a_field_is_set():
    noted = extended(First("a"), Last, After(note="n"))
    assert encode(noted) == b"\x93\xa1a\x00\x81\xa4note\xa1n"
    assert grown(First, Second, Last)(encode(noted)) == noted
    assert encode(extended(noted, Last, After())) == b"\x92\xa1a\x00"
    assert encode(extended(First("a"), Last, After())) == b"\x91\xa1a"


@pytest.mark.parametrize(
    "field",
    [
        ("x", str, ""),
        ("x", Annotated[str, Since(16)]),
        ("x", Annotated[int, Since(16)], 1000),
        ("x", Annotated[float, Since(16)], 0.0),
        ("x", Annotated[dict, Since(16)], {}),
        ("x", Annotated[dict, Since(16)], frozendict()),
    ],
)
def test_a_field_needs_a_level_and_a_default_that_is_always_left_out(field):
    with pytest.raises(TypeError, match=r"Wrong\.x needs Since"):
        levels_of(msgspec.defstruct("Wrong", [field], bases=(Extras,), frozen=True))


def test_all_extras_of_the_product_have_their_fields_in_the_order_of_their_levels():
    assert ours(Extras)
    for kind in ours(Extras):
        levels = levels_of(kind)
        assert list(levels) == sorted(levels), kind
        assert all(16 <= level <= LEVEL for level in levels), kind


def test_extras_are_the_last_field_of_the_last_form_and_every_new_command_has_them():
    with_extras = {kind for kind in ours(Frozen) if "extras" in kind.__struct_fields__}
    assert {kind.__struct_fields__[-1] for kind in with_extras} == {"extras"}
    new = {kind for kind, declared in DECLARATIONS.items() if isinstance(declared.level, int) and declared.level >= 16}
    assert new & ours(Frozen) <= with_extras
