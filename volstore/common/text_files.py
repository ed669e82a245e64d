"""Reads what people write or save, however their editor or shell saved it: files, tokens and the bodies of requests.

The command line imports this at each start, so it imports no parser before it needs one.
"""

from __future__ import annotations

import codecs
import json
import re
from pathlib import Path
from typing import Any

from volstore.common.text import BYTE_ORDER_MARK, bare_token, syntax_hint

_MARKS = (  # UTF-32's begins like UTF-16's
    (codecs.BOM_UTF32_LE, "UTF-32LE"),
    (codecs.BOM_UTF32_BE, "UTF-32BE"),
    (codecs.BOM_UTF16_LE, "UTF-16LE"),
    (codecs.BOM_UTF16_BE, "UTF-16BE"),
)
_WITHOUT_MARK = {b"x0x0": "UTF-16LE", b"0x0x": "UTF-16BE"}
"""By which of the first four bytes are zero: all of our formats begin with ASCII."""


class Unreadable(ValueError):
    """The message names the cause, and has no part of the text that may be a secret."""


def encoding_of(data: bytes) -> str:
    """UTF-8, unless the first bytes show another form of Unicode."""
    marked = next((name for mark, name in _MARKS if data.startswith(mark)), None)
    return marked or _WITHOUT_MARK.get(b"".join(b"x" if byte else b"0" for byte in data[:4]), "UTF-8")


def decode(data: bytes) -> str:
    """The text without a byte order mark, and with Unix's line ends. Raises Unreadable.

    An encoding that isn't Unicode is refused, as nothing tells which one it is.
    """
    encoding = encoding_of(data)
    try:
        text = data.decode(encoding).lstrip(BYTE_ORDER_MARK)
    except UnicodeDecodeError as error:
        line = data[: error.start].decode(encoding).count("\n") + 1
        raise Unreadable(f"byte {error.start} is not {encoding} (line {line}); save the file as UTF-8") from None
    return text.replace("\r\n" if "\n" in text else "\r", "\n")


def read_text(path: Path, name: str = "") -> str:
    """The text of a file. `name`: what errors call it, if not by its path. Raises Unreadable."""
    try:
        return decode(path.read_bytes())
    except OSError as error:
        raise Unreadable(f"can't read {name or path}: {error.strerror}") from None
    except Unreadable as error:
        raise Unreadable(f"can't read {name or path}: {error}") from None


def parse_toml(text: str, name: object) -> dict[str, Any]:
    """`name`: what errors call the text. Raises Unreadable."""
    import tomllib

    text = re.sub(r"\r\n?", "\n", text)
    try:
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        place = re.search(r"at line (\d+), column (\d+)\)$", str(error))
        line, column = (int(place[1]), int(place[2])) if place else (text.rstrip().count("\n") + 1, 1)
        raise Unreadable(f"{name} is not valid TOML: {error}{syntax_hint(text, (line, column), 'TOML')}") from None


def parse_json(text: str, name: object) -> Any:
    """`name`: what errors call the text. Raises Unreadable."""
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        hint = syntax_hint(text, (error.lineno, error.colno), "JSON") if isinstance(error, json.JSONDecodeError) else ""
        raise Unreadable(f"{name} is no JSON: {error if text.strip() else 'it is empty'}{hint}") from None


def parse_token(text: str, name: object) -> str:
    """The token that is alone in `text`; "" if there is none. `name`: what errors call the text. Raises Unreadable."""
    token = bare_token(text)
    if odd := re.search(r"[^ -~]", token):
        found = "several lines" if odd[0] in "\r\n" else f"the character U+{ord(odd[0]):04X}"
        raise Unreadable(f"{name} has {found}; it must hold the token alone")
    return token
