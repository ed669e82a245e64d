"""`volume backup` and the restores, through the API, against a model of restic."""

import asyncio
import json
import re
import time

import pytest

from tests.registry.core.volume_backups.restic import Folder
from tests.registry.http.conftest import quiet_log
from volstore.client import Backup, SyncClient
from volstore.protocol import backup_jobs
from volstore.registry.core.volume_backups.commands import RunBackups
from volstore.registry.http.auth.audit import AuditLog

__all__ = ["quiet_log"]
SECRETS = "# for S3\nexport AWS_ACCESS_KEY_ID=key-id\nAWS_SECRET_ACCESS_KEY='quiet=words'  # new\r\n"
S3 = "s3:https://s3.example/backups"


@pytest.fixture
async def password(run, cluster):
    """The namespace has a target, and the volume db."""
    await run("create db --class fast")
    shown = await run(f"backup setup {S3}/ --secrets-file -", stdin=SECRETS)
    cluster.api.registry.apply(RunBackups())
    cluster.restic.contents["pid-1"] = "rows"
    assert "every 24h, kept for 720h" in shown
    return cluster.restic.places[S3].password


async def test_two_commands_lead_to_a_backup_and_one_brings_it_back(password, run, cluster):
    name = (await run("backup create db")).split()[2]
    assert name in await run("backup list")
    assert name in await run("status db")
    assert await run("create copy --from-backup db --class plain") == f'Created volume "copy" from backup {name}\n'
    assert "Its former disk is in the bin" in await run(f"revert db --from-backup {name}")
    assert list(cluster.restic.contents.values()) == ["rows"] * 3
    assert f"created from backup {name}" in await run("history copy")
    assert f"backup {name} made" in await run("history db")
    assert "no damage" in await run("backup check db")
    await run(f"backup delete {name}")
    assert json.loads(await run("backup list --json")) == []


async def test_backups_are_listed_by_volume_unless_the_order_of_time_is_asked_for(password, run, cluster):
    await run("create app --class fast")
    for id in ("db", "app", "db"):
        await run(f"backup create {id}")

    async def listed(query):
        return [row["VolumeID"] for row in (await cluster.admin("GET", f"/v1/volumes/backups{query}"))[1]]

    assert await listed("") == ["app", "db", "db"]
    assert await listed("?sort=time") == ["db", "app", "db"]
    assert await listed("?sort=time&reverse=true&per_page=2") == ["db", "app"]
    status, text = (await cluster.admin("GET", "/v1/volumes/backups?sort=size"))[:2]
    assert (status, "expected one of volume, time" in text) == (400, True)


async def test_the_password_is_printed_by_setup_and_shown_nowhere_else(password, run, cluster):
    assert password in await run(f"backup setup {S3}")
    await run("backup create db")
    shown = [await run(words) for words in ("export", "history db", "backup list --json", "backup schedule --json")]
    for path in ("volumes/operations", "volumes/backups/schedules", "volume/csi/db/overview"):
        shown.append(json.dumps((await cluster.admin("GET", f"/v1/{path}"))[1]))
    shown.append(repr(cluster.api.registry.state.volume_backups.targets.rows))
    assert not any(secret in text for text in shown for secret in (password, "quiet=words"))
    assert (
        cluster.api.registry.state.volume_backups.targets.rows["default"].secrets["AWS_SECRET_ACCESS_KEY"]
        == "quiet=words"
    )
    assert (await cluster.admin("GET", "/v1/volumes/backups/password", secret=cluster.secret))[0] == 403


async def test_schedules_and_the_pause(password, run, cli, cluster):
    assert "every 1h, kept for 720h" in await run("backup schedule db --every 1h")
    assert "every 1h, kept for 168h" in await run("backup schedule db --keep 7d --pause 5s")
    assert "backup_pause" in await run("export db")
    assert "off" in await run("backup schedule db --off")
    assert "Volume db is not saved: its schedule is off" in (await cli("volume", "backup", "list")).stderr
    assert "every 12h" in await run("backup schedule --every 12h")
    assert "every 12h, kept for 720h (its namespace's)" in await run("backup schedule db --reset")
    cluster.restic.busy.add("db")
    assert "schedule --pause 60s" in (await cli("volume", "backup", "create", "db")).stderr
    assert cluster.restic.given[-1].pause_seconds == 10
    assert "= 10s" in await run("backup schedule db")
    assert (await cluster.admin("GET", "/v1/volume/csi/db/backup"))[1]["Pause"] == ""  # Nobody has set a pause.
    assert (
        await cli("class", "apply", "--yes", "-", stdin=b'class "fast" {\nplugin_id = "p"\nbackup_pause = "9s"\n}')
    ).code == 0
    await run("backup create db")
    assert cluster.restic.given[-1].pause_seconds == 9


