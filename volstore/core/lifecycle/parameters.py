"""Parameters that tell a driver where to put a disk, and the placeholders in them.

Usually a new name means new storage. But with a parameter such as `subDir`, the driver uses that directory whatever
the name is. Its value may hold placeholders, which drivers fill from further parameters that Kubernetes' provisioner
sends. Without those, all volumes of a class would be one directory, and the delete of any would erase them all.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from volstore.core.lifecycle import lives
from volstore.core.lifecycle.rows import Disk, FullDisk, FullOperation, VolumeOperation
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State
from volstore.core.volumes.rows import Volume


class _Placeholder(NamedTuple):
    """`spellings`: as drivers write it. `parameter`: the one from which they fill it. `field`: of the operation."""

    spellings: tuple[str, ...]
    parameter: str
    field: str


_PREFIX = "csi.storage.k8s.io/"
_DRIVERS_NAME = _Placeholder(("${pv.metadata.name}", "${.PV.name}", ".PVName"), _PREFIX + "pv/name", "csi_name")
_VOLUMES_ID = _Placeholder(("${pvc.metadata.name}", "${.PVC.name}", ".PVCName"), _PREFIX + "pvc/name", "volume_id")
_OF_DISKS = (
    _DRIVERS_NAME,
    _VOLUMES_ID,
    _Placeholder(
        ("${pvc.metadata.namespace}", "${.PVC.namespace}", ".PVCNamespace"), _PREFIX + "pvc/namespace", "namespace"
    ),
)
_OF_SNAPSHOTS = (
    _Placeholder((".VolumeSnapshotContentName",), _PREFIX + "volumesnapshotcontent/name", "csi_name"),
    _Placeholder((".VolumeSnapshotName",), _PREFIX + "volumesnapshot/name", "csi_name"),
    _Placeholder((".VolumeSnapshotNamespace",), _PREFIX + "volumesnapshot/namespace", "namespace"),
)
_ANY_PLACEHOLDER = re.compile(r"\$\{[^}]*\}")
_CHOOSES_A_PLACE = re.compile(
    "dir|path|folder|bucket|(share|container)name|(vol|volume)[-_]?name$|name[-_]?(template|pattern)|subvolume$",
    re.IGNORECASE,
).search
"""Drivers name such parameters as they like. A false match destroys nothing: a clean-up reports what it would have
deleted, and a revert is refused."""
_THE_DIRECTORY = ("subdir", "sub-dir")
"""These name the disk's own directory, and no parent of it."""
_THE_SHARE = ("server", "share", "source")
_ONE_STEP = re.compile(r"[0-9A-Za-z_][-.0-9A-Za-z_@+\[\]]{0,127}").fullmatch


def given_to(operation: VolumeOperation) -> Mapping[str, str]:
    """The parameters that the user or the class gave a create or a snapshot."""
    return operation.volume.parameters if operation.volume is not None else operation.parameters


def _asked_for(operation: VolumeOperation) -> list[_Placeholder]:
    values = given_to(operation).values()
    return [
        placeholder
        for placeholder in (_OF_SNAPSHOTS if operation.of_snapshot else _OF_DISKS)
        if any(spelling in value for spelling in placeholder.spellings for value in values)
    ]


def for_the_driver(operation: VolumeOperation) -> dict[str, str]:
    """The given parameters, and those that their placeholders need. An operation that release 0.2.0 began repeats its
    call as it was."""
    asked = _asked_for(operation) if isinstance(operation, FullOperation) else ()
    return {**{wanted.parameter: getattr(operation, wanted.field) for wanted in asked}, **given_to(operation)}


def _has_the_drivers_name(parameters: Mapping[str, str], value: str) -> bool:
    return _DRIVERS_NAME.parameter not in parameters and any(text in value for text in _DRIVERS_NAME.spellings)


def choosing_the_place(parameters: Mapping[str, str]) -> str:
    """The key of a parameter because of which a new name may not be new storage; "" if there is none."""
    chosen = (key for key, value in parameters.items() if value and _CHOOSES_A_PLACE(key))
    return next((key for key in chosen if not _has_the_drivers_name(parameters, parameters[key])), "")


def _directory_keys(parameters: Mapping[str, str]) -> list[str]:
    """The parameters that name the disk's own directory. A place with the volume's ID in it can be no other."""
    return [
        key
        for key, value in sorted(parameters.items())
        if value and (key.lower() in _THE_DIRECTORY or (_CHOOSES_A_PLACE(key) and _has_the_volumes_id(value)))
    ]


def _has_the_volumes_id(value: str) -> bool:
    return any(text in value.replace(".PVCNamespace", "") for text in _VOLUMES_ID.spellings)


def _directory_key(parameters: Mapping[str, str]) -> str:
    """The key of the parameter that gives the disk a directory which another disk could get too; "" if none does."""
    return next(
        (key for key in _directory_keys(parameters) if not _has_the_drivers_name(parameters, parameters[key])), ""
    )


def _filled(operation: VolumeOperation, value: str) -> str:
    sent = for_the_driver(operation)
    for placeholder in _OF_DISKS:
        for spelling in placeholder.spellings[:2] if placeholder.parameter in sent else ():
            value = value.replace(spelling, sent[placeholder.parameter])
    return value


def directory_of(create: FullOperation) -> str:
    """The share and the directory that a parameter chooses for the disk, as one path; "" if the driver chooses."""
    parameters = given_to(create)
    key = _directory_key(parameters)
    return _on_the_share(parameters, _filled(create, parameters[key])) if key else ""


