"""A protected volume keeps its backups, and goes on getting them."""

import pytest

from tests.registry.core.machine import volume
from tests.registry.core.volume_backups.saving_fleet import ADDRESS
from volstore.registry.core.classes.commands import PutPausingClass
from volstore.registry.core.classes.rows import PausingClass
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
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Capability

KEY = "default", "v"
MINUTE = 60 * 10**9


def facts(**values):
    return lambda fleet: SetFacts(*KEY, values)


def register(fleet, id="v", mode="file-system"):
    disk = fleet.volume("v")
    modes = (Capability("single-node-writer", "file-system"), Capability("single-node-writer", mode))
    given = volume(id, external_id=disk.external_id, plugin_id=disk.plugin_id, requested_capabilities=modes)
    return RegisterVolumes((given,))


LOSSES = {
    "exclude": facts(backup_exclude="/data"),
    "no pause": facts(backup_pause="never"),
    "block device": lambda fleet: register(fleet, mode="block-device"),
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


def test_what_was_left_out_before_the_protection_may_stay_out_or_come_in(fleet):
    fleet.done(SetFacts(*KEY, {"protected": "true", "backup_exclude": "/cache, *.tmp", "backup_pause": "never"}))
    fleet.done(SetFacts(*KEY, {"backup_exclude": "*.tmp", "backup_pause": "never"}))
    assert fleet.do(SetFacts(*KEY, {"backup_exclude": "/cache"})).status == 409
    fleet.done(SetFacts(*KEY, {"backup_exclude": "", "backup_pause": ""}))
    fleet.done(register(fleet))


def test_a_former_block_device_comes_only_under_a_schedule_that_keeps_its_backups(fleet):
    fleet.save("first")
    fleet.done(register(fleet, mode="block-device"))
    fleet.done(SetFacts(*KEY, {"protected": "true", "backup_schedule": "every 1m, kept for 2m"}))
    fleet.pass_(300)
    assert "volstore volume unprotect" in fleet.do(register(fleet)).text
    fleet.done(SetFacts(*KEY, {"backup_schedule": ""}))
    fleet.done(register(fleet))


@pytest.mark.parametrize(
    ("mode", "values", "is_refused"),
    [
        ("file-system", {}, False),
        ("file-system", {"backup_schedule": "off"}, True),
        ("file-system", {"backup_exclude": "/data"}, True),
        ("block-device", {}, True),
    ],
)
def test_a_protected_second_name_succeeds_only_with_settings_that_save_as_much(fleet, mode, values, is_refused):
    fleet.done(register(fleet, "second", mode))
    fleet.done(SetFacts("default", "second", values | {"protected": "true"}))
    refusal = fleet.do(DeregisterVolume(*KEY))
    assert (fleet.state.volume(*KEY) is not None) == is_refused
    assert not is_refused or "volstore volume unprotect -- second" in refusal.text


def put_class(fleet, name="c", **fields):
    return PutPausingClass(PausingClass(name=name, plugin_id=fleet.volume("v").plugin_id, **fields))


@pytest.fixture
def of_a_class(fleet):
    """The volume `r` has a disk that wasn't made here, and its class protects it."""
    fleet.done(put_class(fleet, protected=True))
    fleet.done(RegisterVolumes((volume("r", external_id="old", plugin_id=fleet.volume("v").plugin_id),)))
    fleet.done(SetFacts("default", "r", {"class": "c"}))
    return fleet


def test_a_class_gives_up_its_pause_only_if_no_protected_volume_follows_it(of_a_class):
    fleet = of_a_class
    assert "volstore volume unprotect -- r" in fleet.do(put_class(fleet, protected=True, backup_pause="never")).text
    fleet.done(put_class(fleet, backup_pause="never"))
    fleet.done(put_class(fleet))
    fleet.done(SetFacts("default", "r", {"protected": "true"}))
    assert fleet.do(put_class(fleet, backup_pause="never")).status == 409
    fleet.done(SetFacts("default", "r", {"backup_pause": "5s"}))
    fleet.done(put_class(fleet, backup_pause="never"))
    assert fleet.do(SetFacts("default", "r", {"backup_pause": ""})).status == 409


@pytest.mark.parametrize("values", [{"subdirectory": "empty"}, {"class": "unpaused"}])
def test_a_disk_is_not_described_anew_so_that_its_backups_cover_less(of_a_class, values):
    of_a_class.done(put_class(of_a_class, "unpaused", protected=True, backup_pause="never"))
    assert "volstore volume unprotect -- r" in of_a_class.do(SetFacts("default", "r", values)).text
