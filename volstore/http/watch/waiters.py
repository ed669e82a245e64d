"""Waiters of blocking queries, grouped by topic and woken by the events of applied commands.

After a wake-up the waiter checks in the state whether its answer changed. Wake-ups may be spurious but are never lost.
They are exact for one volume, plugin or node, and as exact for lists as the event allows. Waiters wake in FIFO order
(dicts keep order; sets don't across processes).

Each volume shows its plugin's version and its counts of instances. An update of the plugin changes them twice for each
host, and would wake all waiters of all its volumes each time. So these *recounts* wake at a limited rate. A change of
the volume itself, or of whether it is schedulable, wakes at once.

Nothing here knows HTTP. All methods belong to one event loop, and nothing is awaited between the check of the state and
joining a group.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Generic, TypeVar

from volstore.core.acl.tables import Source
from volstore.core.events import (
    AccessChanged,
    AllocationChanged,
    Event,
    GroupClaimChanged,
    HostChanged,
    HostVolumeChanged,
    NamespacesChanged,
    NodeChanged,
    PluginChanged,
    PoolChanged,
    Restored,
    VolumeChanged,
)
from volstore.core.model import Volume
from volstore.core.state import State
from volstore.core.store.errors import Overloaded
from volstore.core.volumes.queries import VolumeQuery, claimed_nodes
from volstore.http.limits.pacing import Pacer
from volstore.http.watch.topics import (
    ALL_PLUGINS,
    AccessTopic,
    AllocationsTopic,
    AllocationTopic,
    GroupClaimsTopic,
    HostVolumesTopic,
    HostVolumeTopic,
    NamespacesTopic,
    NodesTopic,
    NodeTopic,
    PluginTopic,
    PoolsTopic,
    Topic,
    VolumeTopic,
    WorkTopic,
)

# An index of members by prefix: finds the members whose prefix begins a given text.


Member = TypeVar("Member")


class ByPrefixes(Generic[Member]):
    """Members by prefixes, one for each text of a search. The cost of a search depends on the lengths of its texts and
    the matches, not on the number of other members.
    """

    __slots__ = ("_inner", "_lengths", "_members")

    def __init__(self) -> None:
        self._members: dict[Member, None] = {}
        self._inner: dict[str, ByPrefixes[Member]] = {}
        self._lengths: Counter[int] = Counter()

    def __len__(self) -> int:
        return len(self._members) + sum(map(len, self._inner.values()))

    def __bool__(self) -> bool:
        return bool(self._members or self._inner)

    def add(self, member: Member, *prefixes: str) -> None:
        if not prefixes:
            self._members[member] = None
            return
        inner = self._inner.get(prefixes[0])
        if inner is None:
            inner = self._inner[prefixes[0]] = ByPrefixes()
            self._lengths[len(prefixes[0])] += 1
        inner.add(member, *prefixes[1:])

    def discard(self, member: Member, *prefixes: str) -> None:
        if not prefixes:
            self._members.pop(member, None)
            return
        inner = self._inner.get(prefixes[0])
        if inner is None:
            return
        inner.discard(member, *prefixes[1:])
        if not inner:
            del self._inner[prefixes[0]]
            self._lengths[len(prefixes[0])] -= 1
            if not self._lengths[len(prefixes[0])]:
                del self._lengths[len(prefixes[0])]

    def matching(self, *texts: str) -> Iterator[Member]:
        """The members whose prefixes all begin the corresponding text."""
        if not texts:
            yield from self._members
            return
        for length in self._lengths:
            if length <= len(texts[0]) and (inner := self._inner.get(texts[0][:length])) is not None:
                yield from inner.matching(*texts[1:])

    def matching_any(self, firsts: Collection[str], *texts: str) -> Iterator[Member]:
        """As `matching`, with any of `firsts` as the first text. Each member comes once."""
        starts = set(firsts)
        for length in sorted(self._lengths, reverse=True):
            starts = {text[:length] for text in starts}
            for start in starts & self._inner.keys():
                if len(start) == length:
                    yield from self._inner[start].matching(*texts)


class InNamespaces(Generic[Member]):
    """Members by prefixes, each for one namespace or (None) for all."""

    __slots__ = ("_by_namespace",)

    def __init__(self) -> None:
        self._by_namespace: dict[str | None, ByPrefixes[Member]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._by_namespace.values()))

    def __bool__(self) -> bool:
        return bool(self._by_namespace)

    def add(self, member: Member, namespace: str | None, *prefixes: str) -> None:
        self._by_namespace.setdefault(namespace, ByPrefixes()).add(member, *prefixes)

    def discard(self, member: Member, namespace: str | None, *prefixes: str) -> None:
        members = self._by_namespace.get(namespace)
        if members is not None:
            members.discard(member, *prefixes)
            if not members:
                del self._by_namespace[namespace]

    def matching(self, namespace: str, *texts: str) -> Iterator[Member]:
        """The members for this namespace or for all, whose prefixes begin the texts."""
        for chosen in (namespace, None):
            members = self._by_namespace.get(chosen)
            if members is not None:
                yield from members.matching(*texts)

    def matching_any(self, namespace: str, firsts: Collection[str], *texts: str) -> Iterator[Member]:
        for chosen in (namespace, None):
            if (members := self._by_namespace.get(chosen)) is not None:
                yield from members.matching_any(firsts, *texts)


# The deadlines of waiters: any number of them on one timer of the loop.
#
# Deadlines are rounded up to buckets of time, and the waiters of a bucket wake together. All methods belong to one
# event loop.


BUCKETS_PER_SECOND = 32
"""The resolution of deadlines."""

Waiter = asyncio.Future[None]


class Deadlines:
    """Waiters by deadline, in seconds of the loop's clock."""

    def __init__(self) -> None:
        self._buckets: dict[int, dict[Waiter, None]] = {}
        self._order: list[int] = []
        self._timer: asyncio.TimerHandle | None = None
        self._closed = False

    def __len__(self) -> int:
        """How many waiters there are."""
        return sum(map(len, self._buckets.values()))

    def add(self, until: float, waiter: Waiter) -> None:
        """Wake `waiter` soon after `until`."""
        bucket = _bucket(until)
        members = self._buckets.get(bucket)
        if members is None:
            members = self._buckets[bucket] = {}
            heapq.heappush(self._order, bucket)
            if self._order[0] == bucket:
                self._set_timer()
        members[waiter] = None

    def discard(self, until: float, waiter: Waiter) -> None:
        # An empty bucket stays until its time: it is only one entry, and most get new waiters before.
        members = self._buckets.get(_bucket(until))
        if members is not None:
            members.pop(waiter, None)
            if not members:
                members.clear()  # This frees its table.

    def close(self) -> None:
        """Wake nobody any more."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._order and not self._closed:
            self._timer = asyncio.get_running_loop().call_at(self._order[0] / BUCKETS_PER_SECOND, self._expire)

    def _expire(self) -> None:
        now = asyncio.get_running_loop().time() * BUCKETS_PER_SECOND
        while self._order and self._order[0] <= now:
            wake(self._buckets.pop(heapq.heappop(self._order)))
        self._set_timer()


def wake(waiters: Iterable[Waiter]) -> None:
    """Wake the waiters that still wait."""
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)


def _bucket(until: float) -> int:
    return math.ceil(until * BUCKETS_PER_SECOND)


# Waiters of blocking queries, grouped by topic and woken by the events of applied commands.


Key = TypeVar("Key")


MAX_WAITERS = 50_000


class _Group:
    """The waiters of one topic. `plugin_id`: the plugin whose changes also show in the volume's answer."""

    __slots__ = ("plugin_id", "waiters")

    def __init__(self, plugin_id: str) -> None:
        self.plugin_id = plugin_id
        self.waiters: dict[asyncio.Future[None], None] = {}


