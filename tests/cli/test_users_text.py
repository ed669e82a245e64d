"""Users' text stays text: it steers no terminal, and in a command that we offer it is no option and no shell code."""

import json
import subprocess

import pytest
import yaml

from tests.cli.conftest import write
from volstore.common.text import command_line
from volstore.formats.hcl.volume_file import as_hcl

HOSTILE = "a\x9b31m\x9d0;\x7f\u202e\b\f\x1b[2J\U000e0041 ü 日本 😀"


@pytest.fixture
async def registered(registries, cli, monkeypatch):
    _, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    capability = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": "v", "PluginID": "plugin-id1", "ExternalID": "e", "RequestedCapabilities": [capability]}
    write("v.json", json.dumps({"Volumes": [{**volume, "Context": {"k": HOSTILE}}]}))
    done = await cli("volume", "register", "v.json")
    assert done.code == 0, done.stderr


def is_harmless(output):
    return output.replace("\n", "").isprintable()


@pytest.mark.parametrize(
    ("command", "parse"),
    [
        ("volume status -json v", json.loads),
        ("volume status -output jsonl v", json.loads),
        ("volume status -output yaml v", yaml.safe_load),
        ("operator api /v1/volume/csi/v", json.loads),
        ("volume export -json", lambda text: json.loads(text)["Volumes"][0]),
    ],
)
async def test_forms_for_programs_escape_control_characters_and_keep_the_value(registered, cli, command, parse):
    printed = (await cli(*command.split())).stdout
    assert is_harmless(printed)
    assert "ü 日本 😀" in printed
    assert parse(printed)["Context"] == {"k": HOSTILE}


async def test_an_exported_file_is_harmless_and_gives_the_same_volume(registered, cli):
    printed = (await cli("volume", "export")).stdout
    assert is_harmless(printed)
    write("v.hcl", printed)
    assert (await cli("volume", "deregister", "v")).code == 0
    assert (await cli("volume", "register", "v.hcl")).code == 0
    assert (await cli("volume", "status", "-t", "{{.Context.k}}", "v")).stdout.startswith("a\x9b31m")
    assert json.loads((await cli("volume", "status", "-json", "v")).stdout)["Context"] == {"k": HOSTILE}


def test_hcl_has_only_escapes_that_terraform_knows():
    assert r'"\u0008\u000c\n\U000e0041"' in as_hcl({"ID": "v", "Context": {"k": "\b\f\n\U000e0041"}})


async def test_keys_of_metadata_are_escaped(registered, cli):
    body = json.dumps({"Name": "team", "Meta": {"a\u202eb": "c"}})
    assert (await cli("operator", "api", "-X", "PUT", "-d", body, "/v1/namespace/team")).code == 0
    assert "a\\u202eb = c" in (await cli("namespace", "status", "team")).stdout


@pytest.mark.parametrize("id", ["-help", "-address=127.0.0.1:9", "$(false);'a\"", "*", "ü"])
def test_a_shell_passes_on_the_ids_of_an_offered_command_unchanged(id):
    line = command_line("volume detach", id, "n1", namespace=id)
    script = f'volstore() {{ printf "%s\\n" "$@"; }}; {line}'
    words = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout.splitlines()
    assert words == ["volume", "detach", f"--namespace={id}", "--", id, "n1"]
