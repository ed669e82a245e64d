"""Two clusters of simulation.py share a target, where a person repairs, copies and removes things.

The second cluster is set up on the target, only reads it, or is made from the first cluster's registry backup. Both
delete by their volumes' names, leave the target and return. Beside the promises of simulation.py, these hold:

- a cluster changes only the folders that it has made, and the backups that its user has named;
- a cluster takes exactly the folders that it has made for its own;
- at rest, the listed backups are in the target, the repaired ones are marked, and health has reported each loss.

`python -m tests.registry.core.volume_backups.shared_target 200` tries so many seeds.
"""

import sys
from collections import Counter
from copy import deepcopy
from random import Random

from tests.registry.core.machine import SECOND
from tests.registry.core.volume_backups.saving_fleet import ADDRESS
from tests.registry.core.volume_backups.simulation import IDS, World
from volstore.protocol.backup_jobs import PASSWORD
from volstore.registry.core.restores import pause
from volstore.registry.core.volume_backups import catalogue, commands, ownership
from volstore.registry.core.volume_backups.rows import is_repaired

SECOND_SITE = "/second-site"
_SETUP = {"secrets": {PASSWORD: "drawn"}, "every": 60 * SECOND, "keep": 120 * SECOND}


class Cluster(World):
    """`made` has the folders that the cluster has made. `lost` has the backups that others have taken from it."""

    def __init__(self, seed, first=None):
        self.made, self.lost, self.first, self.way = set(), set(), first, seed % 3 if first else None
        super().__init__(seed, places=first and first.places, begun_later=7 * bool(first))
        if first:
            self.unwanted, self.stored = first.unwanted, first.stored

    def begin(self):
        if self.first is None:
            super().begin()
        elif self.way == 0:
            self.restore(self.first.backup(), foreign=True)
        else:
            self.return_to(ADDRESS)

    def return_to(self, address):
        self.finish(commands.SetUpBackupsWithMode("default", address=address, read_only=self.way == 1, **_SETUP))

    def _held(self):
        return {name: set(folder.backups) for name, folder in self.place.folders.items()} if self.places else {}

    def call(self, operation):
        before, report, after = self._held(), super().call(operation), self._held()
        assert self.way != 1 or before == after, "a cluster that only reads has written"
        assert not pause.only_reads(self.state) or before == after, "a copy has written before it was resumed"
        self.made |= after.keys() - before.keys()
        for name in before.keys() - self.made:
            assert before[name] ^ after[name] <= self.named, "another cluster's backups were changed"
        return report

    def is_excused(self, row, saved):
        """A cluster learns only at its next look what others have removed."""
        return row.disk is None or saved.id in self.lost

    def shown(self):
        return catalogue.shown_in(self.state, "default")

    def clean_up(self):
        draw, id = self.draw, self.draw.choice(IDS)
        listed = catalogue.backups_of(self.state, "default", id)
        cluster = draw.choice(("", "", *sorted({ownership.other_cluster(row) for row, _ in listed})))
        command = commands.DeleteBackups("default", id, only_earlier=draw.random() < 0.5)
        command = commands.DeleteOthersBackups("default", id, cluster) if cluster else command
        if self.do(command).status == 200:
            self.seen[f"{type(command).__name__} by name"] += 1
            meant = {saved.id for row, saved in listed if (row.folder in self.made) != bool(cluster)}
            self.named |= meant
            self.unwanted |= meant

    def look(self):
        self.do(commands.ReadBackups("default", self.draw.choice(IDS)))

    def leave_and_return(self):
        self.heal()
        self.live(120)
        if SECOND_SITE in self.places and self.draw.random() < 0.5:
            self.finish(commands.SetUpBackupsWithMode("default", address=SECOND_SITE, read_only=True, **_SETUP))
            there = {id for folder in self.places[SECOND_SITE].folders.values() for id in folder.backups}
            assert {saved.id for row in self.shown() for saved in row.backups} == there, "a copy isn't listed"
            self.seen["visited"] += 1
        else:
            self.done(commands.RemoveBackupTarget("default"))
        self.return_to(ADDRESS)

    def check(self):
        super().check()
        for row in self.shown():
            assert not row.backups or (row.disk is not None) == (row.folder in self.made), "an owner is mistaken"


class SharedTarget:
    def __init__(self, seed):
        self.draw, first = Random(seed), Cluster(seed)
        for _ in range(80):
            first.step()
        first.heal()
        self.clusters, self.places, self.seen = (first, Cluster(seed + 1000, first)), first.places, Counter()

    def person(self):
        folders = self.places[ADDRESS].folders
        name = self.draw.choice([name for name in folders if folders[name].backups] or [""])
        deed = self.draw.choice(("repaired", "copied", "removed")) if name else "copied"
        self.seen[deed] += 1
        if deed == "copied":
            self.places[SECOND_SITE] = deepcopy(self.places[ADDRESS])
            self.places[SECOND_SITE].is_away = False
        elif deed == "repaired":
            folders[name].repaired |= folders[name].backups.keys()
        else:
            self._remove(name, self.draw.choice(list(folders[name].backups)))

    def _remove(self, name, id):
        del self.places[ADDRESS].folders[name].backups[id]
        for cluster in self.clusters:
            cluster.lost.add(id)
            cluster.unwanted.add(id)

    def run(self, steps=300):
        for _ in range(steps):
            one, other = self.draw.sample(self.clusters, 2)
            deeds = one.step, one.clean_up, one.look, one.leave_and_return, self.person
            self.draw.choices(deeds, (88, 4, 4, 1, 3))[0]()
            other.lost |= one.named
            one.check()
        for cluster in self.clusters:
            self._check_at_rest(cluster)
        return sum((cluster.seen for cluster in self.clusters), self.seen)

    def _check_at_rest(self, cluster):
        cluster.heal()
        cluster.live(120)
        newest = [(row, row.staying[-1]) for row in cluster.shown() if row.disk and row.staying]
        for row, saved in newest:
            if saved.id in cluster.place.folders[row.folder].backups:
                self._remove(row.folder, saved.id)
        cluster.return_to(ADDRESS)
        for row, saved in newest:
            assert saved.name in cluster.state.volume_backups.losses.rows[row.id].names, "a loss isn't reported"
        for row in cluster.shown():
            for saved in row.staying:
                folder = cluster.place.folders[row.folder]
                assert saved.id in folder.backups, "a listed backup can't be restored"
                assert is_repaired(row, saved) == (saved.id in folder.repaired), "a repair isn't marked"


if __name__ == "__main__":
    seen = Counter()
    for seed in range(int(sys.argv[1])):
        try:
            seen += SharedTarget(seed).run()
        except AssertionError as error:
            sys.stdout.write(f"seed {seed}: {error}\n")
    sys.stdout.write(f"{dict(seen)}\n")
