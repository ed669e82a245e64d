"""Draws the events of each month from the seed, and lives through them.

A month opens with one event of openings.py, which is a failed root disk in every second month. Then up to two faults
and two jobs of upkeep overlap. When they have ended, the laws are checked. The seed decides the events and their
lengths, but not their exact timing.
"""

import contextlib
import itertools
import threading
import time
from collections import Counter
from functools import partial
from random import Random

from tests.machines.lab import at_once
from tests.machines.year import faults, laws, openings, upkeep
from tests.machines.year.beginning import SERVICES
from tests.machines.year.site import TARGET

_GRAVE_OPENINGS = [
    openings.shutdown,
    openings.bad_sector,
    openings.restored_image,
    openings.damaged_backup_target,
    openings.careless_update,
]
"""These have cost data in a release, so they come before the other openings."""
_OPENINGS = [
    *[openings.pulled_plug] * 2,
    openings.failed_disk,
    openings.full_pool,
    openings.full_root_disk,
    openings.rotten_block,
]
_OF_LINKS = [faults.pause, faults.pulled_cable, faults.flapping_cable, faults.one_way_link, faults.small_packets_only]
_KILLS = [faults.killed_server, faults.killed_node_agent, faults.killed_plugin, faults.killed_runner]
_OF_PARTS = [*_KILLS, faults.lost_tunnel]
_RARE = [faults.absent_backup_target, faults.power_cut, faults.power_cut_of_all, faults.cloned_host]
_FAULTS = [*_OF_LINKS * 5, *_OF_PARTS * 3, *_RARE]
_QUICK_UPKEEP = [upkeep.move, upkeep.drain, upkeep.growth, upkeep.replaced_copy, upkeep.comparison, upkeep.maintenance]
_UPKEEP = [*_QUICK_UPKEEP * 3, upkeep.backup, upkeep.restore, upkeep.update, upkeep.reboot]
_FAULTS_A_MONTH, _UPKEEP_A_MONTH = 20, 12
_TURNS = {
    faults.power_cut_of_all: ["a", "b", "c"],
    faults.cloned_host: ["a", "b", "c"],
    faults.absent_backup_target: ["target"],
    upkeep.update: ["a", "b"],
    **{event: [] for event in (*_QUICK_UPKEEP, upkeep.backup, upkeep.restore)},
}
"""What an event needs for itself, if that isn't just its host. The lab can't type on a host that is off or paused."""


def _deck(random, *piles):
    """Each card comes once before any comes again, so that a short run has many kinds of events."""
    while True:
        for cards in piles:
            yield from random.sample(cards, len(cards))


class Months:
    def __init__(self, site, seed):
        self._site, self._random = site, Random(seed)
        decks = _deck(self._random, openings.OF_ROOT_DISKS), _deck(self._random, _GRAVE_OPENINGS, _OPENINGS)
        self._openings = map(next, itertools.cycle(decks))
        self._faults, self._upkeep = _deck(self._random, _FAULTS), _deck(self._random, _UPKEEP)
        self._turns = {name: threading.Lock() for name in (*site.hosts, "target")}
        self.happened, self.refused = Counter(), Counter()

    def first_month(self):
        """The upgrade from the last release, while links fail."""
        site, hosts = self._site, self._random.sample(list(self._site.hosts.values()), 3)
        site.tools.until(lambda: site.tools.records() and len(site.database.committed()) > 1, "both services write")
        upgrades = [(upkeep.upgrade, host, self._fork()) for host in hosts]
        self._side_by_side(upgrades, self._line(_deck(self._random, _OF_LINKS), 10))
        self._side_by_side(*([(upkeep.new_units, host, self._fork())] for host in hosts))
        at_once(*(partial(host.sh, "volstore setup node --reset-on-failure") for host in hosts))
        site.insist(f"volstore volume backup setup {TARGET} --new --password-file {site.password}")
        site.insist("volstore volume backup create ledger")
        self.check()

    def month(self):
        opening, service = next(self._openings), self._random.choice(list(SERVICES))
        self._site.say(f"{opening.__name__}, {service}")
        host, end = opening(self._site, service, self._fork())
        self.happened[opening.__name__] += 1
        lasts = self._random.uniform(0, 30)
        lines = [self._line(self._faults, _FAULTS_A_MONTH)] * 2 + [self._line(self._upkeep, _UPKEEP_A_MONTH)] * 2

        def end_opening():
            try:
                time.sleep(lasts * host.is_on)
                end()
            finally:
                self._turns[host.name].release()

        self._turns[host.name].acquire()
        at_once(end_opening, partial(self._side_by_side, *lines))
        self.check()

    def check(self):
        site = self._site
        site.say("the faults have ended")
        site.clock.sleep(10)  # A kill returns at once, before its service has stopped or its unit has started again.
        laws.becomes_clean(site)
        laws.all_is_there(site)
        laws.backups_restore(site)
        upkeep.check_restores(site)
        laws.becomes_clean(site)
        site.say(f"the laws hold after {self.happened.total()} events")

    def last_day(self):
        """Upkeep that was always refused must work now, because nothing is wrong."""
        for event in dict.fromkeys(_UPKEEP):
            if self.refused[event.__name__] and not self.happened[event.__name__]:
                self._follow(self._line(iter([event]), 1))
                assert self.happened[event.__name__], f"{event.__name__} fails in a clean cluster"
                self.check()
        laws.database_starts_from_backup(self._site)
        self.check()
        openings.pulled_plug(self._site, "pg", self._fork())
        self.happened[openings.pulled_plug.__name__] += 1

    def _fork(self):
        return Random(self._random.random())

    def _line(self, deck, length):
        """Several threads may follow one line. Each takes the next event when its last event has ended."""
        hosts = list(self._site.hosts.values())
        return iter([(next(deck), self._random.choice(hosts), self._fork()) for _ in range(length)])

    def _side_by_side(self, *lines):
        at_once(*(partial(self._follow, line) for line in lines))

    def _follow(self, line):
        for event, host, random in line:
            time.sleep(random.uniform(0, 8))
            if event in _FAULTS and self._turns[host.name].locked():  # A boot would hold the line up for minutes.
                host = min(self._site.hosts.values(), key=lambda each: self._turns[each.name].locked())
            with contextlib.ExitStack() as turns:
                for name in _TURNS.get(event, [host.name]):
                    turns.enter_context(self._turns[name])
                self._site.say(f"  {event.__name__}" + ("" if event in _TURNS else f" of {host.name}"))
                counts = self.refused if event(self._site, host, random) is False else self.happened
                counts[event.__name__] += 1
