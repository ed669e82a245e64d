"""Labels stay with their volume through its whole life, and reach no driver."""

import pytest

from tests.registry.core.kept.conftest import Site
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.api.lifecycle.work import args_of
from volstore.registry.api.volumes.histories import as_of
from volstore.registry.core.commands import level_of
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.kept.commands import RestoreVolume, RevertVolume
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.volumes import labels
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import LabelledVolume, Volume

KEY, OWNER = ("default", "db"), {"owner": "billing"}
REGISTER = RegisterVolumes((wanted("db"),))
OF_CLASS = CreateVolumes((Volume("db"),), classes={KEY: "fast"})


def labelling(meta, register=REGISTER, **facts):
    return RegisterWithFacts(register, {KEY: {labels.FACT: labels.as_text(meta), **facts}})


@pytest.fixture
def site():
    site = Site()
    site.ask(labelling(OWNER, OF_CLASS))
    yield site
    assert site.restored().state.digest() == site.state.digest()


@pytest.mark.parametrize("text", ["", "[]", '{"owner": null}'])
def test_a_text_without_labels_is_refused(site, text):
    assert site.do(RegisterWithFacts(REGISTER, {KEY: {labels.FACT: text}})).status == 400


def test_labels_need_level_15():
    assert level_of(labelling(OWNER)) == 15


def test_a_create_that_is_under_way_keeps_its_labels_and_hides_them_from_the_driver():
    site = Site()
    site.done(labelling(OWNER, CreateVolumes((wanted("db"),))))
    assert ["billing" in repr(args_of(operation)) for operation in site.assigned()] == [False]
    site.fsm.restore(site.fsm.capture().chunks())
    site.work()
    assert site.volume("db").meta == OWNER
    assert len(site.state.recorder.table.changes(KEY)) == 1


@pytest.mark.parametrize("register", [REGISTER, OF_CLASS, CreateVolumes((wanted("db"),))])
def test_labels_are_replaced_or_removed_in_one_change_that_the_history_can_undo(site, register):
    states = [(site.state.index, OWNER)]
    for meta in ({"tier": "gold"}, {}, OWNER):
        site.fsm.take_events()
        count = len(site.state.recorder.table.changes(KEY))
        states.append((site.done(labelling(meta, register)).index, meta))
        assert (site.volume("db").meta, isinstance(site.volume("db"), LabelledVolume)) == (meta, bool(meta))
        assert (len(site.fsm.take_events()), len(site.state.recorder.table.changes(KEY))) == (1, count + 1)
    site.done(DeregisterVolume(*KEY))
    assert [(index, as_of(site.state, *KEY, index).meta) for index, _ in states] == states


def test_labels_stay_through_a_register_without_them_a_claim_and_a_revert(site):
    site.done(RegisterVolumes((wanted("db", context={"a": "b"}),)))
    site.snapshot("monday")
    site.ask(RevertVolume(*KEY, "monday"))
    assert site.take("db").status == 200
    assert site.volume("db").meta == OWNER
    site.done(labelling({"owner": "sales"}))
    assert (site.volume("db").meta, site.volume("db").in_use) == ({"owner": "sales"}, True)


def test_a_first_use_leaves_labels_alone(site):
    site.done(labelling({}, CreateVolumes((Volume("db"),), classes={KEY: "fast"}, if_missing=True)))
    assert site.volume("db").meta == OWNER


@pytest.mark.parametrize("removal", [DeregisterVolume(*KEY), DeleteVolume(*KEY)])
def test_labels_come_back_from_the_bin(site, removal):
    site.ask(removal)
    site.fsm.restore(site.fsm.capture().chunks())
    site.done(RestoreVolume(*KEY, new_id="again"))
    assert site.volume("again").meta == OWNER


@pytest.mark.parametrize("foreign", [False, True])
def test_a_backup_brings_its_labels_back_and_takes_later_labels_away(site, foreign):
    labelled = site.backup()
    site.done(labelling({}))
    bare = site.backup()
    for backup, meta in ((labelled, OWNER), (bare, {})):
        site.back_to(backup, foreign=foreign)
        assert site.volume("db").meta == meta
    other = site.rebuilt()
    other.back_to(labelled, foreign=True)
    assert other.volume("db").meta == OWNER


@pytest.mark.parametrize(
    ("most", "more", "words"),
    [
        ({str(n): "" for n in range(256)}, {"x": ""}, "257 labels, and at most 256"),
        ({"k" * 512: ""}, {"k" * 513: ""}, "a key of 513 characters"),
        ({"k": "é" * 4096}, {"k": "v" * 4097}, 'a value of 4097 characters for "k"'),
        ({str(n): "v" * 4095 for n in range(8)}, {"x": ""}, "32769 bytes"),
        ({"k": ""}, {"": "v"}, "an empty key"),
    ],
    ids=["count", "key", "value", "bytes", "empty"],
)
def test_labels_beyond_a_limit_are_refused_and_change_nothing(site, most, more, words):
    site.done(labelling(most))
    row = site.volume("db")
    outcome = site.do(labelling(most | more, protected="true"))
    assert (outcome.status, site.volume("db")) == (400, row)
    assert f"validation: the meta of volume db has {words}" in outcome.text
