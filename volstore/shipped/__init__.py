"""The files that belong on a host beside the program: units, mount helpers, and podman's entry for the volume plugin.

They are written in deploy/. The links in this folder bring them into the wheel.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

HOME = "/opt/volstore"
"""The virtual environment that the files name."""


@dataclass(frozen=True, slots=True)
class File:
    path: Path
    text: str
    mode: int


def files(units: str = "/etc/systemd/system", home: str = HOME) -> list[File]:
    """All of them, with the units in the directory `units`, for a program in the virtual environment `home`."""
    places = (
        ("systemd", units, 0o644),
        ("helpers", "/sbin", 0o755),
        ("podman", "/etc/containers/containers.conf.d", 0o644),
    )
    return [
        File(Path(directory, source.name), source.read_text().replace(HOME, home), mode)
        for folder, directory, mode in places
        for source in sorted(Path(__file__).parent.glob(f"{folder}/*"))
    ]