async def test_the_last_reliable_backup_is_shown_beside_an_inconsistent_one(password, run, cli, cluster):
    name = (await run("backup create db")).split()[2]
    assert "Reliable Backup" not in await run("backup schedule db")
    cluster.restic.busy.add("db")
    assert "may be damaged" in (await cli("volume", "backup", "create", "db")).stderr
    assert f"Reliable Backup = {name}, " in await run("backup schedule db")
    assert "Reliable Backup" not in await run("backup schedule db --pause never")


async def test_the_status_gives_no_age_for_an_inconsistent_backup(password, run, cli, cluster, monkeypatch):
    async def status():
        return (await cli("status")).stdout

    monkeypatch.setattr("volstore.cli.volumes.overview.on_terminal", lambda: True)
    cluster.restic.busy.add("db")
    await cli("volume", "backup", "create", "db")
    assert "Oldest backup" not in await status()
    await run("backup schedule db --pause never")
    assert "Oldest backup" in await status()


@pytest.mark.parametrize(("zone", "hours"), [("CET-1CEST,M3.5.0,M10.5.0/3", 2), ("JST-9", 0)])
async def test_a_time_of_day_is_explained_where_the_clocks_change(password, cli, monkeypatch, zone, hours):
    try:
        with monkeypatch.context() as patched:
            patched.setenv("TZ", zone)
            time.tzset()
            said = (await cli("volume", "backup", "schedule", "--at", "04:30")).stderr
    finally:
        time.tzset()
    assert len(set(re.findall(r"(0[345]:30) CES?T", said))) == hours


async def test_the_cause_of_one_inconsistent_backup_is_shown(password, run, cli, cluster):
    await run("backup create db")
    cluster.restic.busy.add("db")
    for verb in ("create", "list"):
        assert "the file 'db' changed" in (await cli("volume", "backup", verb, "db")).stderr
    cluster.restic.busy.clear()
    await run("backup create db")
    assert "the file 'db' changed" not in (await cli("volume", "backup", "list")).stderr


@pytest.mark.parametrize(
    ("words", "stdin", "code", "text"),
    [
        ("backup setup /typo --password-file -", "old\n", 1, "add --new"),
        (f"backup setup {S3} --password-file -", "wrong\n", 1, "wrong password"),
        ("backup setup /other --secrets-file -", "quiet words\n", 1, "line 1 of stdin"),
        ("backup setup sftp:host:/x", "", 1, "a target is s3:"),
        ("backup create nobody", "", 1, "volume not found"),
        ("backup delete db/1999", "", 1, "there is no backup"),
        ("backup schedule db --pause 2m", "", 1, "from 1s to 60s"),
        ("backup schedule db --every 1m", "", 1, "more than 1000"),
        ("create copy --from-backup db", "", 1, "there is no backup"),
    ],
)
async def test_mistakes_are_named(password, run, words, stdin, code, text):
    said = await run(words, stdin=stdin, code=code)
    assert text in said
    assert "quiet" not in said


async def test_a_new_volume_of_the_same_name_is_told_apart(password, run):
    old = (await run("backup create db")).split()[2]
    await run("delete db")
    await run("create db --class fast")
    await run("backup create db")
    assert next(line for line in (await run("backup list db")).splitlines() if old in line).endswith(
        "an earlier volume"
    )
    for verb in ("create", "revert"):
        _, earlier, present = (await run(f"{verb} db --from-backup db", code=1)).splitlines()
        assert ("4 B in 1 file(s)" in earlier, "empty" in present) == (True, True)
    assert old in await run(command_in(earlier))


def command_in(line):
    return line.partition("volstore volume ")[2]


@pytest.mark.parametrize("verb", ["create copy", "revert db"])
async def test_an_inconsistent_backup_is_restored_only_if_it_is_named_in_full(password, run, cli, cluster, verb):
    good = (await run("backup create db")).split()[2]
    cluster.restic.busy.add("db")
    cluster.restic.contents["pid-1"] = "torn"
    await cli("volume", "backup", "create", "db")
    why, sound, torn = (await run(f"{verb} --from-backup db", code=1)).splitlines()
    assert ("may be damaged" in why, good in sound, "inconsistent" in torn) == (True, True, True)
    assert len(cluster.driver.disks) == 1
    assert f"--from-backup={good}" in await run("restore db", code=1)
    await run(command_in(sound))
    named = await cli("volume", *command_in(torn).replace("copy", "second").split())
    assert (named.code, named.stderr.count("may be damaged")) == (0, 1)
    assert list(cluster.restic.contents.values()) == ["torn", "rows", "torn"]


