"""The program that the lab runs: a copy of this checkout, and read-only disks that bring it to the guests.

The copy is made once for each run, so an edit in the checkout doesn't reach a run that has begun.
"""

import compileall
import os
import shlex
import shutil
import subprocess
import sys
from functools import cache, partial
from pathlib import Path

from tests.machines.cache import cached, digest
from tests.real_hosts.host import CHECKOUT, LIBRARIES, PYTHON_NAME
from tests.real_hosts.root import PYTHON

_PRODUCT = ("volstore", "cluster", "deploy")
PLACES = {path: f"/opt/libraries/{number}" for number, path in enumerate(LIBRARIES)}
SITE = f"lib/{PYTHON_NAME}/site-packages"
COMMAND = """#!/opt/volstore/bin/python
import sys
from volstore.cli import main
if sys.argv[1:2] == ["setup"]:  # on a busy machine, a guest's services need longer to start than setup waits for them
    from volstore.setup import services
    services.WAIT_SECONDS = 800
sys.exit(main())
"""
LINK_PYTHON = f"ln -sf /opt/python/bin/{PYTHON_NAME} /usr/local/bin/"
INSTALL = f"""
{LINK_PYTHON}
mkdir -p /opt/volstore/bin /opt/volstore/{SITE}; cd /opt/volstore
echo 'include-system-site-packages = false' > pyvenv.cfg
printf '%s\\n' /opt/source {" ".join(PLACES.values())} > {SITE}/lab.pth
printf %s {shlex.quote(COMMAND)} > bin/volstore
chmod 755 bin/volstore; ln -s /usr/local/bin/{PYTHON_NAME} bin/python
ln -s /opt/volstore/bin/volstore /usr/local/bin/; sync
"""
"""Leaves in a guest what `pip install` would leave, without copying the libraries."""


def _contents(files):
    wanted = sorted(file for file in files if file.is_file() and "__pycache__" not in file.parts)
    return digest([(str(file.relative_to(CHECKOUT)), file.read_bytes()) for file in wanted])


def _releases_in(libraries):
    return sorted(path.name for path in libraries.glob("*.dist-info"))


@cache
def product_version():
    """Changes with the product's code and with its libraries, but not with the tests or the manual."""
    files = (file for name in _PRODUCT for file in (CHECKOUT / name).rglob("*") if file.suffix != ".md")
    return digest((_contents(files), sys.version, [_releases_in(path) for path in LIBRARIES]))


@cache
def source():
    """A folder with the product, and with the tests' helpers, some of which run in guests."""
    helpers = [file for file in (CHECKOUT / "tests").rglob("*.py") if not file.name.startswith("test_")]

    def fill(folder):
        for name in _PRODUCT:
            compileall.compile_dir(CHECKOUT / name, quiet=1)  # A guest can't write there, and compiles slowly.
            shutil.copytree(CHECKOUT / name, folder / name, symlinks=True)
        for file in helpers:
            (copy := folder / file.relative_to(CHECKOUT)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)

    return cached("source", (product_version(), _contents(helpers)), fill)


@cache
def disks():
    """{place in a guest: file of the disk}. LAB_DRIVERS names a folder with CSI drivers that were built elsewhere."""
    return {"/opt/source": cached("disk-opt-source", source(), partial(_pack, source())) / "disk", **other_disks()}


@cache
def other_disks():
    """The disks with Python, with the libraries and with other people's programs."""
    fillers = {place: (_releases_in(path), partial(_pack, path)) for path, place in PLACES.items()}
    fillers["/opt/python"] = ((sys.version, str(PYTHON)), partial(_pack, PYTHON))
    programs = {}
    if restic := shutil.which("restic"):  # Debian 12 has too old a restic. This machine's is linked statically.
        programs["/opt/restic"] = [Path(restic)]
    if drivers := os.environ.get("LAB_DRIVERS"):
        programs["/opt/drivers"] = sorted(Path(drivers).iterdir())
    for place, paths in programs.items():
        fillers[place] = ([(path, path.stat().st_mtime) for path in paths], partial(_pack_copies, paths))
    return {place: cached(f"disk{place.replace('/', '-')}", *filler) / "disk" for place, filler in fillers.items()}


def _pack(content, folder):
    making = ["mke2fs", "-q", "-t", "ext4", "-O", "^has_journal,^metadata_csum", "-d", content, folder / "disk", "4G"]
    subprocess.run(making, stdout=subprocess.DEVNULL, check=True)


def _pack_copies(paths, folder):
    (content := folder / "content").mkdir()
    subprocess.run(["cp", "-aH", *paths, content], check=True)
    _pack(content, folder)
    shutil.rmtree(content)
