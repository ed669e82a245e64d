"""A protected volume keeps its backups, and goes on getting them."""

import pytest

from tests.registry.core.machine import volume
from tests.registry.core.volume_backups.saving_fleet import ADDRESS
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.store import levels
from volstore.registry.core.volume_backups.commands import (
    DeleteBackups,
    RemoveBackupTarget,
    SetUpBackups,
    SetUpBackupsWithMode,
    TuneBackups,
)
from volstore.registry.core.volume_backups.settings import DAY
from volstore.registry.core.volumes.commands import RegisterVolumes

KEY = "default", "v"
MINUTE = 60 * 10**9


def facts(**values):
    return lambda fleet: SetFacts(*KEY, values)


LOSSES = {
    "one backup": lambda fleet: DeleteBackups(*KEY, which=fleet.listed()[0].id),
    "off": facts(backup_schedule="off"),
    "shorter": facts(backup_schedule="every 1d, kept for 2d"),
    "rarer": facts(backup_schedule="every 300d, kept for 300d"),
    "thinner": facts(backup_thinning="none"),
    "register": lambda fleet: RegisterWithFacts(
        RegisterVolumes(
            (volume("v", external_id=fleet.volume("v").external_id, plugin_id=fleet.volume("v").plugin_id),)
        ),
        {KEY: {"backup_schedule": "off"}},
    ),
    "namespace off": lambda fleet: TuneBackups("default", off=True),
    "namespace shorter": lambda fleet: TuneBackups("default", keep=DAY),
    "namespace thinner": lambda fleet: TuneBackups("default", thinning="1 monthly"),
    "setup": lambda fleet: SetUpBackups("default", keep=DAY, address=ADDRESS),
    "read-only": lambda fleet: SetUpBackupsWithMode("default", address=ADDRESS, read_only=True),
    "no target": lambda fleet: RemoveBackupTarget("default"),
}


@pytest.fixture
def guarded(fleet):
    fleet.done(TuneBackups("default", thinning="12 monthly"))
    fleet.save("first")
    fleet.done(SetFacts(*KEY, {"protected": "true"}))
    return fleet


@pytest.mark.parametrize("loss", LOSSES)
def test_backups_are_lost_only_after_the_protection_is_lifted(guarded, loss):
    refused = guarded.do(LOSSES[loss](guarded))
    assert refused.status == 409
    assert "volstore volume unprotect" in refused.text
    guarded.done(SetFacts(*KEY, {"protected": ""}))
    guarded.done(LOSSES[loss](guarded))


@pytest.mark.parametrize("loss", LOSSES)
def test_the_level_before_refuses_none_of_that(guarded, loss, monkeypatch):
    monkeypatch.setattr(levels, "PROTECTION_COVERS_BACKUPS", levels.LEVEL + 1)
    guarded.done(LOSSES[loss](guarded))


def test_a_safer_schedule_is_accepted_and_frees_the_namespaces(guarded):
    guarded.done(SetFacts(*KEY, {"backup_schedule": "every 12h, kept for 60d"}))
    guarded.done(TuneBackups("default", off=True))
    assert guarded.do(SetFacts(*KEY, {"backup_schedule": ""})).status == 409


def test_one_request_may_lift_the_protection_and_end_the_schedule(guarded):
    guarded.done(SetFacts(*KEY, {"protected": "false", "backup_schedule": "off"}))


@pytest.mark.parametrize(
    ("off", "on"),
    [
        (
            SetFacts(*KEY, {"backup_schedule": "off"}),
            lambda keep: SetFacts(*KEY, {"backup_schedule": f"every 1m, kept for {keep}m"}),
        ),
        (TuneBackups("default", off=True), lambda keep: TuneBackups("default", every=MINUTE, keep=keep * MINUTE)),
    ],
    ids=["volume", "namespace"],
)
def test_a_schedule_that_is_turned_on_must_keep_the_present_backups(fleet, off, on):
    fleet.done(off)
    fleet.save("first")
    fleet.pass_(300)
    fleet.done(SetFacts(*KEY, {"protected": "true"}))
    fleet.done(SetFacts(*KEY, {"backup_pause": "20s"}))
    assert "volstore volume unprotect" in fleet.do(on(2)).text
    fleet.done(on(60))
