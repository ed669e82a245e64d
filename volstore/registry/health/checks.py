"""The one list of checks. Health, a volume's problems, the metrics and the notifications all get their problems here,
so that they agree. docs/contributing/recipes.md has the recipe for a new kind of problem."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.health.backups import notices as unsaved
from volstore.registry.health.backups import problems as backups
from volstore.registry.health.nodes import problems as mounts
from volstore.registry.health.nodes.certificates import renewal_problems
from volstore.registry.health.nodes.clones import of_clones
from volstore.registry.health.nodes.controller_rights import of_controllers
from volstore.registry.health.nodes.crashes import of_crashed_hosts
from volstore.registry.health.nodes.early_mounts import of_early_mounts
from volstore.registry.health.nodes.flapping import Flapping
from volstore.registry.health.nodes.local_volumes import of_local_volumes
from volstore.registry.health.nodes.own_disk import of_own_disks
from volstore.registry.health.problem import KINDS, Problem
from volstore.registry.health.replicas import check_problems, sick_hosts, tunnel_problems
from volstore.registry.health.replicas import problems as copies
from volstore.registry.health.replicas.pools import of_pools
from volstore.registry.health.servers import problems as server_problems
from volstore.registry.health.servers import registry_backups
from volstore.registry.health.servers.lost_servers import of_lost_servers
from volstore.registry.health.servers.notifications import of_notifications
from volstore.registry.health.servers.sites import of_sites
from volstore.registry.health.servers.status import ServerStatus, ServerView
from volstore.registry.health.servers.versions import of_versions
from volstore.registry.health.services import automatic
from volstore.registry.health.services import problems as services
from volstore.registry.health.services.failover import of_failover
from volstore.registry.health.services.server_hosts import with_too_few_servers
from volstore.registry.health.storage import full_volumes
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.problems import of_storages, of_volumes_storage
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.health.storage.storages import Storage, storages
from volstore.registry.health.volumes import began_empty, holders_tokens, operations, writers
from volstore.registry.health.volumes.group_locks import of_group_locks
from volstore.registry.health.volumes.refused_uses import of_refused_uses
from volstore.registry.health.volumes.schedules import doubtful_schedules, of_inconsistent_schedules, of_schedules
from volstore.registry.health.wording import with_resume_flag


@dataclass(frozen=True)
class Seen:
    """All that a check may look at."""

    state: State
    usage: Board
    storage: StorageBoard
    flapping: Flapping = field(default_factory=Flapping)
    asked: ServerStatus | None = None
    """This server's status. It is None, and there are no `reports`, if the question is about one volume."""
    reports: Sequence[server_problems.Report] = ()
    may_read: Callable[[str], bool] = lambda namespace: True
    """Whether the reader may read the volumes of a namespace."""
    members: Sequence[ServerView] = ()
    """The servers of the cluster, also if the question is about one volume."""
    now: int = field(default_factory=time.time_ns)
    """The date, in nanoseconds since 1970."""
    clock: float = field(default_factory=time.monotonic)
    """The time on the clock of the two boards."""

    @property
    def servers(self) -> list[ServerStatus]:
        return [report.status for report in self.reports if report.status is not None]

    @property
    def storages(self) -> list[Storage]:
        return storages(self.storage, self.state, self.clock)


class Check(NamedTuple):
    """`of_cluster` finds all problems of some kinds. A volume's problems are those among them that carry its ID.

    `of_cluster` must not read all volumes, nor all rows of a table that has a row for each volume. It reads the groups
    of a `Sorting` instead (census.py).

    Give `of_volume` too if that would be slow, or would miss entries that stand for several volumes. Its texts must
    name no volume of another namespace, because the reader may not be allowed to see that.
    """

    of_cluster: Callable[[Seen], Iterable[Problem]]
    of_volume: Callable[[Seen, Volume], Iterable[Problem]] | None = None
    only_notices: bool = False
    """Notifications skip such a check."""


