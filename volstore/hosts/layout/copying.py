"""Copies an application's present data to its service's volumes, so that no service ever starts on a part of it.

The files first go into the folder UNFINISHED at the top of their volume. While the main volume has that folder, no host
starts the service. Once all files are on the disks, the main volume gets a list of where they belong, and renames bring
them there. So after a crash, a copy without that list is thrown away, and a copy with the list is finished. Nothing
here changes an original, or deletes a file outside UNFINISHED. All functions may raise OSError.
"""

import json
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from volstore.common.private_files import replace_private, sync_folder
from volstore.common.text import bytes_text
from volstore.hosts.layout.former import Transfer
from volstore.hosts.run.service import UNFINISHED
from volstore.linux.filesystem import trees
from volstore.linux.filesystem.files import die_with_parent, sync_file_system

_LIST = "whole.json"
_UNPACK = '"$0" export "$1" | tar -x --numeric-owner --xattrs --xattrs-include="*" -C "$2" -- "$3"'


def _output_of(*command: str | Path) -> bytes:
    done = subprocess.run(command, capture_output=True, stdin=subprocess.DEVNULL, preexec_fn=die_with_parent)
    if done.returncode:
        raise OSError(done.stderr.decode(errors="replace").strip().partition("\n")[0] or f"{command[0]} has failed")
    return done.stdout


def has_files(path: str | Path) -> bool:
    """Return whether a path is or has a file or a link. A socket, a device and an empty folder hold no data."""
    skipped = "(", "-name", "lost+found", "-o", "-name", UNFINISHED, ")", "-prune", "-o"
    return os.path.lexists(path) and bool(_output_of("find", path, *skipped, "-type", "f,l", "-print", "-quit"))


def size_of(transfer: Transfer) -> int:
    """Return the space that the files take now, or 0 for a layer, whose size only the copy shows."""
    if transfer.container:
        return 0
    listed = _output_of("find", transfer.source, "-ignore_readdir_race", "-printf", "%i:%k\n")
    return sum(int(line.partition(b":")[2]) for line in set(listed.split())) * 1024


def _state_of(transfers: Sequence[Transfer]) -> list[bytes]:
    """The result changes with each write to the originals."""
    return [_output_of("find", each.source, "-printf", "%i %C@ %s\n") for each in transfers if not each.container]


class Copy:
    """A copy to the volumes that are mounted at `directories`, of which the first is the service's main volume."""

    def __init__(self, directories: Mapping[str, str]) -> None:
        self._tops = {volume: Path(directory) for volume, directory in directories.items()}
        self._list = next(iter(self._tops.values())) / UNFINISHED / _LIST

    def is_occupied(self, transfer: Transfer) -> bool:
        """Return whether the volume has data in the transfer's place. A link on the way there counts as data."""
        top = self._tops[transfer.volume].resolve()
        return (top / transfer.folder).resolve() != top / transfer.folder or has_files(top / transfer.folder)

    def begin(self, transfers: Sequence[Transfer]) -> None:
        """Throw an interrupted copy away, keep the service from starting, and check that the files have room."""
        for volume, top in self._tops.items():
            (top / UNFINISHED).mkdir(mode=0o700, exist_ok=True)
            for left in (top / UNFINISHED).iterdir():
                trees.erase(left)
            sync_folder(top)
            needed, free = sum(size_of(one) for one in transfers if one.volume == volume), shutil.disk_usage(top).free
            if needed > free:
                raise OSError(f"volume {volume} has {bytes_text(free)} free, and the data takes {bytes_text(needed)}")

    def fill(self, engine: str, transfers: Sequence[Transfer]) -> None:
        """Copy the files into UNFINISHED. `transfers` has each folder before those in it."""
        before, staged = _state_of(transfers), dict[Transfer, Path]()
        for number, each in enumerate(transfers):
            staged[each] = place = self._tops[each.volume] / UNFINISHED / str(number)
            if each.container:
                (unpacked := place.with_suffix(".layer")).mkdir()
                _output_of("bash", "-o", "pipefail", "-c", _UNPACK, engine, each.container, unpacked, each.source[1:])
                (unpacked / each.source[1:]).rename(place)
            else:
                _output_of("cp", "-aT", "--", each.source, place)
            for outer in (one for one in transfers[:number] if one.volume == each.volume):
                if each.folder.is_relative_to(outer.folder):
                    _make_room(staged[outer], staged[outer] / each.folder.relative_to(outer.folder), outer, each)
            if not each.folder.name and not place.is_dir():
                raise OSError(f"{each.source} is a file, and can't take the place of the whole volume {each.volume}")
        if _state_of(transfers) != before:
            raise OSError("a program has changed the files during the copy: stop that program")
        for top in self._tops.values():
            sync_file_system(top)

    def commit(self, transfers: Sequence[Transfer]) -> None:
        """Declare the copy whole, and put it into its place."""
        replace_private(self._list, json.dumps([(each.volume, str(each.folder)) for each in transfers]).encode())
        self.finish()

    def finish(self) -> None:
        """Put a whole copy into its place, if there is one."""
        if not self._list.exists():
            return
        for number, (volume, folder) in enumerate(json.loads(self._list.read_bytes())):
            if volume not in self._tops:
                raise OSError(f"an earlier install has copied data for volume {volume}, which this install lacks")
            if os.path.lexists(staged := self._tops[volume] / UNFINISHED / str(number)):
                (self._tops[volume] / folder).parent.mkdir(parents=True, exist_ok=True)
                _move(staged, self._tops[volume] / folder)
        self.end()

    def end(self) -> None:
        """Remove UNFINISHED, so that the service may start. The main volume comes last."""
        for top in reversed(self._tops.values()):
            sync_file_system(top)
            if (top / UNFINISHED).exists():
                trees.erase(top / UNFINISHED)
                sync_folder(top)


def _make_room(top: Path, place: Path, outer: Transfer, inner: Transfer) -> None:
    """Check that the outer copy has nothing in the inner copy's place, apart from a mount point."""
    is_direct = place.resolve() == top.resolve() / place.relative_to(top)
    if is_direct and place != top and place.is_file() and not place.stat().st_size:
        place.unlink()
    if not is_direct or has_files(place):
        raise OSError(f"the files of {outer.source} and {inner.source} would be mixed: bind a folder for each")


def _move(source: Path, target: Path) -> None:
    """Rename a file or a folder. A folder that is there already, such as a volume's top, takes the other's content."""
    if not target.is_dir(follow_symlinks=False):
        source.rename(target)
    elif not source.is_dir(follow_symlinks=False):  # An engine makes a folder in place of a missing file.
        target.rmdir()
        source.rename(target)
    else:
        for entry in source.iterdir():
            _move(entry, target / entry.name)
        os.chown(target, source.stat().st_uid, source.stat().st_gid)
        shutil.copystat(source, target)
