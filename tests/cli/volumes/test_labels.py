"""Labels in volume files, in `volume status` and in the comparison of backups."""

import pytest

from tests.cli.conftest import write
from volstore.client import Client, Connection, Volume
from volstore.formats.hcl.volume_file import VolumeFileError, parse
from volstore.registry.backup.differences import differences
from volstore.registry.core.state import State

FILE = """
type        = "csi"
id          = "db"
plugin_id   = "plugin-id1"
external_id = "disk"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
"""
BLOCK = 'meta {\n  owner = "a ${b}"\n  "cost centre" = 0420\n  version = 1.10\n  shared = true\n}\n'
LABELS = {"owner": "a ${b}", "cost centre": "0420", "version": "1.10", "shared": "true"}


@pytest.fixture
async def site(registries, cli, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await register(cli, FILE + BLOCK)
    return registry, url


async def register(cli, text):
    write("db", text)
    done = await cli("volume", "register", "db")
    assert done.code == 0, done


def labels(site):
    return site[0].state.volume("default", "db").meta


async def test_a_file_keeps_labels_unless_it_has_the_block(site, cli):
    await register(cli, FILE)
    assert labels(site) == LABELS
    await register(cli, FILE + "meta {}")
    assert labels(site) == {}


@pytest.mark.parametrize("words", ["export db", "export db --json", "export db --secrets", "status --json db"])
async def test_what_a_command_prints_brings_the_labels_back(site, cli, words):
    printed = (await cli("volume", *words.split())).stdout
    await register(cli, FILE + "meta {}")
    await register(cli, printed)
    assert labels(site) == LABELS


async def test_status_shows_labels_and_selects_by_them(site, cli):
    assert "\nMeta\ncost centre = 0420\nowner       = a ${b}\n" in (await cli("volume", "status", "db")).stdout
    await register(cli, FILE.replace('"db"', '"other"').replace('"disk"', '"other"'))
    wide = await cli("volume", "status", "--filter", "Meta.shared == true", "--output", "wide")
    assert wide.stdout.splitlines()[-1].endswith("  cost centre=0420,owner=a ${b},shared=true,version=1.10")
    assert "other" not in wide.stdout
    assert "Meta" not in (await cli("volume", "status")).stdout


async def test_the_python_client_has_labels_also_in_listed_rows(site):
    async with Client(Connection(site[1])) as client:
        assert [row.meta for row in (await client.read(Volume, "db"), *await client.find(Volume))] == [LABELS] * 2


async def test_a_comparison_of_states_names_changed_labels(site, cli):
    states = []
    for block in ('meta { a = "1" }', "meta {}", 'meta { a = "2" }'):
        await register(cli, FILE + block)
        states.append(State.restored([b"".join(site[0].fsm.capture().chunks())]))
    told = [found.detail for pair in (states[:2], states[1:]) for found in differences(*pair)]
    assert told == ["meta: {'a': '1'} → None", "meta: None → {'a': '2'}"]


@pytest.mark.parametrize(
    ("block", "words"), [('meta { a = "1"\na = "2" }', "meta.a is there twice"), ('meta { a = ["1"] }', "meta.a")]
)
def test_a_block_that_is_no_map_of_texts_is_refused(block, words):
    with pytest.raises(VolumeFileError, match=words):
        parse(FILE + block, "db")
