"""A token takes plain HTTP to another machine only if the user wrote http://."""

import json
from contextlib import suppress

import pytest

from volstore.client import Client, Connection, Unreachable
from volstore.client.connection import DEFAULT_ADDRESS, for_getting_a_token, servers_of
from volstore.client.exchange import Answer
from volstore.client.members import MEMBERS
from volstore.client.over_aiohttp import OverAiohttp


@pytest.mark.parametrize(
    ("connection", "url"),
    [
        (Connection("s1"), "http://s1:4646"),
        (Connection("s1", skip_verify="false"), "http://s1:4646"),
        (Connection("s1", "t"), "https://s1:4646"),
        (Connection("10.0.0.1:80", "t"), "https://10.0.0.1:80"),
        (Connection("127.0.0.1.example.org", "t"), "https://127.0.0.1.example.org:4646"),
        (Connection("localhost", "t"), "http://localhost:4646"),
        (Connection("127.0.0.2:1", "t"), "http://127.0.0.2:1"),
        (Connection("[::1]", "t"), "http://[::1]:4646"),
        (Connection("localhost", cacert="ca.pem"), "https://localhost:4646"),
        (Connection("s1", capath="authorities"), "https://s1:4646"),
        (Connection("s1", client_cert="me.pem"), "https://s1:4646"),
        (Connection("s1", tls_server_name="s"), "https://s1:4646"),
        (Connection("s1", skip_verify="true"), "https://s1:4646"),
        (Connection("http://s1:4646", "t", cacert="ca.pem"), "http://s1:4646"),
    ],
)
def test_what_an_address_means(connection, url):
    assert servers_of(connection) == (url,)


def test_a_login_protects_the_token_that_it_will_get():
    assert for_getting_a_token(Connection("s1,localhost,http://s2")) == Connection(
        "https://s1:4646,http://localhost:4646,http://s2"
    )
    assert for_getting_a_token(Connection("s1", "old")) == Connection("https://s1:4646")


class TellsOfAnother(OverAiohttp):
    """A transport to servers that name the member 10.0.0.2, and answer nothing else."""

    def __init__(self):
        super().__init__(None)
        self.asked = set()

    async def addresses_of(self, host):
        return []

    async def send(self, server, request):
        self.asked.add(server)
        if request.target != MEMBERS:
            raise Unreachable("down", sent=False)
        member = {"Name": "s2.global", "Tags": {"region": "global", "http_addr": "10.0.0.2", "http_port": "4646"}}
        return Answer(server, 200, {"Server": "volstore"}, json.dumps({"Members": [member]}).encode())

    async def pause(self, seconds):
        pass


@pytest.mark.parametrize(
    ("address", "token", "scheme"),
    [
        ("localhost", "t", "https"),
        (DEFAULT_ADDRESS, "t", "https"),
        ("s1", "t", "https"),
        ("https://s1:4646", "", "https"),
        ("localhost", "", "http"),
        ("http://localhost:4646", "t", "http"),
        ("http://s1:4646", "t", "http"),
    ],
)
async def test_the_rule_holds_for_the_members_that_a_client_learns(address, token, scheme):
    transport = TellsOfAnother()
    with suppress(Unreachable):
        await Client(Connection(address, token), patience=0.001, transport=transport).request("GET", "/v1/volumes")
    assert {url for url in transport.asked if "10.0.0.2" in url} == {f"{scheme}://10.0.0.2:4646"}
