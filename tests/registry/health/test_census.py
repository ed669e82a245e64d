"""The census and the ledgers agree with a plain walk through all volumes, and health reads only what has changed."""

import asyncio
from collections import Counter, defaultdict
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from tests.bench.sweep_data import Site, drawn
from tests.problems import seen
from tests.registry.core.lifecycle import simulation as lifecycle
from tests.registry.core.lifecycle.fleet import SECRETS
from tests.registry.core.machine import SECOND, machine_with_plugin, volume
from tests.registry.core.volume_backups import simulation as backups
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.attachments import storage as storage_api
from volstore.registry.api.health import catching_up, metrics
from volstore.registry.api.health.report import health_view
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.notify.rows import WEBHOOK, Told
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.queries import VolumeQuery
from volstore.registry.core.volumes.rows import Topology
from volstore.registry.health import census, checks
from volstore.registry.health.backups import backed_up, notices
from volstore.registry.health.backups import problems as backup_problems
from volstore.registry.health.problem import REST
from volstore.registry.health.safety import has_recent_backup
from volstore.registry.health.storage import ledgers, storages
from volstore.registry.health.storage import problems as storage_problems
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import SPACE, Contents, Limit, Report, StorageBoard
from volstore.registry.health.volumes.unreachable import PLACES


def compare_census(state):
    volumes = list(state.volumes(VolumeQuery()))
    for sorting in census.SORTINGS:
        walked = defaultdict(list)
        for row in volumes if sorting.is_needed(state) else ():
            if (group := sorting.group_of(state, row)) is not None:
                walked[group].append((row.namespace, row.id))
        assert {group: list(keys) for group, keys in sorting.groups(state).items()} == walked, "the census is wrong"


def compare_checks(state, now):
    """Each volume's own problems come from its rows, and not from the census."""
    kinds = {*notices._LACKS, "backup-old", "backup-fails", "volume-unreachable", "schedule-fails", "began-empty"}
    kinds.add("snapshots-inconsistent")
    look, counted = seen(state, now=now), Counter()
    for problem in checks.of_cluster(look):
        if problem.kind in kinds and (problem.number > 1 or state.volume(problem.namespace, problem.volume_id)):
            counted[problem.kind] += problem.number
    own = (problem for row in state.oldest_volumes() for problem in checks.of_volume(look, row))
    assert counted == Counter(problem.kind for problem in own if problem.kind in kinds)
    return counted


def compare_backups(state, now):
    names, volumes = {"default", "other"}, state.oldest_volumes()
    certain, open_cases = backed_up.count_recent(state, names, now)
    recent = sum(has_recent_backup(state, row, now) for row in volumes)
    assert certain + sum(backed_up.is_recent(state, key, now) for key in open_cases) == recent
    everyone = [(row.namespace, row.id) for row in volumes]
    few, every = (
        {backed_up.age_rank(state, key) for key in keys} for keys in (backed_up.maybe_oldest(state, names), everyone)
    )
    assert min(few - {None}, default=None) == min(every - {None}, default=None)
    for id in backups.IDS:
        life = (row := state.volume("default", id)) and catalogue.life_of(state, row)
        walked = [
            row
            for row in catalogue.shown_in(state, "default")
            if (life and row.disk == life) or id in (row.volume_id, *(saved.volume for saved in row.backups))
        ]
        assert catalogue.shown_of(state, "default", id) == walked
    return Counter({"recent": certain})


def compare_ledgers(state, board):
    found = storages.storages(board, state, 0)
    for name in ("default", "other"):
        for storage, uses in zip(found, ledgers.taken(state, found, name.__eq__), strict=True):
            takers = storages.takers(state, storage, name.__eq__)
            for use, taken in uses.items():
                sizes = [taker.bytes for taker in takers if taker.use == use]
                assert taken == (sum(filter(None, sizes)), len(sizes), sizes.count(None)), "a ledger is wrong"
    homes = storages.Homes(state, found)
    gone = list(storages.without_disks(state, homes, state.volumes(VolumeQuery())))
    number, keys = ledgers.gone(state, found)
    assert (number, list(keys)) == (len(gone), [(row.namespace, row.id) for row, _ in gone]), "a ledger is wrong"
    return Counter({"disk-gone": len(gone)})


