"""A repository that becomes another's loses no backup to this cluster's deletes, and is mixed up with no other."""

from msgspec.structs import replace

from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.volume_backups import ownership


def test_a_repository_that_changes_hands_keeps_the_backups_that_were_leaving(fleet):
    fleet.save("rows")
    (row,) = fleet.state.volume_backups.repositories
    leaving, heir = replace(row, backups=(replace(row.backups[0], leaving=True),)), SavingFleet(begun_later=5).state
    for taken in (
        ownership.with_claims(fleet.state, leaving, [ownership.claim(heir, row)]),
        ownership.inherited(heir, fleet.state, leaving),
        ownership.inherited(heir, fleet.state, replace(leaving, disk=None)),
    ):
        assert (taken.disk, taken.backups) == (None, row.backups)


def test_the_catalogue_says_which_disk_a_repository_has_saved(fleet):
    fleet.save("rows")
    (row,) = fleet.state.volume_backups.repositories
    owner = ownership.claim(fleet.state, row)
    assert ownership.with_claims(fleet.state, replace(row, disk=None, create_index=0), [owner]) == row
    first, same, other = (
        ownership.source_of(ownership.given_to(replace(row, folder=folder), replace(owner, born=born)))
        for folder, born in (("v-01", 1), ("v-02", 1), ("v-03", 2))
    )
    assert first == same != other
