"""What LVM says about a volume group, and the names and tags by which the plugin knows its own volumes."""

import re
import secrets
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

import click
import msgspec

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs

VOLUME, SNAPSHOT, UNFINISHED, BACKUP = "volume", "snapshot", "unfinished", "backup"
"""The kinds of our logical volumes. A name begins with its kind, so one rename makes an unfinished volume a volume."""
COPY, META = "copy", "meta"
"""The replicated plugin has these two kinds, for a copy's data and for DRBD's metadata."""
OWN_TAG = "volstore"
POOL = "volstore-pool"
BLOCK = "block"
"""The content of a block volume. Other volumes have the type of their file system as their content."""

GROUP_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,47}")
"""LVM allows more, but a unit's name, a socket's path and a class's name contain the group's name."""
_OWN_NAME = re.compile(rf"volstore_({VOLUME}|{SNAPSHOT}|{UNFINISHED}|{BACKUP}|{COPY}|{META})_[a-z0-9_]+")
_RESERVED = re.compile(
    "_(?=cdata|cmeta|corig|cpool|cvol|imeta|iorig|mimage|mlog|pmspare|rimage|rmeta|tdata|tmeta|vdata|vorigin|wcorig)"
)
"""LVM refuses a name that has one of these words after an underscore."""
METADATA_SIZE = "16m"
"""This size of a metadata area holds about 14,000 volumes and snapshots. LVM's default holds about 870."""

_COLUMNS = {
    "vg": "vg_name,vg_uuid,vg_tags,vg_extent_size,vg_free,vg_systemid,vg_lock_type,vg_mda_size,vg_mda_free",
    "pv": "pv_name,pv_uuid,pv_missing",
    "lv": "lv_name,lv_uuid,lv_size,lv_tags,lv_time,lv_device_open,data_percent,metadata_percent,lv_metadata_size,"
    "lv_health_status,lv_when_full",
    "seg": "lv_uuid,segtype,zero,seg_start,seg_pe_ranges",
    "pvseg": "pvseg_start",
}
_Rows = list[dict[str, str]]


class _Output(msgspec.Struct):
    report: list[dict[str, _Rows]]


def checked_name(group_name: str) -> str:
    """Return the name if the plugin can use it for a volume group. Raises click.UsageError."""
    if not GROUP_NAME.fullmatch(group_name):
        raise click.UsageError(
            f"{group_name!r} is no usable name of a volume group: give one that `vgs` lists, of up to 48 letters, "
            "digits and _ . -"
        )
    return group_name


def new_name(kind: str, requested: str = "") -> str:
    """The name of a new logical volume, which is also its ID in CSI. The random end keeps a delete that comes late from
    hitting a later volume that was requested under the same name."""
    return name_from(kind, stem_of(requested, 40), secrets.token_hex(6))


def stem_of(requested: str, longest: int) -> str:
    """The part of a requested name by which a person recognises it in `lvs`."""
    return re.sub("[^a-z0-9]+", "_", requested.lower())[:longest].strip("_")


def name_from(kind: str, *parts: str) -> str:
    return _RESERVED.sub("_0", "_".join(filter(None, ("volstore", kind, *parts))))


def kind_of(name: str) -> str:
    """The kind that a name stands for; "" if the plugin never gives such a name."""
    found = _OWN_NAME.fullmatch(name)
    return found[1] if found else ""


def digest(requested: str) -> str:
    """The name that CSI's caller has requested, in a form that a tag can hold."""
    return sha256(requested.encode()).hexdigest()[:32]


def tag(key: str, value: str) -> str:
    return f"{OWN_TAG}.{key}={value}"


def value_in(tags: frozenset[str], key: str) -> str:
    """The value of one of our tags; "" if there is no such tag."""
    prefix = tag(key, "")
    return min((text.removeprefix(prefix) for text in tags if text.startswith(prefix)), default="")


