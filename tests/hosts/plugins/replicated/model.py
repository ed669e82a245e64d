"""The model of LVM with what replicated storage adds: the pool's devices, disks that fail, and DRBD's programs."""

import errno
import os
from pathlib import Path

import msgspec

from tests.hosts.plugins.lvm import conftest as lvm
from tests.hosts.plugins.lvm.model import Model
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm.group import POOL
from volstore.hosts.plugins.replicated import host, mappings, plugin, pool, settings, setup
from volstore.hosts.plugins.replicated.naming import volume_id_for
from volstore.protocol import replica_notes
from volstore.setup.machine import Machine

ADDRESS, VOLUME, MIB = "10.0.0.11", volume_id_for("db"), 2**20
WORKING = "0 8 thin-pool 1 10/1024 5/100 - rw discard_passdown error_if_no_space - 102"
FULL = "0 8 thin-pool 1 10/1024 100/100 - out_of_data_space discard_passdown error_if_no_space - 102"
FAILED = "0 8 thin-pool Fail"


class Host(Model):
    """`open` has the devices that DRBD has attached, and `dead` those that give errors. `ran` lists all programs."""

    def __init__(self, mapper):
        super().__init__(mapper)
        self.machine = Machine(mapper.parent / "node")
        self.status, self.open, self.dead, self.ran, self.disk_states = WORKING, set(), set(), [], []
        self.without_discards = set()

    def storage(self, replicated="vg", address=ADDRESS, **more):
        options = {"group_names": (), "token": None} | more
        (made,) = setup.from_options(self.machine, replicated, address, **options)
        return made

    def set_up(self, *arguments, **options):
        (made := self.storage(*arguments, **options)).check()
        made.prepare({})
        self.start()
        return self

    def start(self):
        self.settings = settings.load(self.machine.etc / "replicated.toml")
        self.calls = plugin.answers(self.settings, "h1", self.machine.run / "node.sock")

    def boot(self):
        for device in self.mapper.iterdir():
            device.unlink()
        self.start()

    def note(self, state=replica_notes.SERVING, content="ext4", copy_id="c1", **more):
        path = replica_notes.path_of(self.machine.run / "replicas", VOLUME)
        path.parent.mkdir(exist_ok=True)
        note = replica_notes.Note(minor=7800, copy_id=copy_id, content=content, state=state, **more)
        path.write_bytes(msgspec.json.encode(note))

    async def provide(self, size=64 * MIB, **more):
        request = {"volume_id": VOLUME, "copy_id": "c1", "pool": self.settings.pool, "capacity_bytes": size}
        return {Path(path).name for path in (await self.calls["ProvideCopy"](request | more)).values()}

    def read(self, paths):
        if any(self.is_away or Path(path).name in self.dead or not Path(path).exists() for path in paths):
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    async def run(self, program, *arguments, **options):
        self.ran.append(program)
        if program == "dmsetup":
            return self._map(arguments[0], arguments[-1])
        if program == "drbdsetup":
            return self.disk_states.pop(0) if arguments[0] == "dstate" else ""
        if program in ("modprobe", "e2fsck", "mount", "resize2fs", "mkfs.ext4"):
            return ""
        return await super().run(program, *arguments, **options)

    def _map(self, command, name):
        if command == "wipe_table":
            self.dead.add(name)
        elif command == "resume":
            self.without_discards.discard(name)
        elif command == "remove":
            users = {device.name for device in self.mapper.glob("*_copy_*")} - self.dead
            if name in self.open or (name.endswith("-tpool") and users):
                raise Refusal("INTERNAL", "Device or resource busy")
            (self.mapper / name).unlink()
            self.dead.discard(name)
            if name.endswith("-tpool"):
                self.status = WORKING
        return self.status

    def _lvchange(self, options, words):
        if "--errorwhenfull" in options:
            assert self.volumes[POOL].when_full != "error", "LVM refuses to set this twice"
            self.volumes[POOL].when_full = "error"
        for name in words:
            super()._lvchange(options, [name])
            if "--activate" in options:
                for ending in ("", "-tpool", "_tdata", "_tmeta") if name == POOL else ("",):
                    (self.mapper / f"vg-{name.replace('-', '--')}{ending}").touch()

    def _drbdmeta(self, options, words):
        self._behind(words[1]).file_system = "drbd"

    def _report(self):
        report = super()._report()
        for row in (*report["lv"], *report["seg"]):
            row["lv_uuid"] += self.uuid
        return report


def modelled(folder, monkeypatch):
    model = lvm.modelled(folder, monkeypatch, Host)
    (folder / "proc-drbd").write_text("version: 8.4.11 (api:1/proto:86-101)\n")
    monkeypatch.setattr(host, "_VERSION", folder / "proc-drbd")
    monkeypatch.setattr(host, "_UNITS", folder)
    monkeypatch.setattr(host, "_is_taken", lambda port: False)
    monkeypatch.setattr(host.routes, "has_address", lambda address: address != "10.0.0.99")
    monkeypatch.setattr(host.wireguard, "why_unfit", lambda: "")
    monkeypatch.setattr(host.wireguard, "_INTERFACES", folder)
    monkeypatch.setattr("volstore.linux.devices.block_devices.read_from_each", model.read)
    monkeypatch.setattr(mappings, "_takes_discards", lambda device: device.name not in model.without_discards)
    monkeypatch.setattr(pool, "TRY_AGAIN_SECONDS", 0)
    monkeypatch.setattr(pool, "START_SECONDS", 0)
    return model
