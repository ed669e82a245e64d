"""`volstore ui` leads to the console; a token stays here, and one that is good once goes along."""

from tests.cli.conftest import Cli
from tests.cli.recorded import RecordedServer


async def test_without_a_token_it_is_the_consoles_address(server: RecordedServer, cli: Cli) -> None:
    shown = await cli("ui", "--show")
    assert (shown.code, shown.stdout) == (0, f"{server.url}/ui/\n")


async def test_a_one_time_token_goes_along_and_the_own_one_does_not(server: RecordedServer, cli: Cli) -> None:
    made = {"OneTimeToken": {"OneTimeSecretID": "good-once"}}
    server.will_answer("PUT", "/v1/acl/token/onetime", json=made)
    shown = await cli("ui", "--show", "-token=secret")
    assert shown.stdout == f"{server.url}/ui/#once=good-once\n"
