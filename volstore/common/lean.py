"""Saves time and memory at imports."""

from __future__ import annotations

import ctypes
import importlib
import os
import sys


def import_structlog_alone() -> None:
    """Import structlog without its optional imports: rich for colourful tracebacks (4 MiB, and a twentieth of a start)
    and greenlet (1 MiB). No daemon needs them."""
    absent = [name for name in ("rich", "greenlet") if name not in sys.modules]
    for name in absent:
        sys.modules[name] = None  # type: ignore[assignment]  # Python's own way to say that it can't be imported
    try:
        importlib.import_module("structlog")
    finally:
        for name in absent:
            del sys.modules[name]


def import_aiohttp_without_authorities() -> None:
    """Import aiohttp without the system's file of certificate authorities: it reads that twice, in a seventh of a
    start. Afterwards each HTTPS request must bring its own context instead of `ssl=True`."""
    importlib.import_module("mimetypes").knownfiles.clear()  # It would read the system's types too, for serving files.
    before = os.environ.get("SSL_CERT_FILE")
    os.environ["SSL_CERT_FILE"] = os.devnull
    try:
        importlib.import_module("aiohttp")
    finally:
        if before is None:
            del os.environ["SSL_CERT_FILE"]
        else:
            os.environ["SSL_CERT_FILE"] = before


def give_memory_back() -> None:
    """Return memory that was only needed for imports to the system: 2 MiB without cached bytecode, as in many
    containers."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):  # only glibc has it
        trim(0)
