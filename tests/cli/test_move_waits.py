"""What a service's move says that it waits for."""

from types import SimpleNamespace

import pytest

from volstore.cli.attachments.standbys import _why_waiting


@pytest.mark.parametrize(
    ("kind", "is_cause"),
    [("service-down", True), ("data-misplaced", False), ("volume-empty", False), ("data-stranded", False)],
)
def test_a_move_does_not_blame_the_place_of_the_data(kind, is_cause):
    client = SimpleNamespace(get=lambda path: [{"Kind": kind, "NodeID": "a", "Text": "the problem"}])
    why = _why_waiting(client, "db", [], {"State": "waiting", "HolderID": "a"})
    assert why == ("the problem" if is_cause else "node a hasn't stopped the service and unmounted the volume yet")
