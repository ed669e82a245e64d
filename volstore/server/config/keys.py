"""Encryption keys of a server's files and of backups: read from a file or a variable, created, and rotated."""

from __future__ import annotations

import base64
import binascii
import os
from collections.abc import Mapping
from pathlib import Path

import structlog

from cluster.storage.sealing import KEY_BYTES, Keyring, key_id_of, key_name
from volstore.common.private_files import create_private, replace_private
from volstore.common.text import bare_token
from volstore.common.text_files import Unreadable, read_text
from volstore.server.config.settings import KEYS_VARIABLE

_HEADER = (
    "# Keys of volstore: the first encrypts, the others only decrypt what they encrypted before. Secret.\n"
    "# Without its key nothing can be decrypted: the other members still have a server's data, nobody has a backup's.\n"
)

BOOTSTRAP_RESET_FILE = "acl-bootstrap-reset"
"""A file in the data directory. It holds the index that a refused bootstrap names, and allows one more bootstrap, as
Nomad's file of this name does."""

_SEALED_ONLY = "sealed-only"
"""Earlier versions needed this line among the keys to refuse a clear directory. Now that always holds."""

_log = structlog.get_logger("volstore.encryption")


class KeysError(Exception):
    """The keys can't be used or written; the text says why, and contains none of them."""


def data_keys(file: Path | None, environ: Mapping[str, str]) -> list[bytes]:
    """The keys in `file`, otherwise those in the variable, the current one first; empty if neither is set.

    Raises KeysError.
    """
    if file is None:
        text, where = environ.get(KEYS_VARIABLE, "").replace(",", "\n"), f"variable {KEYS_VARIABLE}"
        return _parsed(text, where) if text else []
    if environ.get(KEYS_VARIABLE):
        raise KeysError(f"encryption_key_file and the variable {KEYS_VARIABLE} both give keys: give one of them")
    return _read_and_warn(file)


def data_keyring(file: Path | None, environ: Mapping[str, str]) -> Keyring:
    """The keyring of `data_keys`. Raises KeysError."""
    return Keyring(data_keys(file, environ))


def reset_text(keys: Keyring, index: int) -> str:
    """The content of BOOTSTRAP_RESET_FILE. A key signs it: otherwise write access to the directory would still give
    a management token."""
    if not keys.current:
        return str(index)
    return f"{index} {keys.derived(keys.current, b'bootstrap reset %d' % index).hex()}"


def backup_keys(file: Path | None) -> list[bytes]:
    """The keys for backups, the current one first; they only come from a file. Raises KeysError."""
    return [] if file is None else _read_and_warn(file)


def backup_keyring(file: Path | None) -> Keyring:
    """The keyring for backups; empty without a file. Raises KeysError."""
    return Keyring(backup_keys(file))


def _read_and_warn(file: Path) -> list[bytes]:
    """Warn if other users can read the file: a group may read root's, as Kubernetes gives them. Raises KeysError."""
    keys = read_keys(file)
    about = file.stat()
    if about.st_mode & (0o037 if about.st_uid == 0 else 0o077):
        _log.warning("keys_readable_by_others", file=str(file), mode=f"{about.st_mode & 0o777:o}")
    return keys


def read_keys(file: Path) -> list[bytes]:
    """Read one base64 key per line; empty lines and lines that begin with # don't count. Raises KeysError."""
    try:
        return _parsed(read_text(file, f"the keys in {file}"), str(file))
    except Unreadable as error:
        raise KeysError(str(error)) from None


def names(file: Path) -> list[str]:
    """The names of the keys in the file, in order. Raises KeysError."""
    return [key_name(key_id_of(key)) for key in read_keys(file)]


def new_key() -> bytes:
    return os.urandom(KEY_BYTES)


def create_keys(file: Path) -> str:
    """Write a file with one new key, and return its name. Raises KeysError if the file exists or can't be written."""
    key = new_key()
    try:
        create_private(file, keys_text([key]))
    except FileExistsError:
        raise KeysError(f"{file} exists already and is not overwritten") from None
    except OSError as error:
        raise KeysError(f"can't write {file}: {error.strerror}") from None
    return key_name(key_id_of(key))


def rotate_keys(file: Path) -> str:
    """Put a new key before the others in the file, and return its name.

    Raises KeysError; then the file is unchanged.
    """
    keys = [new_key(), *read_keys(file)]
    try:
        replace_private(file, keys_text(keys), like=file.stat())  # root may do this for the server's user
    except OSError as error:
        raise KeysError(f"can't write {file}: {error.strerror}") from None
    return key_name(key_id_of(keys[0]))


def _parsed(text: str, where: str) -> list[bytes]:
    keys = []
    for number, line in enumerate(text.splitlines(), 1):
        word = bare_token(line.strip())
        if word in ("", _SEALED_ONLY) or word.startswith("#"):
            continue
        try:
            key = base64.b64decode(word, validate=True)
        except (binascii.Error, ValueError):
            key = b""
        if len(key) != KEY_BYTES:
            raise KeysError(f"{where}, line {number}: a key is {KEY_BYTES} random bytes in base64, 44 characters")
        keys.append(key)
    if not keys:
        raise KeysError(f"{where} holds no key: create one with `volstore keys create FILE`")
    try:
        Keyring(keys)
    except ValueError as error:
        raise KeysError(f"{where}: {error}") from None
    return keys


def keys_text(keys: list[bytes]) -> bytes:
    """The content of a file with these keys."""
    return (_HEADER + "".join(base64.b64encode(key).decode() + "\n" for key in keys)).encode()
