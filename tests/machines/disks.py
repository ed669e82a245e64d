"""A guest's disks, which have a volatile write cache as real disks do.

nbdkit serves each disk, and its cache filter holds every write back until the guest flushes the disk. A power cut kills
nbdkit, and so loses all of those writes. A real disk may also keep some of them; these disks don't.
"""

import itertools
import json
import os
import signal
import subprocess
import time
from typing import NamedTuple


class Model(NamedTuple):
    """What a guest's disks say about themselves, and the file system of its root. Only a SCSI disk has a time-out."""

    sector_size: int = 512
    has_trim: bool = True
    root: str = "ext4"
    scsi_root: bool = False


USUAL = Model()


def copy_sparse(source, target):
    subprocess.run(["cp", "--sparse=always", source, target], check=True)


class Disk:
    """The guest has it as /dev/disk/by-id/virtio-NAME. It begins empty, or as an overlay of the file `base`."""

    def __init__(self, machine, name, size, base=None):
        self.machine, self.name, self.size, self._base = machine, name, size, base
        self.file = machine.folder / f"{name}.disk"
        self._socket = machine.folder / f"{name}.socket"
        self._server, self._bad_offsets, self._serials = None, (), itertools.count()
        self._is_read_only = self.works = False
        self.erase()

    def erase(self):
        """Makes the disk as new. The guest must be off."""
        self.file.write_bytes(b"")
        if self._base:
            subprocess.run(["qemu-img", "create", "-qf", "qcow2", "-F", "raw", "-b", self._base, self.file], check=True)
        # A file can't grow behind nbdkit, so an overlay gets the room for its tables now.
        os.truncate(self.file, self.size + (2**26 if self._base else 0))
        self._bad_offsets = ()

    def switch_on(self):
        """Returns qemu's arguments for this disk."""
        self.works = True
        ready = self._socket.with_suffix(".pid")
        for left in (ready, self._socket):
            left.unlink(missing_ok=True)
        # The filter "fua" spares the machine's own disk the flushes. The file's holes say nothing about the cache, so
        # "noextents" hides them.
        filters = ["--filter=noextents", "--filter=cache", "--filter=fua"]
        serving = ["file", self.file, "cache=writeback", "fuamode=discard"]
        self._server = self.machine.lab.start_in_hub(
            ["nbdkit", "-f", "--threads=1", "-U", self._socket, "-P", ready, *filters, *serving],
            env={**os.environ, "TMPDIR": str(self.machine.folder)},
        )
        while not ready.exists():
            assert self._server.poll() is None, f"nbdkit didn't start for {self.file}"
            time.sleep(0.02)
        content = {"driver": "nbd", "server": {"type": "unix", "path": str(self._socket)}}
        if self._base:
            content = {"driver": "qcow2", "file": content}
        nodes = [{**content, "node-name": f"{self.name}-content", "discard": "unmap"}, *self._faulty_nodes()]
        sector, trim = self.machine.model.sector_size, "on" if self.machine.model.has_trim else "off"
        device = "virtio-scsi -device scsi-hd" if self._is_scsi else f"virtio-blk,discard={trim},write-zeroes={trim}"
        device += f",id={self.name}-disk,drive={self.name},serial={self.name}"
        device += f",logical_block_size={sector},physical_block_size={sector}"
        return [*(word for node in nodes for word in ("-blockdev", json.dumps(node))), "-device", *device.split()]

    @property
    def _is_scsi(self):
        return self._base and self.machine.model.scsi_root

    @property
    def _device(self):
        return f"{self.name}-disk" + ("" if self._is_scsi else "/virtio-backend")

    def switch_off(self):
        """Under a running guest, the disk loses its cache, and gives only errors until the next `Machine.boot`."""
        self._is_read_only = self.works = False
        if self._server is not None:
            self._server.kill()
            self._server.wait()

    def hang(self):
        """The disk answers no request until the next `Machine.boot`, which also loses its cache."""
        self.works = False
        self._server.send_signal(signal.SIGSTOP)

    def stop_writes(self):
        """Writes wait until the next `Machine.boot`, while reads and flushes go on, as behind a cache."""
        self.works = False
        self.limit(bps_wr=1)

    def limit(self, **rates):
        """Takes the rates of qemu's `block_set_io_throttle`. Without any, the disk is fast again."""
        unlimited = dict.fromkeys(("bps", "bps_rd", "bps_wr", "iops", "iops_rd", "iops_wr"), 0)
        self.machine.ask_qemu("block_set_io_throttle", id=self._device, **unlimited | rates)

    def stop_flushes(self):
        """Flushes wait until the next `Machine.boot`, while reads and writes go on."""
        self.works = False
        command = f'qemu-io -d {self._device} "break flush_to_os flush"'
        said = self.machine.ask_qemu("human-monitor-command", **{"command-line": command})
        assert not said, said

    def wake(self):
        """Ends a hang. Unlike a boot, this keeps the disk's cache."""
        self._server.send_signal(signal.SIGCONT)
        self.works = True

    def turn_read_only(self):
        """Every write fails until the next `Machine.boot`, as on a worn SSD."""
        self._is_read_only, self.works = True, False
        self.set_bad_sectors(*self._bad_offsets)

    def set_bad_sectors(self, *offsets):
        """From now on, also after a boot, exactly the sectors at these bytes can't be read. Unlike a disk that has
        spare sectors, this disk doesn't mend a sector when the guest writes to it."""
        self._bad_offsets = offsets
        if self.machine.is_on:
            faults, top = self._faulty_nodes()
            self.machine.ask_qemu("blockdev-add", **faults)
            self.machine.ask_qemu("blockdev-reopen", options=[top])

    def _faulty_nodes(self):
        """qemu can't change the errors of a node, so the guest has a node on top, which can switch to a new node."""
        errors = [{"event": "read_aio", "iotype": "read", "sector": offset // 512} for offset in self._bad_offsets]
        errors += [{"event": "write_aio", "iotype": "write"}] * self._is_read_only
        name = f"{self.name}-faults{next(self._serials)}"
        faults = {"driver": "blkdebug", "node-name": name, "image": f"{self.name}-content", "discard": "unmap"}
        top = {"driver": "raw", "node-name": self.name, "file": name, "discard": "unmap"}
        return faults | ({"inject-error": errors} if errors else {}), top


FAULTS = {"dies": Disk.switch_off, "hangs": Disk.hang, "turns read-only": Disk.turn_read_only}
STALLS = {"writes": Disk.stop_writes, "flushes": Disk.stop_flushes}
