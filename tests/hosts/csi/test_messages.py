"""The wire format: recorded messages of real drivers survive a round trip, and garbage is refused."""

import json
import traceback
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from volstore.hosts.csi import messages
from volstore.hosts.csi.messages import BOOL, INT, MAP, STRING, Enum, Many, Message, WireError

INNER = Message(text=(1, STRING))
KIND = Enum("UNKNOWN", "FIRST", "SECOND")
EVERYTHING = Message(
    text=(1, STRING),
    number=(2, INT),
    flag=(3, BOOL),
    pairs=(4, MAP),
    kind=(5, KIND),
    inner=(6, INNER),
    texts=(7, Many(STRING)),
    numbers=(8, Many(INT)),
    inners=(16, Many(INNER)),
)
TEXT = st.text(st.characters(codec="utf-8"))
INTEGER = st.integers(-(2**63), 2**63 - 1)
VALUES = st.fixed_dictionaries(
    {},
    optional={
        "text": TEXT.filter(bool),
        "number": INTEGER.filter(bool),
        "flag": st.just(True),
        "pairs": st.dictionaries(TEXT, TEXT, min_size=1),
        "kind": st.sampled_from(["FIRST", "SECOND"]) | st.integers(3, 2**31 - 1),
        "inner": st.just({}) | st.fixed_dictionaries({"text": TEXT.filter(bool)}),
        "texts": st.lists(TEXT, min_size=1),
        "numbers": st.lists(INTEGER, min_size=1),
        "inners": st.lists(st.just({}), min_size=1),
    },
)
GOLDEN = Path(__file__).parent / "wire.jsonl"
"""Made by Google's protobuf (see the file's first line)."""


@given(VALUES)
def test_a_value_that_is_encoded_is_decoded(value: dict[str, Any]) -> None:
    assert EVERYTHING.decode(EVERYTHING.encode(value)) == value


@given(st.binary(max_size=200))
def test_any_bytes_are_a_message_or_an_error(data: bytes) -> None:
    for message in (EVERYTHING, messages.CALLS["CreateVolume"].response, messages.CALLS["ListVolumes"].response):
        try:
            value = message.decode(data)
        except WireError:
            continue
        assert isinstance(value, dict)


@given(VALUES, st.data())
def test_a_cut_message_is_never_taken_for_more_than_its_beginning(value: dict[str, Any], data: st.DataObject) -> None:
    whole = EVERYTHING.encode(value)
    cut = whole[: data.draw(st.integers(0, len(whole)))]
    try:
        part = EVERYTHING.decode(cut)
    except WireError:
        return
    assert part.keys() <= value.keys()


def test_unknown_fields_of_every_kind_are_skipped() -> None:
    newer = bytes.fromhex("a80601b1060102030405060708ba060161bd0601020304")
    assert EVERYTHING.decode(EVERYTHING.encode({"text": "x"}) + newer) == {"text": "x"}


def test_packed_and_single_numbers_are_the_same() -> None:
    assert EVERYTHING.decode(bytes.fromhex("4203010203")) == EVERYTHING.decode(bytes.fromhex("400140024003"))


@pytest.mark.parametrize("data", ["0a", "0a05616263", "08ffffffffffffffffffff01", "0a01ff", "0b", "00"])
def test_input_that_is_no_message_is_refused(data: str) -> None:
    with pytest.raises(WireError, match="cut off, or no protobuf message"):
        EVERYTHING.decode(bytes.fromhex(data))


@pytest.mark.parametrize(
    "value", [{"nosuch": 1}, {"number": 2**63}, {"number": "1"}, {"text": 1}, {"kind": "THIRD"}, {"inner": "x"}]
)
def test_a_value_that_does_not_fit_is_refused(value: dict[str, Any]) -> None:
    with pytest.raises(WireError):
        EVERYTHING.encode(value)


@pytest.mark.parametrize(
    "value",
    [
        {"secrets": {"key": "hunter2\udc80"}},
        {"secrets": {"key": ["hunter2"]}},
        {"secrets": "hunter2"},
        {"volume_capability": {"mount": {"mount_flags": [b"hunter2\xff"]}}},
        {"volume_capability": {"access_mode": {"mode": "hunter2"}}},
    ],
)
def test_a_refusal_names_the_field_and_quotes_no_value(value):
    with pytest.raises(WireError, match=next(iter(value))) as raised:
        messages.CALLS["NodeStageVolume"].request.encode(value)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value)) + repr(raised.value)


def test_the_tables_read_and_write_the_recorded_bytes() -> None:
    lines = GOLDEN.read_text().splitlines()[1:]
    assert len(lines) >= 40
    for line in lines:
        golden = json.loads(line)
        call = messages.CALLS[golden["call"]]
        message = call.request if golden["part"] == "request" else call.response
        data = bytes.fromhex(golden["hex"])
        assert message.decode(data) == golden["value"]
        assert message.decode(message.encode(golden["value"])) == golden["value"]
        assert len(message.encode(golden["value"])) == len(data)