@pytest.mark.parametrize("name", ["db", "db/2"])
@pytest.mark.parametrize("pause", ["10s", "never"])
async def test_the_only_backup_is_not_restored_unnamed_if_it_is_inconsistent(password, run, cli, cluster, name, pause):
    await run(f"backup schedule db --pause {pause}")
    cluster.restic.busy.add("db")
    await cli("volume", "backup", "create", "db")
    for id, revert in (("copy", False), ("db", True)):
        status, text = await cluster.admin(
            "PUT", f"/v1/volume/csi/{id}/from-backup", {"Backup": name, "Revert": revert}
        )
        assert (status, "may be damaged" in text, len(text.splitlines())) == (409, True, 2)


@pytest.mark.parametrize("verb", ["create copy", "revert db"])
async def test_the_backup_of_a_deleted_volume_is_not_taken_for_that_of_its_successor(password, run, cluster, verb):
    old = (await run("backup create db")).split()[2]
    await run("delete db")
    await run(f"create db --from-backup {old}")
    await run("delete db")
    await run("create db --class fast")
    why, choice = (await run(f"{verb} --from-backup db", code=1)).splitlines()
    assert ("no backup of the present volume db" in why, "an earlier volume" in choice) == (True, True)
    assert old in await run(command_in(choice))


async def test_a_damaged_repository_is_not_taken_for_an_earlier_volumes(password, run, cli, cluster):
    await run("backup create db")
    (folder,) = cluster.restic.places[S3].folders.values()
    folder.damage = "a pack is bad"
    await run("backup check db", code=1)
    await run("backup create db")
    restored = await cli("volume", "create", "copy", "--from-backup", "db")
    assert (restored.code, "earlier volume" in restored.stderr) == (0, False)


async def test_an_earlier_volumes_backups_can_be_deleted_without_those_of_the_present_volume(password, run):
    await run("backup create db")
    await run("delete db")
    await run("create db --class fast")
    present = (await run("backup create db")).split()[2]
    await run("protect db")
    for which in ("--all", "--earlier"):
        assert "is protected" in await run(f"backup delete db {which}", code=1)
    await run("unprotect db")
    await run("backup delete db --earlier")
    assert [row["Name"] for row in json.loads(await run("backup list --json"))] == [present]
    assert "no such backups" in await run("backup delete db --earlier", code=1)


async def test_a_repository_with_the_most_backups_fits_into_a_report(password, run, cluster):
    source = backup_jobs.Source(volume="old", volume_class="fast")
    made = (
        backup_jobs.Backup(id=f"{number:064x}", time=number, source=source, size=1, files=1, consistent=True)
        for number in range(backup_jobs.MOST_BACKUPS)
    )
    cluster.restic.places[S3].folders["old-1"] = Folder("default", "old", {one.id: (one, "x") for one in made})
    assert f"{backup_jobs.MOST_BACKUPS} of 1 volume" in await run(f"backup setup {S3}")


async def test_the_python_client(password, cluster):
    def use():
        client = SyncClient()
        assert client.set_up_backups(S3) == password
        made = client.create_backup("db")
        assert (client.find(Backup), made.state, made.volume_id) == ([made], "good", "db")
        assert client.restore_backup("copy", made.name).id == "copy"
        client.delete_backup(made)
        return client.find(Backup)

    assert await asyncio.to_thread(use) == []


def from_elsewhere(cluster, number, name="0123abcd", **flaws):
    """Another cluster backs its volume web up. Returns the folder."""
    owner = backup_jobs.Owner(cluster=name, since=9, plugin_id="p", external_id="e", born=5)
    folder = cluster.restic.places[S3].folders.setdefault(f"web-{name}", Folder("default", "web", owners={name: owner}))
    facts = {"time": number, "size": 1, "files": 1, "consistent": True} | flaws
    made = backup_jobs.Backup(
        id=f"{number}" * 64, source=backup_jobs.Source(volume="web", volume_class="fast"), **facts
    )
    folder.backups[made.id] = made, "theirs"
    return folder


async def test_another_clusters_backups_are_read_anew_and_never_guessed(password, run, cluster):
    for number in (1, 2):
        from_elsewhere(cluster, number)
        assert f"web/19700101-00000{number}" in await run(f"create copy{number} --from-backup web")
    assert "of cluster 0123abcd" in await run("backup list")
    cluster.restic.places[S3].is_away = True
    assert "can't be read" in await run("create copy --from-backup web", code=1)
    cluster.restic.places[S3].is_away = False
    from_elsewhere(cluster, 3, "ffffffff", time=2)
    _, _, last = (await run("create copy --from-backup web --class plain --size 2GiB", code=1)).splitlines()
    await run(last.partition("volstore volume ")[2])
    assert ("cluster ffffffff" in last, cluster.restic.given[-1].id) == (True, "3" * 64)
    assert "backup delete -- web/3333" in await run("backup delete web/19700101-000002", code=1)