def watched(simulation):
    class World(simulation.World):
        """After some of the steps, it compares this state, and the twin that is loaded from snapshots."""

        def __init__(self, seed):
            self.own, self.board, self.found = Random(seed), StorageBoard(b""), Counter()
            super().__init__(seed)
            if simulation is lifecycle:
                self.witness.check = lambda **options: None

        def check(self):
            if self.own.random() < 0.1:
                self._report(self.own.choice(sorted(self.drivers)))
            if self.own.random() < 0.1:
                self._meddle()
            for state in (self.state, self.twin.state):
                ledgers.step(state, storages.storages(self.board, state, 0))  # Commands come between the steps, too.
                if self.own.random() < 0.3:
                    compare_census(state)
                    self.found += compare_backups(state, self.clock + self.own.choice((0, 130, 172_800)) * SECOND)
                    self.found += compare_checks(state, self.clock) + compare_ledgers(state, self.board)

        def _check_at_rest(self):
            """The simulation's own promises don't reckon with `_meddle`."""

        check_at_rest = _check_at_rest

        def _report(self, node_id):
            draw, driver = self.own, self.drivers[node_id]
            disks, snapshots = (
                {id: (draw.choice((None, 1, 20)), 1) for id in ids if draw.random() < 0.8}
                for ids in (driver.disks, driver.snapshots)
            )
            contents = draw.choice((None, *(Contents(disks, snapshots, index) for index in (0, self.state.index) * 2)))
            self.board.tell(("p", node_id), Report("/srv", "" if driver.topology else "1f", contents=contents), 0)

        def _meddle(self):
            """Give disks second names, also in a namespace that comes and goes."""
            draw = self.own
            disk = draw.choice([row.external_id for row in self.state.oldest_volumes()] or ["none"])
            namespace, id = draw.choice(("default", "other")), draw.choice(("0", "z"))
            places = draw.choice(((), (Topology({"host": "n1"}),), (Topology({"host": "n2", "RACK": "gone"}),)))
            given = volume(id, namespace=namespace, external_id=disk, topologies=places, secrets=SECRETS)
            commands = RegisterVolumes((given,)), DeregisterVolume(namespace, id), PutNamespace("other")
            self.do(draw.choice((*commands, *commands, DeleteNamespace("other"))))

    return World


@pytest.mark.parametrize(
    ("simulation", "kinds"),
    [
        (backups, {"recent", "no-backup", "backup-old", "backup-fails", "volume-unreachable", "disk-gone"}),
        (lifecycle, {"no-backup-target", "volume-unreachable", "disk-gone"}),
    ],
    ids=("backups", "lifecycle"),
)
def test_census_and_ledgers_agree_with_a_walk_through_all_volumes(simulation, kinds, monkeypatch):
    monkeypatch.setattr(census, "AT_ONCE", 2)
    monkeypatch.setattr(backed_up, "_PERIOD", 30 * SECOND)
    found = Counter()
    for seed in range(12):
        world = watched(simulation)(seed)
        world.run(200)
        found += world.found
    assert kinds <= found.keys()


def test_a_change_that_is_not_watched_is_noticed_by_the_comparison():
    machine = machine_with_plugin()
    compare_census(machine.state)
    machine.state._volumes.table.watchers.clear()
    machine.register(volume(topologies=(Topology({"zone": "a"}),)))
    with pytest.raises(AssertionError, match="the census is wrong"):
        compare_census(machine.state)


class Counted(dict):
    """A table's rows, which count how many of them are read."""

    read = 0

    def __getitem__(self, key):
        Counted.read += 1
        return super().__getitem__(key)

    def get(self, key, default=None):
        Counted.read += 1
        return super().get(key, default)

    def values(self):
        Counted.read += len(self)
        return super().values()


def rows_read_by_a_scrape(size):
    site, board = Site(agents=True), StorageBoard(b"")
    site._claim = lambda *_: None
    site.fill(size)
    state, look = site.state, checks.Seen(site.state, Board(b""), board)
    for (plugin_id, node_id), disks in site.disks.items():
        contents = Contents(dict.fromkeys(disks, (1, 1)), {}, state.index)
        report = Report("/srv", "" if plugin_id == "local" else node_id, (Limit(SPACE, 1, 9),), contents=contents)
        board.tell((plugin_id, node_id), report, look.clock)

    def scrape():
        return health_view(look), list(metrics.families(look)), list(storage_api.families(board, state, named=True))

    scrape()
    tables = state.volume_backups
    for table in (state._volumes.table, tables.plans, tables.repositories, state.schedules, state.lifecycle.disks):
        table.rows = Counted(table.rows)
        table.get = table.rows.get
    site.done(RegisterVolumes((drawn(size)[0],)))
    Counted.read = 0
    health = scrape()[0]
    assert any("no node can mount" in text for text in health.problems)
    return Counted.read


def test_health_and_metrics_read_no_more_rows_in_a_larger_registry():
    few, many = rows_read_by_a_scrape(2000), rows_read_by_a_scrape(4000)
    assert 0 < many < few + 100


def test_many_overdue_backups_are_counted_and_the_first_are_named(monkeypatch):
    monkeypatch.setattr(backup_problems, "MOST_WORDED", 2)
    site = Site(agents=True)
    site.fill(12)
    plans = sorted(site.state.volume_backups.plans, key=lambda plan: plan.id)
    for plan in plans[1:]:
        site.state.volume_backups.plans.put(replace(plan, error="the target is away"))
    for days, kind, named in ((0, "backup-fails", plans[1:]), (3, "backup-old", plans)):
        found = list(backup_problems.of_all(site.state, site.state.stamp + days * 86_400 * SECOND))
        assert [(one.kind, one.volume_id or one.subject, one.number) for one in found] == [
            *((kind, plan.volume_id, 1) for plan in named[:2]),
            (kind, REST, len(named) - 2),
        ]
        look = seen(site.state, now=site.state.stamp + days * 86_400 * SECOND)
        assert sum(one.number for one in checks.of_cluster(look) if one.kind == kind) == len(named)


