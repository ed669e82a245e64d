"""`volume claim --holder`, and the release of such a claim."""

import shlex

import pytest

from tests.registry.core.machine import put_volumes, volume


@pytest.fixture
async def registry(registries, monkeypatch):
    made, url = await registries()
    made.apply(put_volumes("default", (volume("db1", plugin_id="plugin-id1"),)))
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    return made


@pytest.mark.parametrize("holder", ["billing-service", "-it's;$(odd)"])
async def test_a_claim_is_shown_and_the_advised_command_takes_it_away(registry, cli, holder):
    claim = "volume", "claim", "--mode=write", f"--holder={holder}", "db1"
    assert (await cli(*claim)).stdout == f"Claimed volume db1 as {holder}/1 (write)\n"
    assert f"{holder}/2" in (await cli(*claim, "--take-over")).stdout
    assert f"{holder}/2" in (await cli("volume", "status", "db1")).stdout.partition("\nClaims\n")[2]
    assert (await cli("volume", "release", "--", "db1", f"{holder}/1")).code == 1

    advice = (await cli(*claim)).stderr.partition("take the claim away with: volstore ")[2].rpartition(") (409)")[0]
    assert (await cli(*shlex.split(advice))).stdout == f"Volume db1 is free of the claim {holder}/2\n"
    assert f"taken away from holder {holder} with number 2" in (await cli("volume", "history", "db1")).stdout


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("claim db1", "either ALLOCATION or --holder"),
        ("claim --holder=web db1 a1", "either ALLOCATION or --holder"),
        ("claim --take-over db1 a1", "--take-over needs --holder"),
        ("release --force db1 web", "HOLDER/NUMBER"),
        ("release db1 web/first", "HOLDER/NUMBER"),
    ],
)
async def test_wrong_arguments_are_refused(cli, arguments, words):
    result = await cli("volume", *arguments.split())
    assert result.code
    assert words in result.stderr
