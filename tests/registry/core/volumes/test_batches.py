"""A batch of new volumes is stored at once. It must leave the same state as one volume after the other."""

from collections.abc import Sequence
from unittest.mock import patch

import pytest

from tests.registry.core.machine import fingerprint, machine_with_plugin, volume
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.history.changes import _TOLD, REQUEST
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.state import State
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import DatedVolume, Volume

BATCH = tuple(
    volume(f"v{7 * n % 24}", namespace=("default", "b")[n % 2], plugin_id="ppq"[n % 3], external_id="x" * (n % 5))
    for n in range(24)
)


def one_by_one(state: State, volumes: Sequence[Volume]) -> None:
    for row in volumes:
        state.put_volume(row)


def seen_after_the_batch(caller: Caller | None) -> list[object]:
    machine = machine_with_plugin()
    machine.report("n2", node_plugins={"q": fingerprint()})
    machine.done(RegisterVolumes((volume("v10a", external_id="x"),)))
    state = machine.state
    state.put_namespace(Namespace(name="b"))
    state.advance(machine.clock)
    state.recorder.begin(caller, REQUEST)
    notes = state.note_volumes(100)
    with state.earlier_volumes() as earlier:
        assert DECLARATIONS[RegisterVolumes].apply(state, RegisterVolumes(BATCH)) is None
    queries = [VolumeQuery(namespace, plugin_id=plugin) for namespace in (None, "b") for plugin in ("", "p", "q")]
    return [
        b"".join(state.capture().chunks()),
        state.take_events(),
        notes.rows,
        earlier,
        state.volume_sizes.of("b"),
        state._volumes._recent.since(state.index - 1),
        [(list(state.volumes(query)), state.volumes_changed_since(query, state.index - 1)) for query in queries],
        [state.sharing_disk(row, 99) for row in state.newest_volumes()],
    ]


@pytest.mark.parametrize("caller", [None, Caller(accessor_id="somebody")])
def test_bytes_events_and_indexes_are_the_same(caller: Caller | None) -> None:
    with patch.object(State, "add_volumes", autospec=True, side_effect=one_by_one) as slowly:
        expected = seen_after_the_batch(caller)
    assert slowly.call_count == 1
    assert seen_after_the_batch(caller) == expected


def test_the_fields_that_histories_compare_come_first() -> None:
    assert DatedVolume.__struct_fields__[: len(_TOLD)] == _TOLD
