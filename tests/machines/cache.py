"""Keeps what is costly to make, such as prepared guests, from one run to the next."""

import contextlib
import fcntl
import hashlib
import os
import shutil

from tests.machines.image import cache_folder

_VERSIONS = 2
"""So many versions of each thing stay, so that trying a change and undoing it costs one preparation."""


def digest(value):
    return hashlib.sha256(repr(value).encode()).hexdigest()[:12]


def cached(name, version, fill):
    """The folder that `fill(folder)` has filled, now or in an earlier run. It stays while this process lives."""
    versions = cache_folder() / "prepared" / name
    folder = versions / digest(version)
    versions.mkdir(parents=True, exist_ok=True)
    with (versions / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "used").exists():
            if folder.exists():  # An earlier run was interrupted here.
                shutil.rmtree(folder)
            folder.mkdir()
            fill(folder)
        (folder / "used").touch()
        fcntl.flock(os.open(folder, os.O_RDONLY), fcntl.LOCK_SH)
        for old in sorted(filter(os.path.isdir, versions.iterdir()), key=_last_use)[:-_VERSIONS]:
            _remove_unless_used(old)
    return folder


def _last_use(folder):
    return (folder / "used").stat().st_mtime_ns if (folder / "used").exists() else 0


def _remove_unless_used(folder):
    descriptor = os.open(folder, os.O_RDONLY)
    with contextlib.suppress(BlockingIOError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        (folder / "used").unlink(missing_ok=True)
        shutil.rmtree(folder)
    os.close(descriptor)
