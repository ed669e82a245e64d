"""`volume claim --holder`, and the release of such a claim."""

import asyncio
import os
import shlex
import signal
import sys
from pathlib import Path

import pytest

from tests.registry.core.machine import put_volumes, volume
from volstore.registry.core.claims.named import ReleaseByName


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
        ("claim --wait=1s db1 a1", "--wait needs --holder"),
        ("claim --holder=web --wait=-1s db1", "--wait"),
        ("claim db1 a1 -- true", "a COMMAND needs --holder"),
        ("claim --holder=web --json db1 -- true", "--json doesn't go with"),
        ("release --force db1 web", "HOLDER/NUMBER"),
        ("release db1 web/first", "HOLDER/NUMBER"),
    ],
)
async def test_wrong_arguments_are_refused(cli, arguments, words):
    result = await cli("volume", *arguments.split())
    assert result.code
    assert words in result.stderr


async def test_a_claim_is_for_writing_and_its_wait_names_the_holder(registry, cli):
    assert (await cli("volume", "claim", "--holder=first", "db1")).stdout.endswith("(write)\n")
    refused = await cli("volume", "claim", "--holder=second", "--wait=50ms", "db1")
    assert refused.code == 1
    assert [("holder first" in line, line.split()[0]) for line in refused.stderr.splitlines()] == [
        (True, "Waiting:"),
        (True, "Error"),
    ]


def claims_of(registry):
    return list(registry.state.volume("default", "db1").write_claims.values())


@pytest.fixture
async def start(registry):
    started = []

    async def running(*command, program=(sys.executable, "-m", "volstore"), **streams):
        claim = "volume", "claim", "--holder=web", "--wait=forever", "db1", "--"
        started.append(await asyncio.create_subprocess_exec(*program, *claim, *command, stdout=-1, **streams))
        return started[-1]

    yield running
    for process in started:
        if process.returncode is None:
            process.kill()
        await process.communicate()


def lives(pid):
    return Path(f"/proc/{int(pid)}").exists()


async def test_a_command_gets_the_claim_and_leaves_neither_it_nor_a_process(registry, start):
    process = await start("sh", "-c", "sleep 60 & echo $! $VOLSTORE_CLAIM_NUMBER $VOLSTORE_EXTERNAL_ID; exit 7")
    left, *variables = (await process.communicate())[0].split()
    assert (process.returncode, variables, lives(left), claims_of(registry)) == (7, [b"1", b"ext-db1"], False, [])


async def test_a_command_that_does_not_exist_leaves_no_claim(registry, start):
    assert (await (await start("no-such-command")).wait(), claims_of(registry)) == (127, [])


async def test_a_signal_ends_a_wait_and_is_handed_on_to_a_command(registry, start):
    holder = await start("sh", "-c", "trap 'exit 9' TERM; echo; while :; do sleep 1; done")
    await holder.stdout.readline()
    waiter = await start("true")
    while len(registry.watch) < 3:  # noqa: ASYNC110  # The holder is one waiter, and a request for a turn two.
        await asyncio.sleep(0.01)
    for process, code in ((waiter, 128 + signal.SIGTERM), (holder, 9)):
        os.kill(process.pid, signal.SIGTERM)
        assert await process.wait() == code
    assert claims_of(registry) == []


async def test_a_command_that_loses_its_claim_is_stopped_even_if_it_ignores_the_signal(registry, start):
    process = await start("sh", "-c", "trap '' TERM; setsid sleep 60 & echo $!; sleep 60")
    escaped = await process.stdout.readline()
    registry.apply(ReleaseByName("default", "db1", "web", claims_of(registry)[0].number, force=True))
    assert (await process.wait(), lives(escaped)) == (75, False)


async def test_a_warning_that_nobody_reads_does_not_end_the_claim(registry, start):
    code = "import volstore.client.rows as rows, runpy; rows.SILENCE_SECONDS = 0; "
    code += "runpy.run_module('volstore', run_name='__main__')"
    reading, writing = os.pipe()
    os.close(reading)
    process = await start(
        "sh", "-c", "sleep 2; echo done; exit 7", program=(sys.executable, "-c", code), stderr=writing
    )
    os.close(writing)
    assert ((await process.communicate())[0], process.returncode, claims_of(registry)) == (b"done\n", 7, [])


@pytest.mark.skipif(os.geteuid() != 0, reason="becoming another user needs root")
async def test_the_claim_outlasts_a_process_that_can_not_be_signalled(registry, start):
    program = "setpriv", "--bounding-set=-kill", "--inh-caps=-kill", sys.executable, "-m", "volstore"
    script = "exec 3<&0; setpriv --reuid=65534 sh -c 'cat <&3 &'; exit 7"
    process = await start("sh", "-c", script, program=program, stdin=-1, stderr=-1)
    assert b"can't signal process" in await process.stderr.readline()
    assert len(claims_of(registry)) == 1
    process.stdin.close()
    assert (await process.wait(), claims_of(registry)) == (7, [])
