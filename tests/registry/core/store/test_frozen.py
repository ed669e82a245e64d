"""The garbage collector doesn't track stored values, and rows share empty mappings without changing them."""

import gc

from volstore.registry.core.legacy.commands import RegisterVolumesV1
from volstore.registry.core.store.frozen import Frozen
from volstore.registry.core.volumes.rows import Volume


def kinds(base: type[Frozen]) -> set[type[Frozen]]:
    return {base}.union(*(kinds(one) for one in base.__subclasses__()))


def test_no_kept_value_is_walked_by_the_collector() -> None:
    found = kinds(Frozen)
    assert {Volume, RegisterVolumesV1} < found
    assert [one.__name__ for one in found if one.__struct_config__.gc is not False] == []
    assert not gc.is_tracked(Volume(id="a", secrets={"user": "k"}))
