"""The problems of operations, for health: leaks, calls that keep failing, and file systems that don't grow."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from volstore.common.text import command_line
from volstore.core.lifecycle.rows import LEAKED, Disk, VolumeOperation
from volstore.core.state import State
from volstore.core.volumes.rows import Volume

STORAGE_LEAKED, OPERATION_FAILS = "storage-leaked", "operation-fails"
FAILURES = 3
"""Failures in a row after which an operation is reported."""

Found = tuple[str, str, str, str, str, str]
"""The fields of a Problem."""


def of_all(state: State) -> Iterator[Found]:
    lifecycle = state.lifecycle
    return _of((*lifecycle.leaked(), *lifecycle.unfinished()), lifecycle.failing_expansions())


def of_one(state: State, volume: Volume) -> Iterator[Found]:
    disk = state.lifecycle.disk_of(volume)
    return _of(state.lifecycle.about(volume.namespace, volume.id), [disk] if disk and disk.expand_error else [])


def _of(operations: Iterable[VolumeOperation], disks: Iterable[Disk]) -> Iterator[Found]:
    for one in operations:
        about = one.plugin_id, one.namespace, one.volume_id
        if one.state == LEAKED:
            remedy = f"remove it at the provider, then run {command_line('volume operation cancel', one.id)}"
            yield STORAGE_LEAKED, f"volume {one.volume_id}: {one.error}; {remedy}", "", *about
        elif not one.ended and one.failures >= FAILURES and one.code != "ABORTED":
            text = f"operation {one.id} ({one.kind} of volume {one.volume_id}) failed {one.failures} times: {one.error}"
            yield OPERATION_FAILS, text, one.executor, *about
    for disk in disks:
        text = f"the disk of volume {disk.volume_id} has grown, but its file system hasn't: {disk.expand_error}"
        yield OPERATION_FAILS, text, "", disk.plugin_id, disk.namespace, disk.volume_id
