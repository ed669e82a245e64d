"""`make deb`: a package for Debian, with the program and all its libraries in /opt/volstore.

Some libraries are compiled, so the package is for the version of Python that builds it. Debian has no package of that
Python, so debian/preinst looks for it on the host, and links /opt/volstore/python to it.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import manual
from release import ROOT, git, install

from volstore import shipped

_PYTHON = "python{}.{}".format(*sys.version_info)
_HERE = Path(__file__).parent
_HOME = Path("opt/volstore")
_COMPLETIONS = {
    "bash": "usr/share/bash-completion/completions/volstore",
    "zsh": "usr/share/zsh/vendor-completions/_volstore",
    "fish": "usr/share/fish/vendor_completions.d/volstore.fish",
}
_DOCUMENTS = ("CHANGELOG.md", "LICENSE", "README.md", "docs", "deploy/prometheus", "deploy/proxy")


def main(folder: Path) -> None:
    """Pack the wheel that `make dist` left in `folder`, and write the package beside it."""
    (wheel,) = folder.glob("volstore-*.whl")
    # The package's revision grows with each commit, so that apt sees an upgrade.
    version = f"{wheel.name.split('-')[1]}-{int(git('rev-list', '--count', 'HEAD'))}"
    architecture = _output("dpkg", "--print-architecture")
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary, "root")
        root.mkdir(mode=0o755)
        _install_program(root, folder)
        _install_around_it(root)
        _describe(root, version, architecture)
        epoch = git("log", "-1", "--format=%ct").strip()
        subprocess.run(["find", str(root), "-exec", "touch", "-hd", f"@{epoch}", "{}", "+"], check=True)
        for older in folder.glob("volstore_*.deb"):
            older.unlink()
        package = folder / f"volstore_{version}_{architecture}.deb"
        command = ["dpkg-deb", "--root-owner-group", "-Zxz", "--build", str(root), str(package)]
        subprocess.run(command, env={**os.environ, "SOURCE_DATE_EPOCH": epoch}, stdout=subprocess.DEVNULL, check=True)
    print(f"Wrote {package}")


def _install_program(root: Path, wheels: Path) -> None:
    home = root / _HOME
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", "--without-scm-ignore-files", str(home)], check=True)
    install(wheels, python=home / "bin/python")
    # Scripts name the folder in which the environment was made, and links name the Python of this machine.
    for path in list((home / "bin").iterdir()):
        if path.is_symlink():
            path.unlink()
        else:
            path.write_text(path.read_text().replace(str(root), ""))
    (home / "bin/python").symlink_to("../python")
    (home / "pyvenv.cfg").write_text("include-system-site-packages = false\n")
    compiled = ["-m", "compileall", "-q", "-s", str(root), "-p", "/", "--invalidation-mode", "unchecked-hash"]
    subprocess.run([sys.executable, *compiled, str(home / "lib")], check=True)


def _install_around_it(root: Path) -> None:
    """The program's place on PATH, its units and helpers, manual, completions and guides."""
    (root / "usr/bin").mkdir(parents=True)
    (root / "usr/bin/volstore").symlink_to("/" / _HOME / "bin/volstore")
    for file in shipped.files("/lib/systemd/system"):
        path = root / file.path.relative_to("/")
        _write(path, file.text)
        path.chmod(file.mode)
    _write(root / "usr/share/man/man1/volstore.1", manual.page())
    for shell, place in _COMPLETIONS.items():
        _write(root / place, _output(sys.executable, "-m", "volstore", "completion", shell) + "\n")
    for name in _DOCUMENTS:
        _copy(ROOT / name, root / "usr/share/doc/volstore" / Path(name).name)


def _describe(root: Path, version: str, architecture: str) -> None:
    size = sum(path.lstat().st_size for path in root.rglob("*") if not path.is_dir())
    control = (_HERE / "debian/control").read_text()
    _write(root / "DEBIAN/control", control.format(version=version, architecture=architecture, kibibytes=size // 1024))
    settings = [file.path for file in shipped.files("/lib/systemd/system") if file.path.is_relative_to("/etc")]
    _write(root / "DEBIAN/conffiles", "".join(f"{path}\n" for path in settings))
    for script in ("preinst", "postinst", "prerm", "postrm"):
        text = (_HERE / "debian" / script).read_text().replace("@PYTHON@", _PYTHON)
        _write(root / "DEBIAN" / script, shipped.with_plugin_units(text))
        (root / "DEBIAN" / script).chmod(0o755)


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def _copy(path: Path, to: Path) -> None:
    to.parent.mkdir(parents=True, exist_ok=True)
    if path.is_dir():
        shutil.copytree(path, to)
    else:
        shutil.copy(path, to)


def _output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


if __name__ == "__main__":
    os.umask(0o022)
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist")