def _of_no_volume(seen: Seen, volume: Volume) -> Iterable[Problem]:
    return ()


def _of_sites(seen: Seen) -> Iterable[Problem]:
    return (
        found._replace(text=with_resume_flag(seen.state, found.text)) for found in of_sites(seen.asked, seen.reports)
    )


def _key(volume: Volume) -> Key:
    return volume.namespace, volume.id


CHECKS = [
    Check(lambda seen: server_problems.judge(seen.asked, seen.reports).problems if seen.asked else ()),
    Check(_of_sites, _of_no_volume),
    Check(lambda seen: of_lost_servers(seen.state, seen.asked), _of_no_volume),
    Check(lambda seen: of_clones(seen.state, seen.now), _of_no_volume),
    Check(lambda seen: writers.of_disks(seen.state), lambda seen, volume: writers.of_volume(seen.state, volume)),
    Check(
        lambda seen: sick_hosts.of_hosts(seen.state, seen.storages),
        lambda seen, volume: sick_hosts.of_volume(seen.state, seen.storages, volume),
    ),
    Check(
        lambda seen: of_storages(seen.state, seen.storages, seen.may_read),
        lambda seen, volume: of_volumes_storage(seen.state, seen.storages, volume),
    ),
    Check(
        lambda seen: mounts.of_nodes(seen.state, seen.now),
        lambda seen, volume: mounts.of_volumes_nodes(seen.state, volume),
    ),
    Check(
        lambda seen: copies.of_all(seen.state, seen.now),
        lambda seen, volume: copies.of_one(seen.state, volume, seen.now),
    ),
    Check(
        lambda seen: tunnel_problems.of_all(seen.state, seen.now),
        lambda seen, volume: tunnel_problems.of_one(seen.state, volume, seen.now),
    ),
    Check(lambda seen: of_pools(seen.state), lambda seen, volume: ()),
    Check(
        lambda seen: check_problems.of_all(seen.state), lambda seen, volume: check_problems.of_one(seen.state, volume)
    ),
    Check(
        lambda seen: mounts.of_plugins(seen.state), lambda seen, volume: mounts.of_volumes_plugin(seen.state, volume)
    ),
    Check(
        lambda seen: mounts.of_mounts(seen.state, seen.now),
        lambda seen, volume: mounts.of_volumes_mounts(seen.state, volume, seen.now),
    ),
    Check(
        lambda seen: full_volumes.of_all(seen.state, seen.usage, seen.clock, seen.may_read),
        lambda seen, volume: full_volumes.of_one(seen.state, seen.usage, seen.clock, volume),
    ),
    Check(lambda seen: operations.of_all(seen.state), lambda seen, volume: operations.of_one(seen.state, volume)),
    Check(
        lambda seen: of_schedules(seen.state, doubtful_schedules(seen.state)),
        lambda seen, volume: of_schedules(seen.state, [seen.state.schedules.of(*_key(volume))]),
    ),
    Check(
        lambda seen: of_inconsistent_schedules(seen.state, doubtful_schedules(seen.state)),
        lambda seen, volume: of_inconsistent_schedules(seen.state, [seen.state.schedules.of(*_key(volume))]),
    ),
    Check(
        lambda seen: backups.of_all(seen.state, seen.now),
        lambda seen, volume: backups.of_one(seen.state, volume, seen.now),
    ),
    Check(lambda seen: mounts.of_hosts(seen.state), _of_no_volume),
    Check(lambda seen: of_own_disks(seen.state), _of_no_volume),
    Check(lambda seen: of_crashed_hosts(seen.state, seen.now), _of_no_volume, only_notices=True),
    Check(lambda seen: of_group_locks(seen.state, seen.now), _of_no_volume),
    Check(lambda seen: mounts.of_queues(seen.state), lambda seen, volume: mounts.of_queue(seen.state, _key(volume))),
    Check(
        lambda seen: services.of_services(seen.state, seen.now),
        lambda seen, volume: services.of_service(seen.state, _key(volume), seen.now),
    ),
    Check(
        lambda seen: automatic.of_automatic_volumes(seen.state, seen.now),
        lambda seen, volume: automatic.of_some(seen.state, [_key(volume)], seen.now),
    ),
    Check(lambda seen: mounts.of_host_volumes(seen.state), _of_no_volume),
    Check(lambda seen: of_failover(seen.state), _of_no_volume),
    Check(lambda seen: of_refused_uses(seen.state)),
    Check(lambda seen: seen.flapping.problems(seen.state)),
    Check(lambda seen: of_versions(seen.state, seen.servers, seen.now), _of_no_volume),
    Check(lambda seen: of_local_volumes(seen.state), _of_no_volume, only_notices=True),
    Check(lambda seen: of_controllers(seen.state), _of_no_volume, only_notices=True),
    Check(
        lambda seen: holders_tokens.of_claims(seen.state),
        lambda seen, volume: holders_tokens.of_volumes(seen.state, [volume]),
        only_notices=True,
    ),
    Check(lambda seen: holders_tokens.of_tokens(seen.state, seen.now), _of_no_volume, only_notices=True),
    Check(lambda seen: of_early_mounts(seen.state), _of_no_volume),
    Check(lambda seen: renewal_problems(seen.state), _of_no_volume),
    Check(lambda seen: of_notifications(seen.state, seen.servers)),
    Check(
        lambda seen: services.without_failover(seen.state, seen.state.standbys.queues()),
        lambda seen, volume: services.without_failover(seen.state, [_key(volume)]),
    ),
    Check(
        lambda seen: with_too_few_servers(seen.state, seen.state.standbys.queues(), seen.members),
        lambda seen, volume: with_too_few_servers(seen.state, [_key(volume)], seen.members),
    ),
    Check(
        lambda seen: unsaved.of_all(seen.state),
        lambda seen, volume: unsaved.of_one(seen.state, volume),
        only_notices=True,
    ),
    Check(
        lambda seen: began_empty.of_services(seen.state),
        lambda seen, volume: began_empty.of_volume(seen.state, volume, seen.now),
    ),
    Check(lambda seen: began_empty.notices(seen.state, seen.now), _of_no_volume, only_notices=True),
    Check(lambda seen: registry_backups.withheld(seen.state, seen.servers), _of_no_volume),
    Check(lambda seen: registry_backups.stopped(seen.servers, seen.now / 1e9), _of_no_volume),
    Check(
        lambda seen: registry_backups.without_backup(seen.state, seen.servers, seen.now / 1e9),
        _of_no_volume,
        only_notices=True,
    ),
]
"""Causes come before their effects."""


def of_cluster(seen: Seen) -> Iterator[Problem]:
    """Yield all problems, and the notices of those namespaces that the reader may read."""
    for check in CHECKS:
        for problem in check.of_cluster(seen):
            if is_detail(problem) or not problem.namespace or seen.may_read(problem.namespace):
                yield problem


def without_notices(seen: Seen) -> Iterator[Problem]:
    for check in CHECKS:
        if not check.only_notices:
            yield from (problem for problem in check.of_cluster(seen) if not problem.is_notice)


def of_volume(seen: Seen, volume: Volume) -> Iterator[Problem]:
    """Yield the problems and notices that concern one volume."""
    for check in CHECKS:
        if check.of_volume is not None:
            yield from check.of_volume(seen, volume)
        else:
            yield from (found for found in check.of_cluster(seen) if (found.namespace, found.volume_id) == _key(volume))


def is_detail(problem: Problem) -> bool:
    """Whether this belongs in the lists of release 0.4.0. Programs take an entry there for trouble, so of all notices
    those lists have only that release's warnings."""
    return not problem.is_notice or KINDS[problem.kind].is_warning
