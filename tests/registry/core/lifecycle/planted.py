"""Faults that are planted in the rules, to show that the simulation would notice them. Release 0.2.0 had most of them.

Each names the quirks and acts that show it, so that one of the first seeds does.
`python -m tests.registry.core.lifecycle.planted` prints which.
"""

import sys
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from tests.registry.core.lifecycle.simulation import World
from volstore.registry.core.belongings import remove_volume
from volstore.registry.core.conditions import traits
from volstore.registry.core.kept import after_restore, bin, making_room, safeguards, taken_names
from volstore.registry.core.legacy.commands import RestoreBackupV2
from volstore.registry.core.lifecycle.actions import creating, deleting
from volstore.registry.core.lifecycle.disks import driver_names, lives, parameters, sizes
from volstore.registry.core.lifecycle.queue import operations, outcomes, placement
from volstore.registry.core.lifecycle.queue.kinds import KINDS
from volstore.registry.core.lifecycle.rows import SNAPSHOT
from volstore.registry.core.restores import pause
from volstore.registry.core.schedules import running
from volstore.registry.core.volumes import commands as volumes

_SEEDS = 150
_generated, _deleted_disks = driver_names.generated, after_restore.deleted_disks


class Fault(NamedTuple):
    """`broken`: words of the promise that it breaks. `changes`: each a module, a name in it, and its stand-in.
    `favoured`: the words for World."""

    broken: str
    favoured: str
    changes: list

    def finding_seed(self, monkeypatch):
        for change in self.changes:
            monkeypatch.setattr(*change)
        for seed in range(_SEEDS):
            try:
                World(seed, self.favoured.split()).run()
            except AssertionError as error:
                if self.broken in str(error):
                    return seed
        return None


def _gives(value):
    return lambda *arguments, **options: value


def _plain_for_snapshots(state, operation):
    is_free = not state.lifecycle.has_csi_name(operation.plugin_id, operation.name)
    return operation.name if operation.of_snapshot and is_free else _generated(state, operation)


def _deleted_and_unused(state, backup, **options):
    return {disk for disk in _deleted_disks(state, backup, **options) if state.first_on_disk(*disk) is None}


def _backups_disk(state, present, wanted):
    state.put_volume(replace(present, external_id=wanted.external_id, touch_index=state.index))


