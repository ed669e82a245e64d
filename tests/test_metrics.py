"""A program's own series, in the servers' two forms."""

from volstore.metrics import as_json, as_text, counter, gauge

FAMILIES = [gauge("disk_free", "Free", 2, pool="a"), counter("runs", "Runs", 3)]


def test_families_become_text_and_json() -> None:
    assert {'volstore_disk_free{pool="a"} 2.0', "volstore_runs_total 3.0"} <= set(
        as_text(FAMILIES).decode().split("\n")
    )
    found = as_json(FAMILIES, 0)
    assert found["Gauges"] == [{"Labels": {"pool": "a"}, "Name": "volstore.disk.free", "Value": 2.0}]
    assert [(one["Name"], one["Count"]) for one in found["Counters"]] == [("volstore.runs", 3)]
