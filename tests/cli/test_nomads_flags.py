"""Flags of today's Nomad that scripts use: each does its work, or says why it can't."""

import asyncio
import json
import sys

import pytest

from tests.cli.conftest import Cli, Registries, write
from tests.registry.core.machine import controller, node, put_node, volume
from tests.registry.http.conftest import stub
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.core.volumes.commands import RegisterVolumes


@pytest.fixture
async def registry(registries: Registries, monkeypatch: pytest.MonkeyPatch) -> InProcessRegistry:
    made, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", f"http://127.0.0.1:1,{url}")
    return made


async def test_any_request_takes_a_filter_and_headers_and_shows_no_token(registry: InProcessRegistry, cli: Cli) -> None:
    asked = ("operator", "api", "-token=hush", "-H", "x-a: b", "-region=x", "plugins?type=csi&region=global")
    found = await cli(*asked, "-verbose", "-filter", 'ID == "none"')
    assert (found.code, found.stdout) == (0, "[]\n"), found.stderr
    assert "> X-Nomad-Token: [REDACTED]\n> X-A: b\n< 200 OK\n" in found.stderr
    assert (await cli(*asked, "-dryrun")).stdout == (
        "curl -X GET -H 'X-A: b' --globoff 'http://127.0.0.1:1/v1/plugins?type=csi&region=global' "
        '-H "X-Nomad-Token: ${VOLSTORE_TOKEN:-$NOMAD_TOKEN}"\n'
    )


async def test_any_request_takes_a_piped_body_and_prints_a_stream_as_it_comes(registry: InProcessRegistry) -> None:
    command, pipe = (sys.executable, "-m", "volstore", "operator", "api"), asyncio.subprocess.PIPE
    writer = await asyncio.create_subprocess_exec(*command, "-X", "PUT", "namespace/piped", stdin=pipe)
    await writer.communicate(b'{"Name": "piped"}')
    assert registry.state.namespace("piped") is not None
    reader = await asyncio.create_subprocess_exec(*command, "event/stream", stdout=pipe)
    try:
        assert reader.stdout is not None
        assert await asyncio.wait_for(reader.stdout.readline(), 30) == b"{}\n"
    finally:
        reader.kill()
        await reader.communicate()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("volume delete -type csi -force x", "volstore volume deregister"),
        ("node status -stats x", "not their use"),
    ],
)
async def test_a_flag_that_is_not_here_names_what_to_do(cli: Cli, words: str, said: str) -> None:
    result = await cli(*words.split())
    assert (result.code != 0, said in result.stderr) == (True, True), result.stderr


async def test_colours_can_be_forced(registry: InProcessRegistry, cli: Cli) -> None:
    for words in (("plugin", "status"), ("plugin", "status", "plugin-id1")):
        assert "\x1b[1m" in (await cli(*words, "-force-color")).stdout
        assert "\x1b" not in (await cli(*words)).stdout


async def test_a_report_names_the_allocations_that_were_refused(registry: InProcessRegistry, cli: Cli) -> None:
    write("fleet.json", json.dumps({"Allocations": [stub("a1"), stub("a2", JobID="")]}))
    result = await cli("node", "report", "fleet.json")
    assert (result.code, result.stdout) == (1, "Reported 0 nodes and 1 allocations\n")
    assert "allocation a2: validation: missing job id" in result.stderr


async def test_a_verbose_list_has_the_disks_of_its_volumes(registry: InProcessRegistry, cli: Cli) -> None:
    registry.apply(put_node(node(controller_plugins={"p": controller()})))
    registry.apply(RegisterVolumes((volume("a", external_id="disk-a"), volume("b", external_id="disk-b"))))
    result = await cli("volume", "status", "-verbose", "-namespace=*", "-filter", "ID == a")
    assert result.stdout.endswith(" Nodes\ndisk-a       OK (registered as default/a)  <none>\n"), result


async def test_the_log_of_an_unknown_member_is_not_taken_for_anothers(registry: InProcessRegistry, cli: Cli) -> None:
    result = await cli("monitor", "-server-id=x")
    assert (result.code, result.stderr) == (1, 'No server "x" can be reached; there are server1\n')


@pytest.mark.parametrize(
    ("flags", "variables", "shown"),
    [
        (["-tls-skip-verify"], {}, "--insecure "),
        ([], {"NOMAD_SKIP_VERIFY": "1", "NOMAD_CAPATH": "d"}, "--capath d --insecure "),
        (["-tls-skip-verify=false"], {"NOMAD_SKIP_VERIFY": "true"}, ""),
        (["-ca-path=d"], {"NOMAD_CACERT": "f"}, "--capath d "),
        (["-ca-path=d", "-ca-cert=f"], {}, "--cacert f "),
    ],
)
async def test_flags_of_trust_win_over_variables(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, flags: list[str], variables: dict[str, str], shown: str
) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    found = await cli("operator", "api", "-dryrun", *flags, "plugins")
    assert found.stdout.startswith(f"curl -X GET {shown}--globoff"), found.stderr
