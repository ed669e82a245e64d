"""A model of one volume group, in place of LVM's programs. It knows what each extent holds, and can die at any command.

Real LVM needs the device mapper, so it runs only in tests/machines. This model is for what that can't afford: a crash
at every step, and every kind of bad request.
"""

import fcntl
import json
from dataclasses import dataclass, field
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm.group import POOL
from volstore.hosts.plugins.lvm.programs import ProgramFailed

EXTENT = 4 * 2**20
WRITERS = ("lvcreate", "lvremove", "lvextend", "lvrename", "vgchange")


@dataclass
class Volume:
    size: int
    tags: list = field(default_factory=list)
    type: str = "linear"
    extents: list = field(default_factory=list)
    file_system: str = ""
    is_open: bool = False
    zeroes: bool = True
    percent: float = 0
    metadata_percent: float = 0
    health: str = ""
    is_skipped: bool = False
    when_full: str = "queue"
    damage: str = ""
    """What is wrong with a pool's metadata. A repair mends "counts" without a loss. It can't read "a leaf", takes
    "an older tree", drops "all volumes", needs the geometry for "the superblock", finds "no blocks", has "no spare" to
    write to, and fails at "everything"."""
    is_spared: bool = False
    """Whether the damage of the pool leaves this volume's tree whole."""
    is_dropped: bool = False


