"""Stores a volume's own setting of failover, for `SetFailover`, registers and creates."""

from __future__ import annotations

from volstore.core.classes.rows import AUTOMATIC
from volstore.core.failover.rows import VolumeFailover
from volstore.core.failover.rules import failover_of, own_failover
from volstore.core.history.changes import FAILOVER_AUTOMATIC, FAILOVER_MANUAL
from volstore.core.state import State
from volstore.core.volumes.rows import Volume


def set_failover(state: State, volume: Volume, failover: str) -> None:
    """`failover` empty: as the volume's class says, and manual without one."""
    if failover == own_failover(state, volume):
        return
    before = failover_of(state, volume)
    if failover:
        state.failover.volumes.store(
            VolumeFailover(namespace=volume.namespace, volume_id=volume.id, failover=failover, modify_index=state.index)
        )
    else:
        state.failover.remove_setting(volume.namespace, volume.id, state.index)
    now = failover_of(state, volume)
    if now == before or volume.create_index == state.index:
        return
    changes = state.recorder.table.changes((volume.namespace, volume.id))
    if not changes or changes[-1].index != state.index:  # a history has one change for each index
        state.recorder.setting(state, volume, FAILOVER_AUTOMATIC if now == AUTOMATIC else FAILOVER_MANUAL)
