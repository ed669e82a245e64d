"""A search for NAME=VALUE matches exactly that label."""

import pytest

from volstore.registry.api.search.terms import Terms
from volstore.registry.core.volumes.rows import Volume, dated, with_labels

LABELS = {
    "ann": {"owner": "ann", "tier": "gold"},
    "anna": {"owner": "anna"},
    "capital": {"owner": "Ann"},
    "co": {"co-owner": "ann"},
    "lee": {"owner": "ann lee"},
    "nested": {"note": "owner=ann"},
}
VOLUMES = [
    *(with_labels(dated(Volume(id)), labels) for id, labels in LABELS.items()),
    Volume("odd", external_id="nas:/Share=1/data"),
]


@pytest.mark.parametrize(
    ("search", "ids"),
    [
        ("owner=ann", ["ann"]),
        (" owner = ann ", ["ann"]),
        ("owner=Ann", ["capital"]),
        ("owner=an", []),
        ("owner=ann tier=gold", ["ann"]),
        ("GOL owner=ann", ["ann"]),
        ("owner=ann lee", ["lee"]),
        ('owner="ann lee"', ["lee"]),
        ("note=owner=ann", ["nested"]),
        ("anna", ["anna"]),
        ("co-owner=", ["co"]),
        ("share=1", ["odd"]),
    ],
)
def test_a_search_finds(search, ids):
    assert [volume.id for volume in VOLUMES if Terms.of(search).are_in(volume)] == ids
