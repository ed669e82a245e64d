"""`make pin-base` writes the digest of the manifest that skopeo fetched, and nothing if it fetched none."""

import os
import shutil
import subprocess
import sys
from hashlib import sha256
from pathlib import Path

CONTAINER = Path(__file__).parents[2] / "deploy/container"


def test_the_base_is_pinned_again_and_stays_without_a_registry(tmp_path: Path) -> None:
    file, skopeo = tmp_path / "Containerfile", tmp_path / "skopeo"
    file.write_text((CONTAINER / "Containerfile").read_text())
    for script, code, manifest in (("printf one", 0, b"one"), ("printf two", 0, b"two"), ("exit 1", 1, b"two")):
        skopeo.write_text(f'#!/bin/sh\ncase "$3" in *@*) exit 2;; esac\n{script}\n')
        skopeo.chmod(0o700)
        done = subprocess.run([sys.executable, CONTAINER / "pin_base.py", file], env={"PATH": tmp_path}, check=False)
        assert done.returncode == code
        assert f"ARG DIGEST=sha256:{sha256(manifest).hexdigest()}\nFROM" in file.read_text()


def test_no_stage_is_built_on_a_tag_alone() -> None:
    lines = (CONTAINER / "Containerfile").read_text().splitlines()
    assert {line.split()[1] for line in lines if line.startswith("FROM")} == {"${PYTHON}@${DIGEST}"}


def test_the_first_build_pins_its_base_and_later_ones_keep_it(tmp_path: Path) -> None:
    for name in ("container", "kubernetes"):
        shutil.copytree(CONTAINER.parent / name, tmp_path / "deploy" / name)
    shutil.copy(CONTAINER.parents[1] / "Makefile", tmp_path)
    command = ["make", "-s", "image", "ENGINE=echo", f"PYTHON={sys.executable}"]
    for script in ("printf one", "exit 1"):
        (tmp_path / "skopeo").write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "skopeo").chmod(0o700)
        said = subprocess.check_output(command, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})
        assert b"build -f deploy/container/Containerfile -t volstore -t volstore:" in said
        assert "ARG DIGEST=sha256:" in (tmp_path / "deploy/container/Containerfile").read_text()