class _VolumeLists:
    """An index of waited-for lists of volumes: finds the lists that show a given volume."""

    def __init__(self) -> None:
        self._plain: InNamespaces[VolumeQuery] = InNamespaces()
        self._of_nodes: InNamespaces[VolumeQuery] = InNamespaces()
        """Lists with a filter for nodes."""
        self._by_plugin: ByPrefixes[VolumeQuery] = ByPrefixes()

    def __len__(self) -> int:
        return len(self._by_plugin)

    def add(self, query: VolumeQuery) -> None:
        if query.node_id:
            self._of_nodes.add(query, query.namespace, query.node_id, query.prefix, query.plugin_id)
        else:
            self._plain.add(query, query.namespace, query.prefix, query.plugin_id)
        self._by_plugin.add(query, query.plugin_id)

    def discard(self, query: VolumeQuery) -> None:
        if query.node_id:
            self._of_nodes.discard(query, query.namespace, query.node_id, query.prefix, query.plugin_id)
        else:
            self._plain.discard(query, query.namespace, query.prefix, query.plugin_id)
        self._by_plugin.discard(query, query.plugin_id)

    def showing(self, volume: Volume) -> Iterator[VolumeQuery]:
        yield from self._plain.matching(volume.namespace, volume.id, volume.plugin_id)
        if self._of_nodes and (nodes := claimed_nodes(volume)):
            yield from self._of_nodes.matching_any(volume.namespace, nodes, volume.id, volume.plugin_id)

    def over(self, plugin_id: str) -> Iterator[VolumeQuery]:
        """The lists that may show volumes of the plugin."""
        return self._by_plugin.matching(plugin_id)


