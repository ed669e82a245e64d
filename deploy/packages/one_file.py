"""`make zipapp`: the program with all its libraries in one file, for machines without pip.

It is for machines of this kind, with the version of Python that builds it: some libraries are compiled.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from release import ROOT, install

_PREAMBLE = 'import os; os.environ["PYTHONPATH"] = os.environ["PYTHONPATH"].lstrip(os.pathsep)\n'
"""shiv makes an empty entry of an empty PYTHONPATH, and child processes would take that for the current folder."""


def main(folder: Path) -> None:
    """Pack the wheel that `make dist` left in `folder`, and write the file beside it."""
    target = folder / "volstore.pyz"
    with tempfile.TemporaryDirectory() as temporary, tempfile.TemporaryDirectory() as aside:
        install(folder, "--upgrade", "--target", temporary)  # otherwise pip warns that `bin` exists
        shutil.rmtree(Path(temporary, "bin"))  # scripts for this very folder
        # The agent, drills and `node run` start programs of their own, which must find the libraries, too.
        options = ["--extend-pythonpath", "--reproducible", "--compressed", "--console-script", "volstore"]
        options += ["--python", "/usr/bin/env python{}.{}".format(*sys.version_info)]  # no other one loads them
        preamble = Path(aside, "preamble.py")
        preamble.write_text(_PREAMBLE)
        options += ["--preamble", str(preamble)]
        shiv = [sys.executable, "-m", "shiv", "--site-packages", temporary, *options, "--output-file", str(target)]
        subprocess.run(shiv, check=True)
    print(f"Wrote {target}")


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else ROOT / "dist")
