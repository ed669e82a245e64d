"""Helpers that the tests of the operator's commands share."""

import stat
from pathlib import Path


def files() -> set[str]:
    return {str(path) for path in Path().rglob("*") if path.is_file()}


def mode(name: str) -> int:
    return stat.S_IMODE(Path(name).stat().st_mode)
