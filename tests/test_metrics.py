"""A program's own series, in the servers' two forms."""

from __future__ import annotations

from volstore.metrics import Family, as_json, as_text

FAMILIES = [
    Family("disk_free", "gauge", "Free", (((("pool", "a"),), 2),)),
    Family("runs", "counter", "Runs", (((), 3),)),
]


def test_families_become_text_and_json() -> None:
    assert {'volstore_disk_free{pool="a"} 2.0', "volstore_runs_total 3.0"} <= set(
        as_text(FAMILIES).decode().split("\n")
    )
    found = as_json(FAMILIES, 0)
    assert found["Gauges"] == [{"Labels": {"pool": "a"}, "Name": "volstore.disk.free", "Value": 2.0}]
    assert [(one["Name"], one["Count"]) for one in found["Counters"]] == [("volstore.runs", 3)]
