"""Groups that are wrongly declared as local or as shared."""

import pytest

from tests.hosts.plugins.lvm.model import EXTENT, Volume
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import declaration, group


@pytest.mark.parametrize(
    ("shared", "facts", "said"),
    [
        (False, {"tags": ["volstore.shared"]}, "add --shared"),
        (False, {"tags": ["volstore.host=abc"]}, "vgchange --deltag volstore.host=abc vg"),
        (False, {"lock_type": "sanlock"}, "lvmlockd"),
        (False, {"data": ["little"] * 8}, "less than 64 MiB"),
        (False, {"volumes": {group.POOL: Volume(EXTENT, type="thin-pool")}}, "with the tag volstore"),
        (False, {"volumes": {group.POOL: Volume(EXTENT, ["volstore"], "thin-pool", zeroes=False)}}, "old data"),
        (True, {"tags": ["volstore.host=abc"]}, "leave out --shared"),
        (True, {"tags": ["volstore.host=abc", "volstore.shared"]}, "leave out --shared"),
        (True, {"system_id": "h1"}, "belongs to the host h1"),
        (True, {"lock_type": "dlm"}, "lvmlockd"),
        (True, {"disk": "/dev/loop0"}, "no other host can see"),
        (True, {"volumes": {"pool": Volume(EXTENT, type="thin-pool")}}, "pool of the type thin-pool"),
        (True, {"volumes": {"root": Volume(EXTENT, is_open=True)}}, "root, which this host uses"),
    ],
)
async def test_a_wrong_declaration_is_refused(model, shared, facts, said):
    declaration.check(await group.read("vg"), shared=shared)
    vars(model).update(facts)
    with pytest.raises(Refusal, match=said):
        declaration.check(await group.read("vg"), shared=shared)