class Watch:
    """All waiters of this server, at most `limit`; a further one is refused with `Overloaded`."""

    def __init__(self, limit: int = MAX_WAITERS) -> None:
        self.cut_off = False
        """This server has had no leader for some seconds (leaderless.py)."""
        self._limit = limit
        self._count = 0
        self._closed = False
        self._groups: dict[Topic, _Group] = {}
        self._volumes_of_plugin: dict[str, dict[VolumeTopic, None]] = {}
        self._lists = _VolumeLists()
        self._node_lists: ByPrefixes[NodesTopic] = ByPrefixes()
        self._allocation_lists: InNamespaces[AllocationsTopic] = InNamespaces()
        self._readers: dict[Source, dict[asyncio.Future[None], None]] = {}
        self._deadlines = Deadlines()
        self._recounts: Pacer[str | Topic, Topic] = Pacer(self._showing, self._wake)
        self._only_recounts_after = math.inf
        """An FSM index after which plugins had no other changes that volumes show."""

    def __len__(self) -> int:
        """The number of waiters."""
        return self._count

    @property
    def closed(self) -> bool:
        """True once the node stops, so that nobody may wait any more."""
        return self._closed

    async def wait(self, topic: Topic, until: float, plugin_id: str = "", sources: tuple[Source, ...] = ()) -> None:
        """Wait for the next change that may concern `topic`, or until soon after `until` (seconds of the loop's clock).
        `plugin_id`: an existing volume's plugin, whose changes also show in its answer. `sources`: the policies and
        tokens on which the reader's rights depend; a change there may reveal or hide objects. The caller is registered
        before this first yields, so that no change after its check of the state is missed. A cancelled waiter (its
        client hung up) leaves at once. Raises `Overloaded` at the limit.
        """
        if self._closed:
            return
        if self._count >= self._limit:
            raise Overloaded(f"too many blocking queries: this node serves at most {self._limit} at a time")
        waiter = asyncio.get_running_loop().create_future()
        self._join(topic, plugin_id, waiter)
        for source in sources:
            self._readers.setdefault(source, {})[waiter] = None
        self._deadlines.add(until, waiter)
        self._count += 1
        try:
            await waiter
        finally:
            self._count -= 1
            self._leave(topic, waiter)
            for source in sources:
                _discard(self._readers, source, waiter)
            self._deadlines.discard(until, waiter)

    def notify(self, events: Iterable[Event]) -> None:
        """Wake the groups that these events may concern."""
        for event in events:
            if type(event) is PluginChanged:
                self._wake_volumes_of(event)
            elif type(event) is Restored:
                self.wake_all()
            if not self._groups and not self._readers:
                continue
            for topic in list(self._concerned(event)):
                self._wake(topic)
            if isinstance(event, AccessChanged):
                wake(self._readers.get((event.kind, event.id), ()))

    def defers(self, state: State, topic: Topic, plugin_id: str, index: int) -> bool:
        """Whether a query whose answer has changed since `index` must `wait` all the same: only recounts changed it,
        and their rate is used up. Otherwise clients that are slower than the recounts would never wait again."""
        if index < self._only_recounts_after:
            return False
        match topic:
            case VolumeTopic() if plugin_id:
                volume = state.volume(topic.namespace, topic.id)
                urgent = volume is None or volume.touch_index > index
                urgent = urgent or state.attachments.moved_since(topic.namespace, topic.id, index)
            case VolumeQuery():
                urgent = state.volumes_moved_since(topic, index, plugins=False)
            case _:
                urgent = True
        return not urgent and self._recounts.defers(topic)

    def _wake_volumes_of(self, event: PluginChanged) -> None:
        old, new = event.old, event.new
        if old and new and old.touch_index == new.touch_index:
            return  # no change that shows in its volumes
        if old and new and (old.schedulable, old.controller_required) == (new.schedulable, new.controller_required):
            self._only_recounts_after = min(self._only_recounts_after, new.touch_index)
            if self._groups:
                self._recounts.owe(new.id)
        elif plugin := new or old:
            self._only_recounts_after = math.inf
            for topic in self._showing(plugin.id):
                self._wake(topic)

    def _showing(self, cause: str | Topic) -> list[Topic]:
        """For a plugin's ID, the topics that show its volumes. A topic stands for itself."""
        if isinstance(cause, str):
            return [*self._volumes_of_plugin.get(cause, ()), *self._lists.over(cause)]
        return [cause]

    def wake_all(self) -> None:
        """Wake all waiters: any answer may have changed, as when a snapshot replaced the state."""
        self._only_recounts_after = math.inf
        self._recounts.clear()
        for topic in list(self._groups):
            self._wake(topic)

    def close(self) -> None:
        """Wake all waiters, and refuse new ones."""
        self._closed = True
        self.wake_all()
        self._deadlines.close()

    def _concerned(self, event: Event) -> Iterator[Topic]:
        match event:
            case VolumeChanged():
                volume = event.new or event.old
                if volume is None:
                    return
                yield VolumeTopic(volume.namespace, volume.id)
                for row in (event.old, event.new):
                    if row is not None:
                        yield from self._lists.showing(row)
            case PluginChanged():
                plugin = event.new or event.old
                if plugin is None:
                    return
                yield PluginTopic(plugin.id)
                yield ALL_PLUGINS
            case NodeChanged():
                node = event.new or event.old
                if node is None:
                    return
                yield NodeTopic(node.id)
                yield from self._node_lists.matching(node.id)

            case NamespacesChanged():
                yield NamespacesTopic()

            case HostVolumeChanged():
                volume_on_host = event.new or event.old
                if volume_on_host is not None:
                    yield HostVolumeTopic(volume_on_host.id)
                    yield HostVolumesTopic()

            case GroupClaimChanged():
                yield GroupClaimsTopic()

            case PoolChanged():
                yield PoolsTopic()

            case HostChanged():
                yield WorkTopic(event.id)
                yield from (VolumeTopic(*key) for key in event.volumes)

            case AccessChanged():
                yield AccessTopic(event.kind)

            case AllocationChanged():
                rows = [row for row in (event.old, event.new) if row is not None]
                yield AllocationTopic(rows[0].id)
                for allocation in rows:
                    yield from self._allocation_lists.matching(allocation.namespace, allocation.id)

    def _wake(self, topic: Topic) -> int:
        """Returns the number of waiters."""
        group = self._groups.get(topic)
        if group is None:
            return 0
        self._forget(topic, group)
        wake(group.waiters)
        return len(group.waiters)

    def _join(self, topic: Topic, plugin_id: str, waiter: asyncio.Future[None]) -> None:
        group = self._groups.get(topic)
        if group is not None and group.plugin_id != plugin_id:
            # The volume was made again with another plugin. This group's own wake-up is already in progress.
            self._wake(topic)
            group = None
        if group is None:
            group = self._groups[topic] = _Group(plugin_id)
            match topic:
                case VolumeTopic() if plugin_id:
                    self._volumes_of_plugin.setdefault(plugin_id, {})[topic] = None
                case VolumeQuery():
                    self._lists.add(topic)
                case NodesTopic():
                    self._node_lists.add(topic, topic.prefix)
                case AllocationsTopic():
                    self._allocation_lists.add(topic, topic.namespace, topic.prefix)
        group.waiters[waiter] = None

    def _leave(self, topic: Topic, waiter: asyncio.Future[None]) -> None:
        group = self._groups.get(topic)
        if group is None or waiter not in group.waiters:
            return  # it was woken with its group, which has been removed or replaced
        del group.waiters[waiter]
        if not group.waiters:
            self._forget(topic, group)

    def _forget(self, topic: Topic, group: _Group) -> None:
        del self._groups[topic]
        match topic:
            case VolumeTopic() if group.plugin_id:
                _discard(self._volumes_of_plugin, group.plugin_id, topic)
            case VolumeQuery():
                self._lists.discard(topic)
            case NodesTopic():
                self._node_lists.discard(topic, topic.prefix)
            case AllocationsTopic():
                self._allocation_lists.discard(topic, topic.namespace, topic.prefix)


def _discard(groups: dict[Key, dict[Member, None]], key: Key, member: Member) -> None:
    members = groups.get(key)
    if members is not None:
        members.pop(member, None)
        if not members:
            del groups[key]