@dataclass(frozen=True, slots=True, kw_only=True)
class LogicalVolume:
    """`created` is in seconds since 1970. `types` are those of its segments, and `extents` their places on the disks,
    in order. The last six fields are for thin pools and thin volumes. `data_percent` is None while they aren't
    active."""

    name: str
    uuid: str
    size: int
    tags: frozenset[str]
    created: int
    is_open: bool
    types: frozenset[str]
    extents: tuple[str, ...]
    zeroes: bool
    data_percent: float | None
    metadata_percent: float
    metadata_size: int
    health: str
    fails_when_full: bool

    @property
    def kind(self) -> str:
        """It is "" for a logical volume that isn't ours, which the plugin never touches."""
        return kind_of(self.name) if OWN_TAG in self.tags else ""

    @property
    def content(self) -> str:
        """The type of its file system, or BLOCK."""
        return value_in(self.tags, "content")

    @property
    def source(self) -> str:
        """The name of the volume or snapshot of which it is a copy; "" if it began empty."""
        return value_in(self.tags, "source")


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A volume group at one moment, as this host sees it. Sizes are in bytes.

    - `disks` are the paths of the disks that this host sees, and `unseen_disks` are the UUIDs of the others.
    - `flagged_disks` are seen here, but LVM has marked them as missing in the metadata, which holds for all hosts.
    - `only_disks` is what LVM's commands for this group should read; it is empty if they must read all disks.
    """

    name: str
    uuid: str
    tags: frozenset[str]
    extent_size: int
    free: int
    system_id: str
    lock_type: str
    metadata_size: int
    metadata_free: int
    disks: tuple[str, ...]
    unseen_disks: tuple[str, ...]
    flagged_disks: tuple[str, ...]
    volumes: dict[str, LogicalVolume]
    only_disks: tuple[str, ...] = ()

    @property
    def why_unseen(self) -> str:
        """Why this host can't use the group, with the cure; "" if it sees all disks."""
        if not self.unseen_disks:
            return ""
        return (
            f"this host doesn't see all disks of volume group {self.name}, and lacks {', '.join(self.unseen_disks)} "
            f"(see `pvs`): attach it here; run `vgimportdevices {self.name}` if LVM has a devices file, and multipathd "
            "if the disk has several paths"
        )

    @property
    def why_flagged(self) -> str:
        """Why no host can use the whole group, with the cure; "" if no disk has the flag."""
        if not self.flagged_disks:
            return ""
        return (
            f"volume group {self.name} was changed while a disk was away, so LVM has flagged that disk as MISSING, "
            f"changes nothing, and activates no volume on it: run `vgextend --restoremissing {self.name} "
            f"{' '.join(self.flagged_disks)}` on this host"
        )

    def check_whole(self) -> None:
        """Refuse a group that must not be changed. Raises Refusal.

        LVM removes a volume even while it misses a disk, and then flags that disk as missing for all hosts.
        """
        if why := self.why_unseen or self.why_flagged:
            raise Refusal("UNAVAILABLE", why)

    def own(self, kind: str) -> dict[str, LogicalVolume]:
        """Our logical volumes of one kind, in the order of their names."""
        return {name: volume for name, volume in sorted(self.volumes.items()) if volume.kind == kind}

    def find(self, kind: str, name: str) -> LogicalVolume:
        """Raises Refusal."""
        volume = self.volumes.get(name)
        if volume is None or volume.kind != kind:
            raise Refusal("NOT_FOUND", f"volume group {self.name} has no {kind} {name} that volstore made")
        return volume

    def requested_as(self, kind: str, requested: str) -> LogicalVolume | None:
        """The volume or snapshot that was made when CSI's caller requested this name."""
        wanted = tag("name", digest(requested))
        return next((volume for volume in self.own(kind).values() if wanted in volume.tags), None)

    def path(self, name: str) -> str:
        """How LVM's commands name a logical volume."""
        return f"{self.name}/{name}"


async def names() -> list[str]:
    """The volume groups that this host sees. Raises Refusal."""
    return (await programs.lvm("vgs", "--noheadings", "--options=vg_name", "--foreign", "--shared")).split()


async def read(name: str, disks: Sequence[str] = ()) -> Group:
    """Read the group from these disks, or from all, without writing to them. Raises Refusal.

    A group that can't be read is never taken for an empty one, or a delete would succeed while the storage is away.
    """
    columns = [word for part, fields in _COLUMNS.items() for word in ("--configreport", part, "--options", fields)]
    try:
        output = await programs.lvm(
            "fullreport", name, "--reportformat=json", "--units=b", "--nosuffix", "--binary", *columns, disks=disks
        )
    except Refusal as refusal:
        if refusal.code != "INTERNAL":
            raise
        reason = refusal.text.partition("{")[0].strip()  # the empty report follows the reason
        raise Refusal("UNAVAILABLE", f"volume group {name} can't be read: {reason}") from None
    try:
        return parse(output)
    except (ValueError, KeyError) as error:
        raise Refusal("UNAVAILABLE", f"LVM's report of volume group {name} can't be understood: {error}") from None


def parse(output: str) -> Group:
    """The group in the output of `lvm fullreport`. Raises ValueError and KeyError."""
    (report,) = msgspec.json.decode(output, type=_Output).report
    (row,) = report["vg"]
    segments: defaultdict[str, _Rows] = defaultdict(list)
    for segment in sorted(report["seg"], key=lambda segment: int(segment["seg_start"])):
        segments[segment["lv_uuid"]].append(segment)
    seen = [disk for disk in report["pv"] if disk["pv_name"].startswith("/")]  # LVM calls the others [unknown].
    return Group(
        name=row["vg_name"],
        uuid=row["vg_uuid"],
        tags=_tags(row["vg_tags"]),
        extent_size=int(row["vg_extent_size"]),
        free=int(row["vg_free"]),
        system_id=row["vg_systemid"],
        lock_type=row["vg_lock_type"],
        metadata_size=int(row["vg_mda_size"]) // 2,  # A change needs room for the old and the new metadata.
        metadata_free=int(row["vg_mda_free"]),
        disks=tuple(disk["pv_name"] for disk in seen),
        unseen_disks=tuple(disk["pv_uuid"] for disk in report["pv"] if disk not in seen),
        flagged_disks=tuple(disk["pv_name"] for disk in seen if disk["pv_missing"] == "1"),
        volumes={volume["lv_name"]: _volume(volume, segments[volume["lv_uuid"]]) for volume in report["lv"]},
    )


def _volume(row: dict[str, str], segments: _Rows) -> LogicalVolume:
    return LogicalVolume(
        name=row["lv_name"],
        uuid=row["lv_uuid"],
        size=int(row["lv_size"]),
        tags=_tags(row["lv_tags"]),
        created=int(row["lv_time"] or 0),
        is_open=row["lv_device_open"] == "1",
        types=frozenset(segment["segtype"] for segment in segments),
        extents=tuple(place for segment in segments for place in segment["seg_pe_ranges"].split()),
        zeroes=any(segment["zero"] == "1" for segment in segments),
        data_percent=float(row["data_percent"]) if row["data_percent"] else None,
        metadata_percent=float(row["metadata_percent"] or 0),
        metadata_size=int(row["lv_metadata_size"] or 0),
        health=row["lv_health_status"],
        fails_when_full=row["lv_when_full"] == "error",
    )


def _tags(text: str) -> frozenset[str]:
    return frozenset(filter(None, text.split(",")))