class Model:
    """`dies_after`: the number of commands that still take effect; the last of them fails all the same."""

    def __init__(self, mapper):
        self.mapper, self.uuid = mapper, "uuid-1"
        self.tags, self.volumes, self.disk = [], {}, "/dev/sda"
        self.system_id = self.lock_type = ""
        self.data = ["old data"] * 1024
        self.is_away, self.dies_after, self.writes = False, None, []
        self.activated = set()
        self.may_write = lambda: True
        self.other_disks = {}
        """Whether this host sees each further disk of the group."""
        self.unseen, self.flagged, self.scans, self.metadata_free = set(), set(), 0, 500_000

    def free(self):
        used = {extent for volume in self.volumes.values() for extent in volume.extents}
        return [extent for extent in range(len(self.data)) if extent not in used]

    def content_of(self, name):
        return {self.data[extent] for extent in self.volumes[name].extents}

    async def run(self, program, *arguments, lock=None, good=(0,)):
        if program == "lvm":
            self.lvm_settings = arguments[2] if arguments[1:] else ""
            program, arguments = arguments[0], arguments[3:]
        if program == "version":
            return "LVM version: 2.03.16(2)\nDriver version: 4.47.0"
        if program == "vgs":
            return "  vg\n"
        if arguments == ("-V",):
            return "mkfs.xfs version 6.1.0"
        if self.dies_after == 0:
            raise Refusal("INTERNAL", "the host has died")
        named = [word.partition("=")[2].split(",") for word in arguments if word.startswith("--devices=")]
        self.unseen = {disk for disk, seen in self.other_disks.items() if not seen or (named and disk not in named[0])}
        self.scans += not named and program in (*WRITERS, "fullreport", "lvchange")
        if self.is_away:
            raise Refusal("INTERNAL", f'{program} failed with exit code 5: Volume group "vg" not found')
        if program == "lvs":
            is_of_pool = "vg/" in arguments[-1]
            return "7 65536\n" if is_of_pool else "".join(f"{name} {at}\n" for at, name in enumerate(self._thin()))
        if program == "fullreport":
            return json.dumps({"report": [self._report()]})
        if program in WRITERS:
            assert self.may_write(), f"{program} without the turn"
            self.writes.append(program)
        assert is_locked(f"/proc/self/fd/{lock}"), f"{program} doesn't inherit the lock"
        pairs = [word.partition("=") for word in arguments if word.startswith("--")]
        options = {key: value for key, _, value in pairs} | {"tags": [v for k, _, v in pairs if k == "--addtag"]}
        words = [word.removeprefix("vg/") for word in arguments if not word.startswith("-")]
        said = getattr(self, "_" + program.replace(".", "_"))(options, words)
        if self.dies_after is not None:
            self.dies_after -= 1
            if not self.dies_after:
                raise Refusal("INTERNAL", "the host has died")
        return said or ""

    def _lvcreate(self, options, words):
        name = options["--name"]
        if "--snapshot" in options:
            source = self.volumes[words[0]]
            self.volumes[name] = Volume(source.size, options["tags"], "thin", file_system=source.file_system)
        elif options["--type"] == "thin-pool":
            extents = self.free()[:900]
            self.volumes[name] = Volume(len(extents) * EXTENT, options["tags"], "thin-pool", extents)
        else:
            size = int((options.get("--size") or options["--virtualsize"]).removesuffix("b"))
            # Not the lowest extents, which `lvextend` would choose by itself.
            extents = self.free()[-size // EXTENT :] if options["--type"] == "linear" else []
            self.volumes[name] = Volume(size, options["tags"], options["--type"], extents)
            (self.mapper / f"vg-{name}").touch()

    def _lvextend(self, options, words):
        volume, size = self.volumes[words[0]], int(options["--size"].removesuffix("b"))
        assert size > volume.size
        if volume.type == "linear":
            named = [int(place.rpartition("-")[2]) for place in words[1:]]
            volume.extents += (named or self.free())[: (size - volume.size) // EXTENT]
        volume.size = size

    def _lvremove(self, options, words):
        if self.unseen and options.get("--select") == "vg_missing_pv_count=0":
            return
        self.flagged |= self.unseen
        for name in words:
            del self.volumes[name]

    def _lvrename(self, options, words):
        self.volumes[words[2]] = self.volumes.pop(words[1])

    def _lvchange(self, options, words):
        if f"{POOL}_tmeta" in words:  # Without a superblock, only the thin tools are asked.
            (self.mapper / "vg-volstore--pool_tmeta").touch()
        for name in set(words) - {f"{POOL}_tmeta"}:
            volume = self.volumes[name]
            volume.is_skipped |= options.get("--setactivationskip") == "y"
            volume.tags = [text for text in (*volume.tags, *options["tags"]) if text != options.get("--deltag")]
            if options.get("--activate") == "y" and (not volume.is_skipped or "--ignoreactivationskip" in options):
                if volume.is_dropped or (name == POOL and volume.damage):
                    raise ProgramFailed("lvchange", 5, "Check of pool failed. " * 20)
                self.activated.add(name)

    def _lvconvert(self, options, words):
        pool = self.volumes[POOL]
        if pool.damage == "no spare" or (pool.damage == "the superblock" and "thin_restore" not in self.lvm_settings):
            raise ProgramFailed("lvconvert", 5, "Manual repair required!")
        numbers = [int(name.removeprefix(f"{POOL}_meta")) for name in self.volumes if name.startswith(f"{POOL}_meta")]
        self.volumes[f"{POOL}_meta{max(numbers, default=-1) + 1}"] = Volume(EXTENT, damage=pool.damage)
        for volume in self.volumes.values():
            volume.is_dropped |= volume.type == "thin" and pool.damage == "all volumes"
        pool.damage = ""

    def _thin_dump(self, options, words):
        name = words[-1].rpartition("/vg-")[2].replace("--", "-")
        damage = self.volumes[name.removesuffix("_tmeta")].damage
        thin_ids = [int(options["--dev-id"])] if "--dev-id" in options else range(len(self._thin()))
        if "--dev-id" in options and self.volumes[self._thin()[thin_ids[0]]].is_spared:
            damage = ""
        if "--repair" in options and damage != "everything":
            geometry = [options[f"--{key}"] for key in ("transaction-id", "data-block-size", "nr-data-blocks")]
            assert geometry == ["7", "128", str(self.volumes[POOL].size // 65536)]
        elif damage not in ("", "counts", "an older tree"):
            raise ProgramFailed("thin_dump", 64, "checksum error")
        count = 601 if damage == "an older tree" else 600
        mapping = f'<range_mapping origin_begin="0" data_begin="0" length="{count}" time="0"/>' * (
            damage != "no blocks"
        )
        return "".join(f'<device dev_id="{at}" mapped_blocks="{count}">{mapping}</device>' for at in thin_ids)

    def _thin(self):
        return [name for name, volume in self.volumes.items() if volume.type == "thin"]

    def _vgchange(self, options, words):
        self.tags += options["tags"]

    def _dmsetup(self, options, words):
        (self.mapper / words[1]).unlink()

    def _behind(self, device):
        assert Path(device).exists()
        return self.volumes[device.rpartition("/vg-")[2]]

    def _blkdiscard(self, options, words):
        for extent in self._behind(words[-1]).extents:
            self.data[extent] = "zeros"

    def _mkfs_ext4(self, options, words):
        self._behind(words[-1]).file_system = "ext4"

    def _mkfs_xfs(self, options, words):
        self._behind(words[-1]).file_system = "xfs"

    def _report(self):
        group = {
            "vg_name": "vg",
            "vg_uuid": self.uuid,
            "vg_tags": ",".join(self.tags),
            "vg_mda_size": "1044480",
            "vg_mda_free": str(self.metadata_free),
            "vg_extent_size": str(EXTENT),
            "vg_free": str(len(self.free()) * EXTENT),
            "vg_systemid": self.system_id,
            "vg_lock_type": self.lock_type,
        }
        volumes = [
            {
                "lv_name": name,
                "lv_uuid": name,
                "lv_size": str(volume.size),
                "lv_tags": ",".join(volume.tags),
                "lv_time": "1700000000",
                "lv_device_open": str(int(volume.is_open)),
                "lv_health_status": volume.health,
                "lv_when_full": volume.when_full,
                "data_percent": str(volume.percent) if name in self.activated else "",
                "metadata_percent": str(volume.metadata_percent),
                "lv_metadata_size": str(EXTENT),
            }
            for name, volume in self.volumes.items()
        ]
        segments = [
            {
                "lv_uuid": name,
                "segtype": volume.type,
                "zero": str(int(volume.zeroes)),
                "seg_start": "0",
                "seg_pe_ranges": " ".join(f"{self.disk}:{extent}-{extent}" for extent in volume.extents),
            }
            for name, volume in self.volumes.items()
        ]
        disks = [
            {
                "pv_name": "[unknown]" if disk in self.unseen else disk,
                "pv_uuid": f"uuid-of-{Path(disk).name}",
                "pv_missing": str(int(disk in self.unseen | self.flagged)),
            }
            for disk in (self.disk, *self.other_disks)
        ]
        return {"vg": [group], "pv": disks, "lv": volumes, "seg": segments, "pvseg": []}


def is_locked(path):
    try:
        with Path(path).open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    return False
