"""The errors of requests, each with a text of one line."""

from __future__ import annotations

from typing import Protocol

from volstore.common.reasons import reason_of

_REVOKED = 23
"""OpenSSL's X509_V_ERR_CERT_REVOKED."""


class ClientError(Exception):
    """The request failed; the text says why in one line."""


class BadAddress(ClientError):
    """The server's address, its certificate, our token or one of our files can't be used: repeating won't help."""


class Unreachable(ClientError):
    """No answer came. `sent`: the request may have arrived, so a write may still be applied."""

    def __init__(self, text: str, *, sent: bool = True) -> None:
        super().__init__(text)
        self.sent = sent


class HttpError(ClientError):
    """The server answered `status` and `text`. `reason` is a code for programs to decide by, or ""."""

    def __init__(self, status: int, text: str, reason: str = "") -> None:
        super().__init__(f"{text or 'no text'} ({status})")
        self.status = status
        self.text = text
        self.reason = reason

    def __reduce__(self) -> tuple[object, ...]:
        """Pools of processes pickle errors."""
        return type(self), (self.status, self.text), self.__dict__


class BadAnswer(ClientError):
    """The answer is invalid: the server is neither volstore nor Nomad."""


class OperationFailed(ClientError):
    """An operation ended without success; the text says why. `state`: failed, cancelled or leaked."""

    def __init__(self, text: str, state: str = "failed") -> None:
        super().__init__(text)
        self.state = state


# The errors that transports raise when a request isn't answered.


class _Request(Protocol):
    """What their texts need of an `exchange.Request`."""

    @property
    def method(self) -> str: ...

    @property
    def seconds(self) -> float: ...


def refused(server: str, error: OSError, *, sent: bool) -> ClientError:
    """There is no connection, or no longer one."""
    if getattr(error, "verify_code", 0) == _REVOKED:
        return BadAddress(f"can't trust {server}: {error.strerror}")
    if why := getattr(error, "verify_message", ""):  # an ssl.SSLCertVerificationError
        return BadAddress(
            f"can't trust {server}: {why}; name the authority that signed its certificate with --ca-cert FILE "
            "or VOLSTORE_CACERT"
        )
    if server.startswith("https:") and getattr(error, "reason", "") == "WRONG_VERSION_NUMBER":
        return BadAddress(f"{server} speaks no HTTPS; write http:// in the address")
    return Unreachable(f"can't reach {server}: {reason_of(error)}; is the server running there?", sent=sent)


def silent(server: str, request: _Request, *, sent: bool) -> Unreachable:
    if not sent:
        return Unreachable(f"{server} took no connection in time; is there a firewall before it?", sent=False)
    return Unreachable(f"{server} did not answer within {request.seconds:g}s{_effect(request)}")


def closed(server: str, request: _Request) -> Unreachable:
    hint = (
        "; does it speak HTTPS? Then write https:// in the address" if server.startswith("http:") else _effect(request)
    )
    return Unreachable(f"{server} closed the connection without an answer{hint}")


def broken(server: str, request: _Request, what: str = "broke off the answer") -> Unreachable:
    return Unreachable(f"{server} {what}{_effect(request)}")


def unsendable() -> BadAddress:
    """The text doesn't show the invalid characters: they may be part of the token."""
    return BadAddress("the token or the address holds characters that HTTP can't carry")


def _effect(request: _Request) -> str:
    return "" if request.method == "GET" else "; the request may still take effect"