def test_a_failed_backup_that_the_owner_was_told_of_stays_named_until_it_ends(monkeypatch):
    monkeypatch.setattr(backup_problems, "MOST_WORDED", 2)
    site = Site(agents=True)
    site.fill(12)
    state, table = site.state, site.state.volume_backups.plans
    *others, last = sorted(table, key=lambda plan: (plan.namespace, plan.volume_id))
    table.put(replace(last, error="the target is away"))
    (told,) = backup_problems.of_all(state, state.stamp)
    state.notifications.told.put(Told(WEBHOOK, state.index, {told.id: told.text}))
    for plan in others:
        table.put(replace(plan, error="the target is away"))
    for days in (0, 3):
        found = list(backup_problems.of_all(state, state.stamp + days * 86_400 * SECOND))
        assert told.id in {one.id for one in found}
        assert (len(found), sum(one.number for one in found)) == (4, len(others) + 1)
    table.put(last)
    found = list(backup_problems.of_all(state, state.stamp))
    assert (told.id in {one.id for one in found}, sum(one.number for one in found)) == (False, len(others))


def test_many_backups_that_become_overdue_in_one_minute_are_not_worded_singly(monkeypatch):
    monkeypatch.setattr(backup_problems, "MOST_WORDED", 2)
    site = Site(agents=True)
    site.fill(12)
    plans = list(site.state.volume_backups.plans)
    _, date = backup_problems.overdue_at(plans[0])
    assert len(list(backup_problems.of_all(site.state, date + 1))) <= 3
    assert sum(one.number for one in backup_problems.of_all(site.state, date + 60 * SECOND)) == len(plans) > 3


def test_many_lost_disks_are_counted_and_the_first_and_the_told_are_named(monkeypatch):
    monkeypatch.setattr(storage_problems, "MOST_WORDED", 2)
    machine, board = machine_with_plugin(), StorageBoard(b"")
    machine.register(*(volume(id, external_id=id) for id in "abcdef"))
    state = machine.state
    board.tell(("p", "n1"), Report("/srv", "1f", contents=Contents({}, {}, state.index)), 0)
    state.notifications.told.put(Told(WEBHOOK, state.index, {"disk-gone/default/e": "it has lost its data"}))
    found = storage_problems.of_storages(state, storages.storages(board, state, 0), lambda namespace: True)
    assert [(one.id, one.number) for one in found] == [
        *((f"disk-gone/default/{id}", 1) for id in "abe"),
        ("disk-gone/*", 3),
    ]


def with_volumes(number):
    registry = InProcessRegistry()
    registry.fsm.state = Site(agents=False).state
    registry.apply(RegisterVolumes(tuple(drawn(n)[0] for n in range(number))))
    return registry


async def test_catching_up_lets_other_tasks_run_after_each_slice(clock):
    registry = with_volumes(20)
    assert len(list(catching_up.catch_up(registry).__await__())) >= 10
    assert not census.step(registry.state)


@pytest.fixture
def clock(monkeypatch):
    """A clock on which each step of the census takes a slice and a half."""
    clock, step = SimpleNamespace(now=0.0, monotonic=lambda: 0.0), ledgers.step
    clock.perf_counter = lambda: clock.now

    def slow_step(*arguments):
        clock.now += 1.5 * catching_up.http.SLICE
        return step(*arguments)

    monkeypatch.setattr(catching_up, "time", clock)
    monkeypatch.setattr(ledgers, "step", slow_step)
    monkeypatch.setattr(census, "AT_ONCE", 2)
    return clock


async def test_catching_up_ends_although_each_pass_of_the_loop_brings_writes(clock):
    registry = with_volumes(20)
    waiting = asyncio.create_task(catching_up.catch_up(registry))
    for number in range(20, 220, 4):
        registry.apply(RegisterVolumes(tuple(drawn(n)[0] for n in range(number, number + 4))))
        clock.now += 0.015
        await asyncio.sleep(0)
    assert waiting.done()


async def test_many_requests_that_wait_for_the_census_take_one_slice_together(clock):
    registry = with_volumes(100)
    waiting = [asyncio.create_task(catching_up.catch_up(registry)) for _ in range(10)]
    await asyncio.sleep(0)
    assert clock.now < 2 * catching_up.http.SLICE
    waiting.pop(0).cancel()
    await asyncio.gather(*waiting)
    assert not census.step(registry.state)


async def test_a_fault_in_a_sorting_ends_no_server_and_hides_no_volume(monkeypatch):
    registry = with_volumes(20)
    with monkeypatch.context() as patch:
        patch.setattr(PLACES, "group_of", lambda state, volume: 1 / 0)
        assert not await catching_up.try_to_catch_up(registry)
    assert await catching_up.try_to_catch_up(registry)
    compare_census(registry.state)
