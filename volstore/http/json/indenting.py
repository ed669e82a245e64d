"""Indents JSON for `?pretty`, piece by piece: a long list at once would stop the loop, also from a thread.

The text is cut at commas. Each piece is wrapped in the brackets that are open around it, which makes it a document.
That is indented, and the lines of the wrapping are dropped.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from volstore.http.json.scan import without_texts

PIECE = 32 * 1024
"""Bytes indented at a time, unless one string is longer."""

_NO_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))
_CLOSING = bytes.maketrans(b"[{", b"]}")


def indented(document: bytes) -> Iterator[bytes]:
    """The pieces of a valid document, indented by four spaces, with a newline at the end."""
    start, before = 0, b""
    while start < len(document):
        piece, brackets = _piece(document, start)
        after = _still_open(before + brackets)
        wrapped = before[:-1].replace(b"{", b'{"":') + before[-1:] + piece + after[::-1].translate(_CLOSING)
        lines = msgspec.json.format(wrapped, indent=4)
        yield lines.split(b"\n", len(before))[-1].rsplit(b"\n", len(after))[0] + (b",\n" if after else b"\n")
        start, before = start + len(piece) + 1, after


def _piece(document: bytes, start: int) -> tuple[bytes, bytes]:
    """The text from `start` to a comma or the end, and its brackets."""
    size = PIECE
    while True:
        text = bytes(document[start : start + size])
        blank, _, _ = without_texts(text, inside=False)
        end = len(text) if start + size >= len(document) else blank.rfind(b",")
        if end >= 0:
            return text[:end], blank[:end].translate(None, _NO_BRACKETS)
        size *= 2


def _still_open(brackets: bytes) -> bytes:
    while (fewer := brackets.replace(b"[]", b"").replace(b"{}", b"")) != brackets:
        brackets = fewer
    return brackets