_BY_ID_ALONE = [(lives, "has_source", _gives(True))]
_BACKUP_AT_ITS_WORD = [(after_restore, "deleted_disks", _gives(set()))]
_BACKUP_KEEPS_USED_IDS = [
    (after_restore, "deleted_disks", _deleted_and_unused),
    (after_restore, "_is_renamed", _gives(False)),
    (after_restore, "_may_have_disk", _gives(True)),
]
_RESTORE_OF_0_3 = [(World, "restores_by", RestoreBackupV2)]
_ANY_CONTROLLER = [(placement, "_is_served_from_afar", _gives(True))]
_RESTORES = "restores rough calm create delete"
_LOST_DISK, _LOST_SNAPSHOT = "a disk is gone that nobody deleted", "a snapshot is gone that nobody deleted"
_OTHER_DISK, _TOO_EARLY = "a name that is in use another disk", "destroyed before the resume"
_REPLACING, _SCHEDULING = (
    "restores rough calm create_from_class replace replace mount",
    "restores rough calm create schedule",
)
_NO_PAUSE = SimpleNamespace(reason=_gives(""))
PROTECTING = f"{_RESTORES} protect create_from_class deregister bring_back end_kept"
FAULTS = {
    "a dialog deletes a later volume": Fault(
        "another disk than it showed", "calm create delete hesitate", [(traits, "difference", _gives(""))]
    ),
    "a dialog skips the promised bin": Fault(
        "another consequence", "calm create_from_class change_bin hesitate", [(traits, "difference", _gives(""))]
    ),
    "a restore lifts a protection": Fault(
        "a protected disk is deleted", PROTECTING, [(safeguards, "protect_again", _gives(None))]
    ),
    "a delete ignores claims": Fault(
        "a claimed disk is deleted", "calm create mount delete", [(deleting, "in_use", _gives(""))]
    ),
    "a torn copy is repeated": Fault(
        "a torn copy is trusted", "create copy delete", [(creating, "begin_again", operations.requeue)]
    ),
    "no late call is expected": Fault(
        "left that nothing shows", "create_from_class take_snapshot cancel delete", [(outcomes, "LATE", 0)]
    ),
    "a torn snapshot is repeated": Fault(
        "half a snapshot is ready", "create schedule", [(KINDS[SNAPSHOT], "copies", _gives(False))]
    ),
    "a backup brings deleted volumes back": Fault("what was deleted is listed again", _RESTORES, _BACKUP_AT_ITS_WORD),
    "a backup's row gets another disk": Fault(
        "another volume's bytes",
        f"{_RESTORES} ids_are_names",
        _BACKUP_KEEPS_USED_IDS,
    ),
    "a backup drops newer volumes": Fault(
        "out of everybody's reach", _RESTORES, [(after_restore, "drop", remove_volume)]
    ),
    "0.3.0 gives a mounted name its former disk": Fault(_OTHER_DISK, _REPLACING, _RESTORE_OF_0_3),
    "0.3.0 prunes after a restore": Fault(_TOO_EARLY, _SCHEDULING, _RESTORE_OF_0_3),
    "0.3.0 forgets who holds a volume": Fault("changes who holds", "restores calm create mount", _RESTORE_OF_0_3),
    "a name gets the backup's disk": Fault(
        _OTHER_DISK,
        _REPLACING,
        [(after_restore, "_is_described_by", _gives(True)), (after_restore, "_define", _backups_disk)],
    ),
    "schedules ignore the pause": Fault(_TOO_EARLY, _SCHEDULING, [(running, "pause", _NO_PAUSE)]),
    "marked snapshots displace sound ones": Fault(
        "a snapshot is gone that nobody deleted",
        "is_busy create schedule",
        [(running, "is_inconsistent", _gives(False))],
    ),
    "the bin ignores the pause": Fault(_TOO_EARLY, f"{_RESTORES} create_from_class", [(bin, "pause", _NO_PAUSE)]),
    "clean-ups ignore the pause": Fault(
        _TOO_EARLY, "restores rough create_from_class cancel", [(pause, "holds", _gives(False))]
    ),
    "a new volume inherits snapshots": Fault(
        "another disk's snapshot", "calm ids_are_names create take_snapshot delete", _BY_ID_ALONE
    ),
    "a new volume prunes inherited snapshots": Fault(
        _LOST_SNAPSHOT, "calm ids_are_names delete" + " create schedule" * 5, _BY_ID_ALONE
    ),
    "a cancel deletes an older disk": Fault(
        _LOST_DISK, "create cancel", [(driver_names, "why_maybe_older", _gives(""))]
    ),
    "a deregistered disk is forgotten": Fault(
        "out of everybody's reach", "create deregister", [(volumes, "keep_deregistered", _gives(None))]
    ),
    "a kept name gets an empty disk": Fault(
        "an empty disk stands in", "create_from_class deregister", [(taken_names, "create_refusal", _gives(None))]
    ),
    "a full namespace frees a mounted volume's name": Fault(
        "one that was mounted",
        "calm create_from_class delete" + " register_old mount deregister make_room" * 3,
        [(making_room, "_hold_name", _gives(None))],
    ),
    "another host deletes for a purged one": Fault(
        "a disk is left that nothing shows", "local rough calm create delete", _ANY_CONTROLLER
    ),
    "another host takes an empty snapshot": Fault(
        "never was", "local rough calm careless create schedule", _ANY_CONTROLLER
    ),
    "an unknown capacity counts as 0": Fault(
        "a disk has shrunk", "shrinks register_old expand", [(sizes, "shrink_refusal", _gives(None))]
    ),
    "a doubtful expansion is forgotten": Fault(
        "a disk has shrunk", "shrinks create_from_class expand cancel", [(sizes, "note_end", _gives(None))]
    ),
    "placeholders aren't filled": Fault(
        "two volumes have one disk",
        "${pv.metadata.name} create_from_class",
        [(parameters, "for_the_driver", parameters.given_to), (parameters, "refusal", _gives(None))],
    ),
    "a clean-up deletes a chosen directory": Fault(
        _LOST_DISK,
        "shared create_from_class cancel",
        [(parameters, "choosing_the_place", _gives("")), (parameters, "not_known_as_harmless", _gives(""))],
    ),
    "a snapshot has its user's name": Fault(
        _LOST_DISK,
        "calm one_space create take_snapshot delete_snapshot",
        [(driver_names, "generated", _plain_for_snapshots)],
    ),
    "a delete takes the snapshots": Fault(
        _LOST_SNAPSHOT, "calm takes_snapshots create take_snapshot delete", [(bin, "snapshots_refusal", _gives(None))]
    ),
    "a restore asks for the bytes in use": Fault(
        "smaller than its source",
        "calm states_no_capacity create take_snapshot copy delete",
        [(sizes, "of_source", _gives(0))],
    ),
    "a refused copy leaves its target": Fault(
        "a disk is left that nothing shows", "careless copy", [(outcomes, "_MAY_LEAVE_A_PART", ())]
    ),
}


if __name__ == "__main__":
    for name, fault in FAULTS.items():
        with pytest.MonkeyPatch.context() as patch:
            sys.stdout.write(f"{name}: {fault.finding_seed(patch)}\n")
            sys.stdout.flush()
