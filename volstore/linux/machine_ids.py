"""Tells this machine from its clones, so that a copied directory can't make two machines the same node or server."""

import os
from contextlib import suppress
from pathlib import Path

_FIRMWARE, _SYSTEM = Path("/sys/class/dmi/id/product_uuid"), Path("/etc/machine-id")
_CREDENTIAL, _NONE = "product_uuid", "none"
"""Only root can read the firmware's ID, so volstore.service passes it as this credential, or else this word."""


def machine_ids() -> dict[str, str]:
    """Return the IDs that this process can read, by their kind. The firmware's ID comes first, because cloned machines
    often keep the same /etc/machine-id."""
    credentials = os.environ.get("CREDENTIALS_DIRECTORY")
    firmware = _read(_FIRMWARE) or (_read(Path(credentials, _CREDENTIAL)) if credentials else "")
    return {kind: id for kind, id in (("firmware", firmware), ("system", _read(_SYSTEM))) if id not in ("", _NONE)}


def machine() -> str:
    """Return the ID that identifies this machine best, or "" if it has none."""
    return next(iter(machine_ids().values()), "")


def _read(path: Path) -> str:
    with suppress(OSError):
        return path.read_text().strip()
    return ""
