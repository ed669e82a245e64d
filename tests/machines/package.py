"""Debian packages of this checkout and of a release, for the guests.

They have the code, the units and the scripts that `make deb` packs. The libraries stay on the guests' read-only disks,
because unpacking them would take a guest minutes.
"""

import compileall
import py_compile
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.machines import program
from tests.machines.cache import cached
from tests.real_hosts.host import CHECKOUT, PYTHON_NAME
from tests.releases import trees

_AROUND_THE_PROGRAM = """import pathlib, re, sys, deb
deb.PYTHON, root = sys.executable, pathlib.Path(sys.argv[1])
deb._install_around_it(root)
deb._describe(root, sys.argv[2], "amd64")
control = root / "DEBIAN/control"
control.write_text(re.sub(r"python3 [(].*?[)], ", "", control.read_text()))"""
"""The packages up to 0.7.1 depend on Debian's Python, but here they run on the Python of the tests."""


def of_checkout():
    return cached("package", program.product_version(), lambda folder: _build(CHECKOUT, "1:0", folder)) / "volstore.deb"


def of_release(commit, version):
    def fill(folder):
        with tempfile.TemporaryDirectory() as tree:
            _build(trees.check_out(commit, Path(tree)), version, folder)

    return cached(f"package-{commit}", version, fill) / "volstore.deb"


def copy(guest, file, to):
    """The package reaches the guest on a shared disk. The guest also gets the Python that the package asks for."""
    guest.sh(program.LINK_PYTHON)
    with guest.shared_disks[1].open("r+b") as disk:
        size = disk.write(file.read_bytes())
    guest.sh(f"dd if=/dev/disk/by-id/virtio-shared1 bs=1M iflag=direct | head -c {size} >{to}")


def _build(tree, version, folder):
    root = folder / "root"
    home = root / "opt/volstore"
    for name in ("volstore", "cluster"):
        shutil.copytree(tree / name, home / program.SITE / name, ignore=shutil.ignore_patterns("__pycache__"))
    unchecked = py_compile.PycInvalidationMode.UNCHECKED_HASH
    compileall.compile_dir(home, quiet=1, stripdir=str(root), prependdir="/", invalidation_mode=unchecked)
    (home / program.SITE / "lab.pth").write_text("".join(f"{place}\n" for place in program.PLACES.values()))
    (home / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    (home / "bin").mkdir()
    (home / "bin/python").symlink_to(f"/usr/local/bin/{PYTHON_NAME}")
    (home / "bin/volstore").write_text(program.COMMAND)
    (home / "bin/volstore").chmod(0o755)
    trees.python(tree, tree / "deploy/packages", "-c", _AROUND_THE_PROGRAM, root, version, timeout=600)
    subprocess.run(["dpkg-deb", "-Znone", "--build", root, folder / "volstore.deb"], capture_output=True, check=True)
    shutil.rmtree(root)
