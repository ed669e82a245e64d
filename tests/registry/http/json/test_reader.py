"""The quick way of reading JSON takes nothing that the strict one refuses, and reads everything alike."""

import json
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.saved import SAVED
from volstore.registry.api.volumes.body import REGISTER, read_volumes
from volstore.registry.http.json import reader as json_input
from volstore.registry.http.json.body import Body
from volstore.registry.http.json.reader import InvalidBody, read_json
from volstore.registry.http.json.schema import SchemaError


class Anything:
    def read(self, value: object) -> object:
        return value

    def schema(self) -> dict[str, Any]:
        return {}


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=2), inner, max_size=4),
    max_leaves=12,
)
documents = st.builds(
    lambda value, ascii_, spaced: json.dumps(
        value, ensure_ascii=ascii_, separators=(" , ", " : ") if spaced else (",", ":")
    ).encode(errors="surrogatepass"),
    values,
    st.booleans(),
    st.booleans(),
)
broken = st.builds(
    lambda document, place, piece: document[: place % (len(document) + 1)] + piece + document[place:],
    documents,
    st.integers(0, 60),
    st.sampled_from([b"", b":", b'"', b",", b"{", b"}", b"\\", b"0", b"-", b"\x00", b"\xff", b'"a":1,', b"e9", b" "]),
)


def outcome(body: bytes, quickly: bool) -> tuple[str, object]:
    try:
        read = read_json(body, Anything()) if quickly else json_input._read_strictly(body, Anything())
    except InvalidBody as error:
        return "refused", error.text
    except SchemaError as error:
        return "refused", json_input._invalid_body(error).text
    return "read", repr(read)


@given(documents | broken | st.binary(max_size=20))
@example(b'{"a":"1","a":"2"}')
@example(b'{"a" :"1","a":":"}')
@example(b'{"a":{"b":null,"b":null}}')
@example(b'[{"a":1},{"a":1}]')
@example(b'{"a":9223372036854775808}')
@example(b'{"a":18446744073709551616}')
@example(b'{"a":-9223372036854775809}')
@example(b'{"a":' + b"1" * 400 + b"}")
@example(b'{"a":0.' + b"1" * 400 + b"}")
@example(b"[" * 32 + b"]" * 32)
@example(b"[" * 33 + b"]" * 33)
@example(b'{"a":' * 17 + b"[" * 16 + b"]" * 16 + b"}" * 17)
@example(b'["' + b"[{" * 40 + b'"]')
@example(b'{"a":-0}')
@example(b'{"a":1e999}')
@example(b'{"a":"\\ud800"}')
@example(b"[" * 5000)
@example(b"[" * 900 + b"]" * 900)
@example(b'\xef\xbb\xbf{"a":1}')
@example(b'{"a":1} {"a":1}')
@example(b'{"a":NaN}')
@example(b'{"a":"\t"}')
@example(b'{"a":01}')
@example(b"")
def test_the_quick_way_reads_and_refuses_as_the_strict_one(body: bytes) -> None:
    assert outcome(body, quickly=True) == outcome(body, quickly=False)


@pytest.mark.parametrize(
    "body", [b'{"Volumes":[{"ID":"a","Secrets":{"k":"v"},"Capacity":5,"Topologies":null}]}', b'{"a" : {}, "b" : []}']
)
def test_common_bodies_go_the_quick_way(body: bytes) -> None:
    assert json_input._read_quickly(body) == json.loads(body)


def test_a_colon_in_a_text_costs_only_time() -> None:
    assert outcome(b'{"a":"b:c"}', quickly=True) == ("read", "{'a': 'b:c'}")


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
def test_a_body_is_the_same_however_it_was_saved(save) -> None:
    text = '{"Volumes": [\n{"ID": "a", "Name": "für"},\n{"ID": "b"}]}\n'
    volumes = read_volumes(text.encode())
    assert read_volumes(save(text)) == volumes
    assert json_input.at_once(json_input.read_batch(save(text), REGISTER)) == volumes
    assert Body(dict).of(save(text)) == json.loads(text)


def test_utf_16_does_not_raise_the_bound_of_a_body() -> None:
    body = ('"' + "名" * (json_input.PIECE_BYTES // 2 - 4) + '"').encode("utf-16")
    with pytest.raises(InvalidBody, match="bytes in UTF-8 are too long"):
        read_json(body, Anything())
