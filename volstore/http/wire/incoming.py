"""Reads the parts of a request from either parser: target, body, idempotency key, and the original for forwarding."""

from __future__ import annotations

import asyncio
import hashlib

from aiohttp import HttpVersion10, web
from aiohttp.web_request import BaseRequest

from volstore.backup.archive import LAYOUT_HEADER
from volstore.core.log_format import Idempotency
from volstore.core.store.errors import ApiError
from volstore.http.json.parameters import Parameters
from volstore.http.json.reader import PIECE_BYTES
from volstore.http.limits.capacity import Share
from volstore.http.limits.table import LARGE_INPUT
from volstore.http.server.call import Origin
from volstore.http.server.declaration import Endpoint
from volstore.http.server.forward import HOPS_HEADER
from volstore.http.server.settings import HttpSettings
from volstore.http.wire.connection import headers_too_large, url_too_long
from volstore.http.wire.fast_path import PlainRequest

Incoming = BaseRequest | PlainRequest

_LONGEST_KEY = 255
_LARGE_BODY_DEADLINE = 600.0
_JOINED_APART = 1024 * 1024
"""From this number of bytes on, `bytes.join` lets other threads run."""
_WHO_ASKS = ("X-Nomad-Token", "Authorization", "X-Request-Id")
_HOW_TO_ANSWER = ("Accept", "Last-Event-ID", "User-Agent", LAYOUT_HEADER)


def check_head(request: BaseRequest, settings: HttpSettings) -> None:
    """Checks limits that aiohttp's parser doesn't enforce exactly: it checks headers one by one. Raises ApiError."""
    if request.version < HttpVersion10:  # HTTP/0.9 has no headers, so nothing below would work
        raise ApiError(400, "validation: HTTP/1.1 is spoken here")
    if len(request.raw_path) > settings.max_url_bytes:
        raise ApiError(414, url_too_long(settings))
    if sum(len(name) + len(value) for name, value in request.raw_headers) > settings.max_header_bytes:
        raise ApiError(431, headers_too_large(settings))


def target_of(request: Incoming) -> str:
    """Path and query as sent, also if the request has the whole URL, as for a proxy."""
    target = request.raw_path
    if isinstance(request, PlainRequest):
        return target
    return target.partition("#")[0] if target.startswith("/") else request.rel_url.raw_path_qs


def idempotency_keys(request: Incoming, query: Parameters) -> list[str]:
    """All of the request's Idempotency-Keys: from headers and from `idempotency_token`, which Nomad's clients send."""
    keys = request.headers.getall("Idempotency-Key", ())
    token = query.text("idempotency_token")
    return list(dict.fromkeys((*keys, token))) if token else list(keys)


def wants_absence(request: Incoming) -> bool:
    """Whether the request has `If-None-Match: *`. Other tags match nothing, as no answer has an ETag."""
    if "If-None-Match" not in request.headers:
        return False
    return any(tag.strip(' \t"') == "*" for line in request.headers.getall("If-None-Match") for tag in line.split(","))


async def idempotency_of(keys: list[str], request: Incoming, path: str, raw_query: str, body: bytes) -> Idempotency:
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


def origin_of(request: Incoming, path: str, raw_query: str) -> Origin:
    hops = request.headers.get(HOPS_HEADER, "")
    return Origin(
        request.method,
        f"{path}?{raw_query}" if raw_query else path,
        {name: request.headers[name] for name in (*_WHO_ASKS, *_HOW_TO_ANSWER) if name in request.headers},
        int(hops) if hops in ("1", "2") else 0,
    )


async def receive(request: Incoming, endpoint: Endpoint, limit: int, body_deadline: float, share: Share) -> bytes:
    """Read the whole body: at most `limit` bytes, within `body_deadline` seconds, counted in `share`. A backup has more
    time and isn't counted: few callers may send one, and it is larger than all other bodies together.
    """
    if isinstance(request, PlainRequest):
        if len(request.body) > limit:
            raise too_large(limit)
        share.add(request.body)
        return request.body
    is_backup = endpoint.largest_body > PIECE_BYTES
    within = _LARGE_BODY_DEADLINE if is_backup else body_deadline
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        raise ApiError(400, "validation: this Content-Encoding is not supported; send the body as it is")
    if request.content_length is not None and request.content_length > limit:
        raise too_large(limit)
    if expects_continue(request):
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        request.writer.output_size = 0
    pieces, tail, size = list[bytes](), bytearray(), 0
    try:
        async with asyncio.timeout(within):
            while chunk := await request.content.readany():
                size += len(chunk)
                if size > limit:
                    raise too_large(limit)
                if not is_backup:
                    share.add(chunk)
                if len(tail) + len(chunk) < LARGE_INPUT:
                    tail += chunk  # Tiny pieces would take many times their size.
                else:
                    pieces += bytes(tail), chunk
                    tail.clear()
    except TimeoutError:
        raise ApiError(408, f"the body did not come within {within:g} s") from None
    except web.RequestPayloadError:
        raise ApiError(400, "validation: the body broke off or is not framed as its headers say") from None
    pieces.append(bytes(tail))
    return b"".join(pieces) if size < _JOINED_APART else await asyncio.to_thread(b"".join, pieces)


def has_body(request: Incoming) -> bool:
    return bool(request.body) if isinstance(request, PlainRequest) else request.body_exists


def too_large(limit: int) -> ApiError:
    return ApiError(413, f"validation: the body is larger than {limit} bytes")


def expects_continue(request: BaseRequest) -> bool:
    return request.headers.get("Expect", "").lower() == "100-continue"
