"""`volstore volume export`: its files make the same volumes again, and have secrets only on request."""

import stat
from pathlib import Path

import pytest

from tests.cli.conftest import Cli, Registries, read, write
from tests.cli.recorded import RecordedServer

FULL = """
volume "db.1" {
  type = "csi"
  name = "database ${x}"
  external_id = "vol-1"
  plugin_id = "plugin-id1"
  capacity_min = "10GiB"
  capability {
    access_mode = "single-node-writer"
    attachment_mode = "file-system"
  }
  mount_options {
    fs_type = "ext4"
    mount_flags = ["password=flag"]
  }
  topology_request {
    required {
      topology { segments { "zone" = "a" } }
    }
    preferred {
      topology { segments { "zone" = "a" } }
    }
  }
  parameters { type = "gp3" }
  context { empty = "" }
  secrets { key = "hidden" }
}
volume ".dotted" {
  type = "csi"
  namespace = "prod"
  plugin_id = "plugin-id1"
  capability {
    access_mode = "multi-node-reader-only"
    attachment_mode = "block-device"
  }
}
"""


def files_in(folder: str) -> list[str]:
    return sorted(str(file) for file in Path(folder).rglob("*") if file.is_file())


def mode(file: str) -> int:
    return stat.S_IMODE(Path(file).stat().st_mode)


@pytest.mark.parametrize("form", [(), ("-json",)])
async def test_an_export_makes_the_same_volumes_in_an_empty_registry(
    form: tuple[str, ...], registries: Registries, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    exports = []
    write("given", FULL)
    for _ in range(2):
        _, url = await registries()
        monkeypatch.setenv("VOLSTORE_ADDR", url)
        await cli("namespace", "apply", "prod")
        registered = await cli("volume", "register", "given")
        assert (registered.code, registered.stderr) == (0, ""), registered
        exported = await cli("volume", "export", "-namespace=*", "-secrets", *form)
        assert (exported.code, exported.stderr) == (0, "")
        exports.append(exported.stdout)
        write("given", exported.stdout)
    assert exports[0] == exports[1]
    assert "hidden" in exports[0]
    assert "password=flag" in exports[0]


async def test_without_being_asked_for_no_secret_is_exported(
    registries: Registries, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    write("given", FULL)
    await cli("volume", "register", "given")
    before = registry.state.volume("default", "db.1")

    exported = await cli("volume", "export", "db.1")
    assert exported.stdout.startswith('id           = "db.1"\ntype         = "csi"\n')
    assert "hidden" not in exported.stdout
    assert 'mount_flags = ["[REDACTED]"]' in exported.stdout

    write("again.hcl", exported.stdout)
    assert (await cli("volume", "register", "again.hcl")).code == 0
    after = registry.state.volume("default", "db.1")
    assert before is not None
    assert after is not None
    assert (after.mount_options, after.context) == (before.mount_options, before.context)

    missing = await cli("volume", "export", "db.1", "nope", "no")
    assert (missing.code, missing.stdout) == (1, "")
    assert missing.stderr == 'Error exporting volumes: there is no volume no, nope in namespace "default"\n'


async def test_a_folder_gets_a_file_for_each_volume(
    registries: Registries, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    long = "ü" * 127
    write("given", FULL + FULL.partition('volume ".dotted"')[0].replace("db.1", long).replace("vol-1", "vol-2"))
    await cli("volume", "register", "given")

    exported = await cli("volume", "export", "-namespace=*", "-secrets", "-o", "out")
    assert (exported.stdout, exported.stderr) == ("Exported 3 volume(s) to out\n", "")
    files = files_in("out")
    assert files[0] == "out/default/db.1.hcl"
    assert files[1].startswith("out/default/üü")
    assert files[2] == "out/prod/%2Edotted.hcl"
    assert read(files[2]).startswith('id        = ".dotted"\n')
    assert {mode(file) for file in files} == {0o600}

    await cli("volume", "deregister", "db.1")
    again = await cli("volume", "export", "-o", "out")
    assert again.stdout == "Exported 1 volume(s) to out\n"
    assert again.stderr == "Warning: 1 file(s) are of no volume that was exported: out/default/db.1.hcl\n"


async def test_a_caller_that_may_save_no_backup_gets_no_secrets(server: RecordedServer, cli: Cli) -> None:
    server.will_answer("GET", "/v1/operator/snapshot?transient=true", status=403, text="Permission denied")
    refused = await cli("volume", "export", "-secrets")
    assert (refused.code, refused.stdout) == (1, "")
    assert refused.stderr.startswith("Error reading the state as of now: Permission denied")
    assert refused.stderr.endswith("(403); only a backup shows secrets\n")


@pytest.mark.parametrize("words", ["export db.1", "export -namespace=*", "export -json", "status -json db.1"])
async def test_registering_what_was_read_keeps_what_reads_hide(
    words: str, registries: Registries, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    await cli("volume", "register", "-", stdin=FULL.encode())
    before = registry.state.volume("default", "db.1")
    again = await cli("volume", "register", "-", stdin=(await cli("volume", *words.split())).stdout.encode())
    after = registry.state.volume("default", "db.1")
    assert before is not None
    assert after is not None
    assert (again.code, again.stderr) == (0, "")
    assert (after.secrets, after.mount_options) == ({"key": "hidden"}, before.mount_options)


@pytest.mark.parametrize("name", ["db.hcl", "db.json"])
async def test_an_export_makes_no_folder_with_the_name_of_a_file(cli: Cli, name: str) -> None:
    refused = await cli("volume", "export", "-o", name)
    assert (refused.code, f"for one file write: > {name}" in refused.stderr) == (2, True)


async def test_many_volumes_are_read_in_pages_and_come_out_as_they_do_alone(registries, cli, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    write("given", FULL)
    await cli("volume", "register", "given")
    ids = [row.id for row in registry.state.newest_volumes()]
    alone = await cli("volume", "export", "-namespace=*", "--", *ids)
    monkeypatch.setattr("volstore.cli.volumes.definitions.read_volume", None)
    monkeypatch.setattr("volstore.registry.api.search.overview.DETAILS_IN_A_PAGE", 1)
    together = await cli("volume", "export", "-namespace=*")
    assert (together.code, together.stdout) == (0, alone.stdout)
    assert alone.stdout.count("plugin_id") > 1