def directory_of_name(create: VolumeOperation) -> str:
    """The same for a disk that gets its plain name: on a share, that name is its directory. "" if it is on none."""
    return _named_on_a_share(given_to(create), create.name)


def _named_on_a_share(parameters: Mapping[str, str], name: str) -> str:
    keys = {key.lower() for key, value in parameters.items() if value}
    is_on_a_share = not keys.isdisjoint(_THE_SHARE) and keys.isdisjoint(_THE_DIRECTORY)
    return _on_the_share(parameters, name) if is_on_a_share else ""


def unfilled_directory(parameters: Mapping[str, str]) -> str:
    """The directory that these parameters chose for a create from before level 10, which filled no placeholder."""
    return next((_on_the_share(parameters, parameters[key]) for key in _directory_keys(parameters)), "")


def note_directories(state: State) -> None:
    """Write down where the disks from before level 10 lie, so that no create or delete reaches into their
    directories."""
    for disk in list(state.lifecycle.disks):
        if isinstance(disk, FullDisk) or not disk.csi_name or (volume := _volume_on(state, disk)) is None:
            continue
        by_name = _named_on_a_share(volume.parameters, disk.csi_name) if disk.csi_name == volume.name else ""
        if directory := unfilled_directory(volume.parameters) or by_name:
            state.lifecycle.put_disk(replace(lives.pin(state, volume), directory=directory))


def _on_the_share(parameters: Mapping[str, str], directory: str) -> str:
    lowered = {name.lower(): value for name, value in parameters.items()}
    path = "/".join((*(lowered.get(name, "") for name in _THE_SHARE), directory))
    return "/".join(step for step in path.split("/") if step not in ("", "."))


def refusal(state: State, create: FullOperation) -> Refusal | None:
    """The refusal of a create whose placeholders can't be filled, or whose directory is another disk's."""
    for key, value in given_to(create).items():
        if not _CHOOSES_A_PLACE(key):
            continue
        if unknown := _ANY_PLACEHOLDER.search(_filled(create, value)):
            known = ", ".join(placeholder.spellings[0] for placeholder in _OF_DISKS)
            text = f"parameter {short(key)} has the placeholder {short(unknown[0])}, and volstore fills only {known}"
            return Refusal(400, f"validation: {text}")
        if _has_the_volumes_id(value) and not _ONE_STEP(create.volume_id):
            text = f"parameter {short(key)} makes a directory of the volume's ID, and {quoted(create.volume_id)} can't"
            return Refusal(400, f"validation: {text} name one: use letters, digits, - _ and .")
    if not (other := _neighbour(state, create)):
        return None
    key = _directory_key(given_to(create))
    return Refusal(
        409,
        f"validation: parameter {key} would put volume {create.volume_id} into the directory of {other}, and the "
        f"delete of either would erase both: leave {key} out, or put {_DRIVERS_NAME.spellings[0]} into it",
    )


def _neighbour(state: State, create: FullOperation) -> str:
    """Who has the create's directory, or one above or below it, in words; "" if nobody has."""
    if not create.directory:
        return ""
    lifecycle, key = state.lifecycle, (create.namespace, create.volume_id)
    disks = lifecycle.disks_around(create.plugin_id, create.directory)
    creates = lifecycle.creates_around(create.plugin_id, create.directory)
    others: list[Disk | VolumeOperation] = [
        *(disk for disk in disks if not _takes_back(state, create, disk)),
        *(other for other in creates if (other.namespace, other.volume_id) != key),
    ]
    if not others:
        return ""
    return f"volume {others[0].volume_id}" if others[0].namespace == create.namespace else "another namespace's volume"


def _volume_on(state: State, disk: Disk) -> Volume | None:
    """The disk's volume, be it registered, kept, or in the bin."""
    kept = state.kept.on_disk(disk.plugin_id, disk.external_id)
    return state.first_on_disk(disk.plugin_id, disk.external_id) or (kept[-1].volume if kept else None)


def _takes_back(state: State, create: FullOperation, disk: Disk) -> bool:
    is_its_own = (disk.namespace, disk.csi_name) == (create.namespace, create.name) and not create.copies
    is_in_bin = any(row.in_bin for row in state.kept.on_disk(disk.plugin_id, disk.external_id))
    return is_its_own and not is_in_bin and state.first_on_disk(disk.plugin_id, disk.external_id) is None


def sharing_directory(state: State, volume: Volume) -> Volume | None:
    """Another volume whose files lie in the volume's directory, or below it. Release 0.2.0 made such disks."""
    disk = state.lifecycle.disk_of(volume)
    if not isinstance(disk, FullDisk) or not disk.directory:
        return None
    for other in state.lifecycle.disks_around(disk.plugin_id, disk.directory):
        is_inside = isinstance(other, FullDisk) and f"{other.directory}/".startswith(f"{disk.directory}/")
        if is_inside and other.external_id != disk.external_id and (neighbour := _volume_on(state, other)):
            return neighbour
    return None


def revert_refusal(volume: Volume) -> Refusal | None:
    """A revert needs a second disk beside the first. In the first one's place, the copy would overwrite the present
    data, and the bin would later erase the reverted volume with its former disk."""
    if not (key := choosing_the_place(volume.parameters)):
        return None
    return Refusal(
        409,
        f"validation: volume {volume.id} can't be reverted: its parameter {short(key)} may put the new disk into the "
        "place of the present one; create another volume from the snapshot instead",
    )