async def test_another_clusters_backup_is_deleted_only_if_it_is_named(password, run, cluster):
    folder = from_elsewhere(cluster, 1)
    await run(f"backup setup {S3}")
    for words in ("web --all", "web --earlier", "web/1970"):
        assert "cluster 0123abcd" in await run(f"backup delete {words}", code=1)
    rules = 'plugin { policy = "read" }\nnamespace "default" { policy = "write" }'
    await cluster.admin("PUT", "/v1/acl/policy/tenant", {"Name": "tenant", "Rules": rules})
    _, token = await cluster.admin("PUT", "/v1/acl/token", {"Type": "client", "Policies": ["tenant"]})
    for words in ("create got --from-backup web", "backup delete web/11111111", "backup delete web --cluster 0123abcd"):
        assert "Permission denied" in await run(f"{words} --token {token['SecretID']}", code=1)
    await run(f"backup create db --token {token['SecretID']}")
    await run(f"backup setup {S3} --read-only")
    assert "only reads" in await run("backup delete web --cluster 0123abcd", code=1)
    await run(f"backup setup {S3} --read-write")
    assert "present volume" in await run("backup delete web --earlier --cluster 0123abcd", code=2)
    assert (await cluster.admin("DELETE", "/v1/volume/csi/web/backup?earlier=true&cluster=0123abcd"))[0] == 400
    assert folder.backups
    await run("backup delete web --cluster 0123abcd")
    assert not folder.backups


@pytest.mark.parametrize("flaw", [{"files": 0}, {"time": 2**33 - 1}, {}])
async def test_the_warning_about_the_newest_backup_names_the_last_sound_backup(password, cli, cluster, flaw):
    from_elsewhere(cluster, 1)
    from_elsewhere(cluster, 2, **flaw).repaired = set() if flaw else {"2" * 64}
    restored = await cli("volume", "create", "web", "--from-backup", "web")
    assert (restored.code, "The last sound backup is web/19700101-000001" in restored.stderr) == (0, True)


async def test_leaving_a_target_is_asked_and_can_be_undone(password, run, cli, cluster, monkeypatch):
    await run("backup create db")
    before = await run("backup list --json")
    way_back = (await cli("volume", "backup", "setup", "--yes", "/slip")).stderr.splitlines()[0]
    await run(way_back.partition("volstore volume ")[2])
    assert "give --yes" in await run("backup setup /other", code=1)
    monkeypatch.setattr("volstore.terminal.questions.has_terminal", lambda: True)
    assert "has 1 backup(s)" in await run("backup setup /other", stdin="n\n", code=1)
    assert (await run("backup list --json"), "/other" in cluster.restic.places) == (before, False)


async def test_setup_and_health_name_a_folder_that_has_kept_the_old_password(password, run, cli, cluster):
    await run("backup create db")
    ((name, folder),) = cluster.restic.places[S3].folders.items()
    folder.has_other_password = True
    assert name in (await cli("volume", "backup", "setup", S3)).stderr
    assert f"restic -r {S3}/{name} key passwd" in await run("backup schedule db --json")
    folder.has_other_password = False
    assert "no damage" in await run("backup check db")


async def test_a_new_target_keeps_the_password_and_any_change_is_announced(password, run, cli, cluster):
    await cluster.admin("PUT", "/v1/namespace/lab", {"Name": "lab"})
    rules = 'plugin { policy = "write" }\nnamespace "*" { capabilities = ["csi-mount-volume"] }'
    for policy in (await cluster.admin("GET", "/v1/acl/policies"))[1]:  # The node may use the new namespace too.
        await cluster.admin("PUT", f"/v1/acl/policy/{policy['Name']}", {"Name": policy["Name"], "Rules": rules})
    await run(f"backup setup {S3} --namespace lab --secrets-file -", stdin=SECRETS)

    async def set_up(address, *more, stdin=b""):
        done = await cli("volume", "backup", "setup", address, *more, stdin=stdin)
        assert done.code == 0, done
        return cluster.restic.places[address].password == password, "the password has changed" in done.stderr

    assert await set_up("/nas") == (True, False)
    assert await set_up("/other", "--new") == (False, True)  # The namespace `lab` has the former password too.
    own = cluster.restic.places["/other"].password
    assert await set_up("/unshared", "--new") == (False, False)
    assert cluster.restic.places["/unshared"].password == own
    assert await set_up("/after-a-theft", "--new", "--password-file", "-", stdin=b"other") == (False, True)
    assert await set_up("/nas", "--read-only") == (True, True)
    assert await set_up("/own") == (False, True)


async def test_the_audit_log_names_the_target_whose_secrets_a_node_reads(password, run, cluster, tmp_path):
    cluster.api.server.audit = AuditLog(tmp_path / "audit.jsonl", enforce=True)
    await run("backup create db")
    await run("backup create db")  # The node's first request may have begun before the log was opened.
    assert "backup target of default" in (tmp_path / "audit.jsonl").read_text()
