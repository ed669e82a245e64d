"""What the notes about copies allow the rest of the host."""

import pytest

from tests.hosts.node.replicas.scripted import KEY, MINOR, orders, replica
from volstore.hosts.node.reconcile.replicated import ReplicatedDisks
from volstore.hosts.node.replicas.notes import Notes
from volstore.protocol.replica_notes import BLANK, CLOSED, SERVING, Note
from volstore.protocol.replicas import RetiredCopy
from volstore.protocol.work import Work

OWN = {"minor": MINOR, "copy_id": "own", "content": "ext4"}


@pytest.mark.parametrize("state", [CLOSED, BLANK, SERVING])
@pytest.mark.parametrize(("frozen", "cut_off"), [(False, False), (True, False), (True, True)])
def test_only_a_disk_that_serves_and_is_not_frozen_gets_a_new_user(tmp_path, state, frozen, cut_off):
    Notes(tmp_path).write(KEY.external_id, Note(**OWN, state=state, frozen=frozen, cut_off=cut_off))
    disks = ReplicatedDisks(tmp_path)
    assert (KEY in disks, disks.is_frozen(KEY), disks.is_cut_off(KEY)) == (True, frozen, cut_off)
    assert (disks.why_closed(KEY) == "") == (state == SERVING and not frozen)


@pytest.mark.parametrize(
    "copies",
    [
        {},
        {"replicas": [replica(orders())]},
        {"retired_copies": [RetiredCopy(plugin_id="p", external_id="db", copy_id="own")]},
    ],
)
def test_a_listed_disk_without_a_note_is_closed(tmp_path, copies):
    disks = ReplicatedDisks(tmp_path)
    disks.follow(Work(index=1, **copies))
    assert (KEY in disks) == bool(disks.why_closed(KEY)) == bool(copies)


def test_a_copy_keeps_its_disk_and_its_number_through_a_restart_of_the_node_agent(tmp_path):
    Notes(folder := tmp_path / "notes").write("a/b", Note(**OWN))
    notes = Notes(folder)
    notes.write("other", Note(**OWN | {"minor": 2}))
    assert [notes.is_free(*new) for new in (("a/b", 1), ("c", MINOR), ("c", 1))] == [False, False, True]
    notes.remove("a/b")
    assert notes.is_free("a/b", MINOR)
    assert Notes(folder).all == notes.all
