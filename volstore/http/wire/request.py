"""A request, whichever parser read it, and its parts: body, idempotency key, and the original for forwarding."""

from __future__ import annotations

import asyncio
import hashlib

from multidict import CIMultiDictProxy

from volstore.backup.archive import LAYOUT_HEADER
from volstore.core.store.errors import ApiError
from volstore.core.store.outcomes import Idempotency
from volstore.http.json.parameters import Parameters
from volstore.http.json.reader import PIECE_BYTES
from volstore.http.limits.capacity import Share
from volstore.http.server.call import Origin
from volstore.http.server.declaration import Endpoint
from volstore.http.server.forward import HOPS_HEADER
from volstore.http.server.settings import HttpSettings

MOST_HEADERS = 100
_LONGEST_KEY = 255
SECRETS_HEADER = "X-Nomad-CSI-Secrets"
_WHO_ASKS = ("X-Nomad-Token", "Authorization", "X-Request-Id", SECRETS_HEADER)
_HOW_TO_ANSWER = ("Accept", "Last-Event-ID", "User-Agent", LAYOUT_HEADER)


class Request:
    """An HTTP request. `target` is its path and query as they were sent, and `remote` is the client's address without
    its port.

    A plain request is complete, has its `body`, and has each header once. The others are a subclass
    (`over_aiohttp.py`), and `receive` reads their bodies.
    """

    __slots__ = ("body", "headers", "method", "remote", "target")
    is_plain = True

    def __init__(self, method: str, target: str, headers: CIMultiDictProxy[str], body: bytes, remote: str = "") -> None:
        self.method = method
        self.target = target
        self.headers = headers
        self.body = body
        self.remote = remote

    def check_head(self, settings: HttpSettings) -> None:
        """Raise ApiError if the head exceeds a limit.

        The fast path never accepts such a head, so there is nothing to check here.
        """

    def has_body(self) -> bool:
        return bool(self.body)

    async def receive(self, endpoint: Endpoint, limit: int, body_deadline: float, share: Share) -> bytes:
        """The whole body: at most `limit` bytes, within `body_deadline` seconds, counted in `share`."""
        if len(self.body) > limit:
            raise too_large(limit)
        share.add(self.body)
        return self.body


def too_large(limit: int) -> ApiError:
    return ApiError(413, f"validation: the body is larger than {limit} bytes")


def idempotency_keys(request: Request, query: Parameters) -> list[str]:
    """All of the request's Idempotency-Keys: from headers and from `idempotency_token`, which Nomad's clients send."""
    keys = request.headers.getall("Idempotency-Key", ())
    token = query.text("idempotency_token")
    return list(dict.fromkeys((*keys, token))) if token else list(keys)


def wants_absence(request: Request) -> bool:
    """Whether the request has `If-None-Match: *`. Other tags match nothing, as no answer has an ETag."""
    if "If-None-Match" not in request.headers:
        return False
    return any(tag.strip(' \t"') == "*" for line in request.headers.getall("If-None-Match") for tag in line.split(","))


async def idempotency_of(keys: list[str], request: Request, path: str, raw_query: str, body: bytes) -> Idempotency:
    """The client's key, with the hash of the whole request."""
    key = keys[0]
    if len(keys) > 1 or not key or not key.isprintable() or len(key.encode(errors="replace")) > _LONGEST_KEY:
        raise ApiError(
            400, f"validation: the Idempotency-Key must be one of 1 to {_LONGEST_KEY} bytes without control characters"
        )
    digest = hashlib.sha256()
    for part in (request.method, path, raw_query):
        digest.update(part.encode(errors="surrogateescape") + b"\0")
    if len(body) > PIECE_BYTES:
        await asyncio.get_running_loop().run_in_executor(None, digest.update, body)
    else:
        digest.update(body)
    return Idempotency(caller="anonymous", key=key, request_hash=digest.digest())


def origin_of(request: Request, path: str, raw_query: str) -> Origin:
    hops = request.headers.get(HOPS_HEADER, "")
    return Origin(
        request.method,
        f"{path}?{raw_query}" if raw_query else path,
        {name: request.headers[name] for name in (*_WHO_ASKS, *_HOW_TO_ANSWER) if name in request.headers},
        int(hops) if hops in ("1", "2") else 0,
    )
