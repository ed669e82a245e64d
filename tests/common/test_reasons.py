"""Whoever fails to connect says why in the system's words, without those of Python and its libraries."""

import socket
import ssl
from collections.abc import Iterator

import pytest

from volstore.client import Unreachable
from volstore.client.exchange import Request
from volstore.client.over_aiohttp import OverAiohttp
from volstore.common.reasons import reason_of
from volstore.registry.api.login.provider import ProviderError, ask
from volstore.registry.http.server.members import MembersClient, MemberUnreachable


@pytest.fixture
def closed() -> Iterator[str]:
    """An address at which nobody listens."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{taken.getsockname()[1]}"


async def test_a_member_says_why_another_one_does_not_answer(closed: str) -> None:
    members = MembersClient()
    with pytest.raises(MemberUnreachable, match=r"^Connection refused$"):
        await members.ask(closed, "/", seconds=30)
    await members.close()


async def test_a_login_says_why_its_provider_does_not_answer(closed: str) -> None:
    with pytest.raises(ProviderError, match=r"can't be asked: Connection refused$"):
        await ask(f"http://{closed}/token")


async def test_a_client_says_why_its_server_does_not_answer(closed: str) -> None:
    transport = OverAiohttp(None)
    with pytest.raises(Unreachable, match=f"{closed}: Connection refused; is the server running"):
        await transport.send(f"http://{closed}", Request("GET", "/", {}))
    await transport.close()


def test_the_numbers_of_tls_and_of_names_are_not_the_systems() -> None:
    assert reason_of(socket.gaierror(socket.EAI_NONAME, "Name or service not known")) == "Name or service not known"
    assert reason_of(ssl.SSLError(1, "[SSL] record layer failure")) == "[SSL] record layer failure"
    assert reason_of(ConnectionResetError()) == "ConnectionResetError"
