"""YAML that we write means the same to a parser of YAML."""

from typing import Any

import yaml
from hypothesis import given
from hypothesis import strategies as st

from volstore.terminal.output import to_yaml

MEANINGFUL = [
    "yes",
    "NO",
    "null",
    "1e3",
    "0x1f",
    "1_0",
    "-",
    "- a",
    "a: b",
    "a #b",
    "12:30:45",
    "2026-12-18",
    " a ",
    "=",
]
TEXT = st.text(max_size=12) | st.sampled_from(MEANINGFUL)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=12,
)


@given(VALUES)
def test_a_parser_reads_what_was_written(value: Any) -> None:
    assert yaml.safe_load(to_yaml(value)) == value


def test_it_looks_as_people_write_it() -> None:
    volume = {"ID": "db1", "Name": "my db", "Capacity": 10, "Topologies": [{"Segments": {"rack": "R1"}}], "Claims": {}}
    assert to_yaml([volume]).splitlines() == [
        "- Capacity: 10",
        "  Claims: {}",
        "  ID: db1",
        "  Name: my db",
        "  Topologies:",
        "    - Segments:",
        "        rack: R1",
    ]
