"""The five laws. Each function raises an AssertionError that names the law which is broken."""

import contextlib
import re
import subprocess
import tempfile
import time
from functools import partial
from pathlib import Path

from tests.machines.replicas import late_files
from tests.machines.three_hosts import rows_in
from tests.machines.year import cures
from tests.machines.year.beginning import SERVICES

KEPT = "No acknowledged record is lost."
ONE_WRITER = "At most one host acknowledges writes."
RESTORES = "Every backup that is listed as good restores."
RETURNS = "If health is clean, the holder's plug can be pulled, and the service returns."
CURED = "Once the faults have ended, the commands that health prints make it clean."
_FILES = {"pg": "global/pg_control", "wal": "pg_wal/0*", "ledger": "*.append"}
_CURE_AFTER = 20
"""An owner gives a problem so many seconds to end by itself, before typing its cure."""
_CLEAN_WITHIN = 720
"""Some problems have no command, and end ten minutes after their cause."""


@contextlib.contextmanager
def under(law):
    try:
        yield
    except AssertionError as error:
        raise AssertionError(f"This law is broken: {law} {error}") from error


def serves(site, service, holder):
    """Waits until the service acknowledges writes on this host, and checks the first two laws."""
    if service == "pg":
        site.tools.until(lambda: site.database.has_address(holder), f"{holder.name} has the database's address")
        site.database.commits()
        lost = site.database.committed() - set(site.database.sql("select number from rows"))
    else:
        site.tools.writes(holder)
        lost = site.tools.lost(holder)
    with under(KEPT):
        assert not lost, f"{service} lacks {len(lost)} records, such as {min(lost)}"
    with under(ONE_WRITER):  # The commits of a second database would be missing from the first.
        assert not (late := late_files(site.tools.records())), f"An old holder went on with {late}"


def returns(site, service, standby):
    """For the moment after the holder has gone, while health was clean."""
    with under(RETURNS):
        if service == "pg":
            site.database.commits()
        else:
            site.tools.writes(standby)
    serves(site, service, standby)


def all_is_there(site):
    """For a clean cluster. Copies that differ would lose records at the next failover."""
    for service, volumes in SERVICES.items():
        holder, standby = site.roles(service)
        with under(RETURNS):
            waits = f"pgrep -f '[v]olstore run .* {service} /srv/{service} '"
            assert site.tools.succeeds(standby, waits), f"Nothing waits for {service} on {standby.name}."
        serves(site, service, holder)
        with under(KEPT):
            for volume in volumes:
                site.tools.until(partial(_have_one_size, site, volume, holder, standby), "both copies have grown")
                site.tools.compare_bytes(holder, standby, volume)


def _have_one_size(site, volume, *hosts):
    return len({host.sh(f"blockdev --getsize64 {site.tools.data_device(host, volume)}") for host in hosts}) == 1


def becomes_clean(site):
    """Types health's cures until health is clean. Health reports a service only after 30 s, so this also waits until
    both services write."""
    end, since, clean_at = site.clock.date() + _CLEAN_WITHIN, {}, None
    while True:
        problems, now = site.problems(), site.clock.date()
        written = len(site.tools.records()), len(site.database.committed())
        if not problems and clean_at and all(new > old for new, old in zip(written, clean_at, strict=True)):
            return
        clean_at = None if problems else written
        with under(CURED if problems else RETURNS):
            assert now < end, [one["Text"] for one in problems] or "Health is clean, but a service doesn't write."
        wordings = {re.sub(r"\d+", "", one["Text"]): one for one in problems}
        since = {wording: since.get(wording, now) for wording in wordings}
        for wording, problem in wordings.items():
            if now - since[wording] >= _CURE_AFTER:
                site.say(f"    health: {problem['Text']}")
                has_typed = cures.follow(site, problem)
                since[wording] = site.clock.date() + _CURE_AFTER
                if has_typed:  # The other problems may have ended meanwhile.
                    break
        time.sleep(5)


def backups_restore(site):
    """Follows the manual's "Restore without volstore" in the hub, as a guest needs a minute for each backup."""
    backups = site.api("GET", "/v1/volumes/backups")
    before, site.backed_up = site.backed_up, {backup["VolumeID"] for backup in backups} & set(_FILES)
    with under(RESTORES):
        assert before <= site.backed_up, f"All backups of {before - site.backed_up} are gone."
    for backup in backups:
        if backup["State"] == "good" and backup["VolumeID"] in _FILES:
            with tempfile.TemporaryDirectory(dir=site.lab.work) as folder, under(RESTORES):
                _restore(site, backup, folder)
                stored = {file.name: file.read_bytes().count(b"\n") for file in Path(folder).glob("*.append")}
                assert any(Path(folder).glob(_FILES[backup["VolumeID"]])), f"{backup['Name']} lacks its files"
                if backup["VolumeID"] == "ledger":
                    has_its_records(site, backup, stored)


def _restore(site, backup, folder):
    restic = ["restic", "-r", site.backups / backup["Folder"], "-p", site.password, "--no-lock"]
    restoring = [*restic, "restore", backup["ID"], "--no-cache", "--verify", "--target", folder]
    done = subprocess.run(restoring, capture_output=True, text=True, timeout=1200)
    assert done.returncode == 0, f"{backup['Name']}: {done.stderr}"


def database_starts_from_backup(site):
    """Each volume is saved at a moment of its own, so the database is stopped for the backups of its two volumes."""
    committed = site.database.committed()
    site.insist("volstore service stop pg")
    for volume in SERVICES["pg"]:
        site.insist(f"volstore volume backup create {volume}")
    site.insist("volstore service start pg")
    backups = sorted(site.api("GET", "/v1/volumes/backups"), key=lambda backup: backup["Time"])
    newest = {backup["VolumeID"]: backup for backup in backups}
    with tempfile.TemporaryDirectory(dir=site.lab.work) as folder, under(RESTORES):
        for volume in SERVICES["pg"]:
            _restore(site, newest[volume], Path(folder, volume))
        lost = committed - rows_in(site.lab, Path(folder, "pg"), Path(folder, "wal/pg_wal"))
        assert not lost, f"The restored database lacks {len(lost)} commits."


def has_its_records(site, backup, stored):
    """`stored` has the number of records in each of the ledger's files. The guests' clocks may be a little off."""
    count = max(count for date, count in list(site.progress.items()) if date < backup["Time"] - 10)
    expected = (record for record in site.tools.records()[:count] if record.file.endswith(".append"))
    lost = [record for record in expected if record.number > int(stored.get(record.file, 0))]
    assert not lost, f"{backup['Name']} lacks {len(lost)} records, such as {lost[0]}"
