"""Which volumes are one disk, found without looking at the others."""

from hypothesis import given
from hypothesis import strategies as st

from volstore.registry.core.claims.rows import Claim
from volstore.registry.core.volumes.queries import VolumeIndex
from volstore.registry.core.volumes.rows import Key, Volume

IDS, DISKS, PLUGINS = ("a", "b", "c", "d"), ("", "x", "y"), ("p", "q")
CLAIM = {"alloc": Claim(allocation_id="alloc", node_id="node", mode=0)}


@given(
    st.lists(
        st.tuples(
            st.sampled_from(IDS), st.none() | st.tuples(st.sampled_from(DISKS), st.sampled_from(PLUGINS), st.booleans())
        ),
        max_size=30,
    )
)
def test_whatever_happens_to_volumes_those_of_one_disk_find_each_other(
    changes: list[tuple[str, tuple[str, str, bool] | None]],
) -> None:
    index, rows = VolumeIndex(), dict[Key, Volume]()
    disks = index.disks
    for id, becomes in changes:
        key, old = ("default", id), rows.pop(("default", id), None)
        new = None
        if becomes is not None:
            disk, plugin, used = becomes
            claims = CLAIM if used else {}
            new = rows[key] = Volume(id=id, namespace="default", external_id=disk, plugin_id=plugin, read_claims=claims)
        index.replace(key, old, new)
        for row in rows.values():
            same = [
                other
                for other in sorted(rows)
                if row.external_id
                and rows[other] is not row
                and (rows[other].plugin_id, rows[other].external_id) == (row.plugin_id, row.external_id)
            ]
            assert disks.sharing(row, 9) == same
            assert disks.sharing(row, 1) == same[:1]
            assert disks.sharing_in_use(row) == [other for other in same if rows[other].in_use]
