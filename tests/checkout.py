"""What git knows of this tree. A source archive has no history, so the tests that need one skip there."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]


def tracked(*folders):
    """The names of the files that git tracks."""
    if not (ROOT / ".git").exists():
        pytest.skip("there is no history of git here; this test needs a clone")
    try:
        listed = subprocess.run(["git", "-C", ROOT, "ls-files", *folders], capture_output=True, text=True, check=True)
    except FileNotFoundError:
        pytest.skip("there is no git")
    return listed.stdout.splitlines()
