"""Why a connection failed, for people."""

from __future__ import annotations

import os


def reason_of(error: BaseException) -> str:
    """The system's own words. asyncio and aiohttp add the address again, as a tuple, and the error's number."""
    cause = getattr(error, "certificate_error", None) or getattr(error, "os_error", error)  # inside aiohttp's
    if not isinstance(cause, OSError):
        return str(cause) or type(cause).__name__
    number = cause.errno or 0  # below 0 it is that of a name which isn't found
    if number > 0 and type(cause).__module__ != "ssl":  # OpenSSL has its own numbers, and `ssl` is slow to import
        return os.strerror(number)
    if why := getattr(cause, "verify_message", ""):
        return f"certificate verify failed: {why}"
    return cause.strerror or str(cause) or type(cause).__name__
