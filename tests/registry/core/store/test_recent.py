"""Long lists are checked for changes without a walk, and no change is missed."""

import random

import pytest

from volstore.registry.core.claims.rows import Allocation
from volstore.registry.core.nodes.rows import Plugin
from volstore.registry.core.state import State
from volstore.registry.core.store import recent
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Volume


def answers(state: State, index: int) -> list[bool]:
    parts = [(namespace, prefix) for namespace in (None, "m", "n") for prefix in ("", "a", "b")]
    return [
        *(state.volumes_changed_since(VolumeQuery(*part, plugin), index) for part in parts for plugin in ("", "p")),
        *(state.allocation_rows.list_changed_since(prefix, namespace, index) for namespace, prefix in parts),
    ]


@pytest.mark.parametrize("seed", range(10))
def test_the_latest_changes_tell_what_a_walk_tells(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent, "KEPT", 4)
    state, pick = State(), random.Random(seed).choice
    for _ in range(30):
        state.index += 1
        id, namespace, plugin = pick("ab") + pick("123"), pick("mn"), pick("pq")
        state.put_allocation(Allocation(id=id, namespace=namespace, modify_index=state.index))
        if pick((True, False, False)):
            state.put_plugin(Plugin(id=plugin, touch_index=state.index))
        else:
            state.put_volume(Volume(id=id, namespace=namespace, plugin_id=plugin, touch_index=state.index))
    walked = {index: answers(state, index) for index in range(20, state.index + 1)}
    monkeypatch.setattr(recent, "SHORT", 0)
    restored = State.restored(state.capture().chunks())
    for index, exact in walked.items():
        if state.index - index < 4:
            assert answers(state, index) == exact
        for one in (state, restored):
            assert all(told or not moved for told, moved in zip(answers(one, index), exact, strict=True))
