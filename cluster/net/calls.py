"""Calls: one question and one answer between two servers that needn't belong to the same cluster.

    acceptor → caller   invitation, as in a handshake
    caller   → acceptor call
    caller   → acceptor news: the caller's name, and what it says of itself
    acceptor → caller   news: the same of the acceptor, which has heard the caller by then

Certificates prove the names, as in a handshake. `cluster.member.succession` decides what to believe.
"""

from collections.abc import Callable

from cluster.net import handshake
from cluster.net.frames import Decoder, FrameError, FrameLimits, encode
from cluster.net.greeting import read_frame
from cluster.net.handshake import Identity, Refuse
from cluster.ports import Stream

Hear = Callable[[str, bytes], bytes]
"""Takes a caller's proven name and its news, and returns the news to answer with."""

_LIMITS = FrameLimits(max_bytes=256 << 10, max_items=8, keep_alives=False)


async def call(stream: Stream, name: str, news: bytes) -> tuple[Identity, bytes | None]:
    """Call as the member `name`. Returns who listens there, and its news. The news is None if that server takes no
    calls, as those of an earlier version don't. Raises FrameError or OSError. The caller bounds the time."""
    decoder = Decoder(handshake.LIMITS)
    invitation = handshake.read_invitation(await read_frame(stream, decoder))
    if isinstance(invitation, Refuse):
        raise ConnectionError(invitation.reason)
    who = invitation.card.identity
    _check_name(stream, who.name)
    stream.write(encode([handshake.CALL], _LIMITS) + encode(["news", name, news], _LIMITS))
    try:
        await stream.drain()
        return who, (await _read_news(stream, decoder))[1]
    except ConnectionError:
        return who, None


async def answer(stream: Stream, decoder: Decoder, name: str, hear: Hear) -> None:
    """Answer a call, whose first frame has been read, as the member `name`. Raises as `call` does."""
    stream.write(encode(["news", name, hear(*await _read_news(stream, decoder))], _LIMITS))
    await stream.drain()
    await stream.read(1)  # The caller hangs up first, because closing would drop what TLS hasn't sent yet.


async def _read_news(stream: Stream, decoder: Decoder) -> tuple[str, bytes]:
    decoder.limits = _LIMITS
    match await read_frame(stream, decoder):
        case ["news", str(name), bytes(news), *_]:
            _check_name(stream, name)
            return name, news
    raise FrameError("expected 'news', got a frame of another type")


def _check_name(stream: Stream, name: str) -> None:
    if (names := stream.peer_names()) and name not in names:
        raise FrameError(f"it says that it is {name[:64]!r}, and its certificate doesn't")
