"""The options of `volume backup schedule`, and the files that `volume backup setup` reads."""

import pytest

from tests.registry.http.conftest import quiet_log
from volstore.cli.volumes.backup_secrets import read_password, read_secrets
from volstore.terminal.output import Failed

__all__ = ["quiet_log"]


async def test_thinning_bandwidth_and_excluded_paths(run, cluster):
    await run("create db --class fast")
    await run("backup setup /backups")
    await run("backup schedule --keep 4w --keep-monthly 12 --bandwidth 5MiB/s")
    assert "4 weekly, 12 monthly" in await run("backup schedule --keep-weekly 4")
    shown = await run("backup schedule db --keep 1y --keep-monthly 0 --exclude /cache --exclude *.tmp")
    assert ("8760h" in shown, "4 weekly\n" in shown, "/cache, *.tmp" in shown) == (True, True, True)
    assert "12 monthly" in await run("backup schedule db --reset")
    for words, cause in {
        "db --exclude /": "every file",
        "db --exclude ../x": "is no pattern",
        "--keep-daily 901": "at most 900",
        "--bandwidth 1KiB": "from 16KiB",
    }.items():
        assert cause in await run(f"backup schedule {words}", code=1)
    await run("backup create db")
    assert (cluster.restic.given[-1].exclude, cluster.restic.given[-1].bandwidth) == (("/cache", "*.tmp"), 5 << 20)
    assert "Bandwidth" not in await run("backup schedule --bandwidth 0")
    assert "cache" not in await run("backup schedule db --exclude=")
    assert "SFTP isn't offered" in await run("backup setup --yes sftp:me@nas:/x", code=1)


async def test_the_printed_command_accepts_a_loss(run, cluster):
    for words in ("create db --class fast", "backup setup /backups", "backup create db", "backup create db"):
        await run(words)
    (folder,) = cluster.restic.places["/backups"].folders.values()
    folder.backups.popitem()
    await run((await run("backup check db", code=1)).split("with volstore volume ")[1].splitlines()[0])
    assert "no damage" in await run("backup check db")


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("[default]\naws_access_key_id = key\n", {"AWS_ACCESS_KEY_ID": "key"}),
        ("export RESTIC_REPOSITORY=/x\nAWS_REGION=here", {"AWS_DEFAULT_REGION": "here"}),
        ("RESTIC_PASSWORD='a\\$b'", {"RESTIC_PASSWORD": "a\\$b"}),
        ("export\xa0AWS_ACCESS_KEY_ID\xa0=\xa0'key'\xa0# new", {"AWS_ACCESS_KEY_ID": "key"}),
        ("[a]\nregion=here\n[b]", "line 3 .* one profile"),
        ("\nhttps_proxy=x", "line 2 .* node agents"),
    ],
)
def test_files_of_secrets(tmp_path, text, result):
    (file := tmp_path / "secrets").write_text(text)
    if isinstance(result, dict):
        assert read_secrets(str(file)) == result
    else:
        with pytest.raises(Failed, match=result):
            read_secrets(str(file))


@pytest.mark.parametrize(
    ("written", "password", "warning"),
    [("ab\\cd", "ab\\cd", "backslash"), ('"a\\$b"', "a\\$b", "backslash"), ("\xa0ab", "\xa0ab", "no-break space")],
)
def test_a_password_is_read_as_earlier_releases_read_it_with_a_warning(tmp_path, capsys, written, password, warning):
    (file := tmp_path / "secrets").write_text(f"RESTIC_PASSWORD={written}")
    assert read_secrets(str(file)) == {"RESTIC_PASSWORD": password}
    assert warning in capsys.readouterr().err


def test_the_password_is_found_in_the_output_of_setup(tmp_path):
    (file := tmp_path / "password").write_text(f"Target   = /x\r\nPassword  = {'0a' * 20}\r\n")
    assert read_password(str(file)) == "0a" * 20


async def test_the_end_of_a_rehearsal_and_the_removal_of_a_target_say_what_is_not_carried_over(cli, run, cluster):
    await run("backup setup /backups")
    await run("backup setup /backups --read-only")
    for warns in (True, False):
        done = await cli("volume", "backup", "setup", "/backups", "--read-write")
        assert ("protection and failover back" in done.stderr) == warns
    assert "won't get this target's password" in (await cli("volume", "backup", "setup", "--remove", "--yes")).stderr
