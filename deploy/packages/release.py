"""`make dist`: the wheel and the sdist. The same commit gives the same bytes, wherever and whenever they are built."""

import gzip
import io
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
_BUILD = """
import sys
from setuptools import build_meta
target = sys.argv[1]  # setuptools changes the list
build_meta.build_wheel(target)
build_meta.build_sdist(target)
"""


def main(target: Path) -> None:
    """Write both files to `target`. Only files that git knows are packed, as they are in the working tree."""
    epoch = int(git("log", "-1", "--format=%ct"))
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        source, built = Path(folder, "source"), Path(folder, "built")
        for name in git("ls-files", "-z").rstrip("\0").split("\0"):
            _copy(ROOT / name, source / name)
        built.mkdir()
        subprocess.run(
            [sys.executable, "-c", _BUILD, str(built)],
            cwd=source,
            env={**os.environ, "SOURCE_DATE_EPOCH": str(epoch)},
            stdout=subprocess.DEVNULL,
            umask=0o022,
            check=True,
        )
        # The guide and the later steps name packages by patterns, which must find only one.
        for pattern in ("volstore-*.whl", "volstore-*.tar.gz"):
            for older in target.glob(pattern):
                older.unlink()
        for path in sorted(built.iterdir()):
            content = _dated(path, epoch) if path.name.endswith(".tar.gz") else path.read_bytes()
            (target / path.name).write_bytes(content)
            print(f"Wrote {target / path.name}")


def git(*arguments: str) -> str:
    """The output of a git command in this tree."""
    needs = "A package takes its date and its list of files from git"
    if shutil.which("git") is None:
        sys.exit(f"{needs}, so install git.")
    ran = subprocess.run(["git", "-C", str(ROOT), *arguments], stdout=subprocess.PIPE, text=True, check=False)
    if ran.returncode != 0:
        sys.exit(f"{needs}, which can't read {ROOT}. Build in a clone, as the user who owns the clone.")
    return ran.stdout


def install(wheels: Path, *where: str, python: Path | None = None) -> None:
    """Install the wheel in `wheels`, and the libraries that it was tested with, where these options of pip say."""
    for_python = [] if python is None else ["--python", str(python)]
    pip = [sys.executable, "-m", "pip", *for_python, "install"]
    pip += ["--quiet", "--no-compile", "--disable-pip-version-check", *where]
    subprocess.run([*pip, "--require-hashes", "-r", str(Path(__file__).with_name("runtime.lock"))], check=True)
    (wheel,) = wheels.glob("volstore-*.whl")
    subprocess.run([*pip, "--no-deps", "--no-index", str(wheel)], check=True)


def _copy(path: Path, to: Path) -> None:
    """With permissions that don't depend on the umask of the checkout."""
    to.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(path, to, follow_symlinks=False)
    if not path.is_symlink():
        to.chmod(0o755 if os.access(path, os.X_OK) else 0o644)


def _dated(sdist: Path, epoch: int) -> bytes:
    """The archive with every date at `epoch`, without owners, and in order: setuptools writes today's date."""
    packed = io.BytesIO()
    with (
        tarfile.open(sdist) as old,
        gzip.GzipFile("", "wb", mtime=epoch, fileobj=packed) as compressed,
        tarfile.open(fileobj=compressed, mode="w", format=tarfile.PAX_FORMAT) as new,
    ):
        for member in sorted(old.getmembers(), key=lambda member: member.name):
            member.mtime, member.uid, member.gid, member.uname, member.gname = epoch, 0, 0, "", ""
            member.pax_headers = {}
            new.addfile(member, old.extractfile(member) if member.isfile() else None)
    return packed.getvalue()


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist")
