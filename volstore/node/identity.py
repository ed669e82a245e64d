"""This node's identity: an ID and a secret, drawn at its first start and stored in its state directory."""

from __future__ import annotations

import secrets
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from volstore.common.private_files import replace_private

NODE_ID = "node-id"


@dataclass(frozen=True, slots=True)
class Identity:
    id: str
    secret: str = field(repr=False)


class IdentityError(Exception):
    """The state directory can't be used."""


def load_identity(directory: Path) -> Identity:
    """The identity in this directory; a new one if there is none. Raises IdentityError."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        node_id = _read_or_draw(directory / NODE_ID, lambda: str(uuid.uuid4()))
        secret = _read_or_draw(directory / "node-secret", lambda: secrets.token_hex(32))
    except OSError as error:
        raise IdentityError(f"{error.filename or directory} can't be used: {error.strerror}") from None
    return Identity(node_id, secret)


def _read_or_draw(path: Path, draw: Callable[[], str]) -> str:
    with suppress(FileNotFoundError):  # Not `exists`: since Python 3.14 it takes a disk's error for absence.
        if found := path.read_text().strip():
            return found
    drawn = draw()
    replace_private(path, f"{drawn}\n".encode())
    return drawn
