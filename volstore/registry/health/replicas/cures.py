"""Says which command of an operator would help a replicated volume now, and what it would cost."""

from datetime import UTC, datetime

from volstore.common.text import command_line
from volstore.protocol.replicas import BEHIND, SPLIT_BRAIN
from volstore.protocol.service_states import RUNNING
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.nodes.naming import host_name, node_argument
from volstore.registry.core.replicas import access, condition, doubt
from volstore.registry.core.replicas.condition import GONE, Condition
from volstore.registry.core.replicas.placement import hosts_of_standbys, mismatch, place_on
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.standbys.queue import volumes_of
from volstore.registry.core.standbys.rows import HOLDING
from volstore.registry.core.standbys.states import desired_state, service_command
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Key, Volume

REPLACE, USE = "replace", "use"


def command(state: State, volume: Volume, verb: str, *arguments: str, **options: str) -> str:
    """Return a command of `volstore volume` between backticks, also for a volume that is kept or in the bin."""
    options |= {} if volume.namespace == DEFAULT_NAMESPACE else {"namespace": volume.namespace}
    if state.first_on_disk(volume.plugin_id, volume.external_id) is None:
        options["disk"] = volume.external_id
    return f"`{command_line(f'volume {verb}', volume.id, *arguments, **options)}`"


def moving(volume: Volume, host: str) -> str:
    """Return the command that moves the volume's service to the host, between backticks."""
    options = {} if volume.namespace == DEFAULT_NAMESPACE else {"namespace": volume.namespace}
    return f"`{command_line('service move', volume.id, host, **options)}`"


def installing(state: State, service: Key, where: str) -> str:
    """Advise to install the service on further hosts. Only its hosts know its command line, which may have secrets."""
    text = f"repeat the service's volstore service install on {where}"
    rows = [row for row in state.standbys.of_volume(*service) if not access.is_gone(state, row.node_id)]
    if not rows:
        return text
    host = host_name(state, min(rows, key=lambda row: row.state != HOLDING).node_id)
    return f"{text} (`{service_command('status', service)}` on {host} shows that line)"


def before_new_copies(state: State, row: ReplicatedDisk, volume: Volume, count: int) -> str:
    """Say what must be done before the volume gets `count` new copies on hosts that can serve it, or return ""."""
    hosts = {
        node_id
        for node_id in state.instances.node_ids(row.plugin_id)[1]
        if place_on(state, row.plugin_id, node_id)
        and not access.is_gone(state, node_id)
        and not row.pair.is_on(node_id)
    }
    steps = []
    if len(hosts) < count:
        steps.append(
            "set up fresh hosts with storage, by the lines that the replacement of the lost hosts has printed "
            "(`volstore setup token create --role server` makes a new token), "
        )
    service = state.standbys.queue_of((volume.namespace, volume.id))
    has_service = state.standbys.service(service) is not None
    if has_service and len(hosts.intersection(hosts_of_standbys(state, volume.namespace, volume.id))) < count:
        where = "two hosts that shall have the copies" if count > 1 else "host that shall have the copy"
        steps.append(f"{installing(state, service, f'the {where}')}, ")
    return f"first {''.join(steps)}and then " if steps else ""


def cure_of(state: State, row: ReplicatedDisk, own: Condition, other: Condition) -> str:
    """Return REPLACE or USE if that is what to do with `own` in case the trouble lasts, and otherwise ""."""
    if doubt.doubted_since(state, row):
        # A host attaches no disk during the doubt, so a copy that hasn't started may be chosen too.
        is_fit = own.cause == condition.IN_DOUBT and (own.seen is None or own.seen.disk != access.INCONSISTENT)
        return USE if is_fit and other.cause in GONE and own.node_id in doubt.recalled_by(state, row) else ""
    if SPLIT_BRAIN in (own.cause, other.cause) or access.lacks_source(state, row):
        return USE if own.is_whole else ""
    if row.pair.blank:
        return REPLACE if own.is_lost and not other.is_lost else ""
    if own.is_lost:
        return REPLACE if other.is_good and own.copy.state == BEHIND else ""
    is_stranded = own.cause == condition.WAITING and other.is_lost
    return USE if is_stranded and own.is_whole and row.pair.chosen != own.copy.id else ""


def loss_by_using(state: State, row: ReplicatedDisk, own: Condition, other: Condition) -> str:
    """Say what `volume copy use` loses if it chooses `own`."""
    kept, erased = host_name(state, own.node_id), host_name(state, other.node_id)
    if own.seen is not None and own.seen.disk == access.INCONSISTENT:
        return f"The copy on {kept} is a mix of old and new blocks, so it can't be chosen."
    if SPLIT_BRAIN in (own.cause, other.cause):
        lost = f"Everything that was written on {erased} since the copies parted is lost."
    elif access.lacks_source(state, row):
        lost = (
            f"The volume goes back to the time of the image on {kept}, or to when that copy last got writes. If a "
            f"repair of the pool on {kept} has lost blocks, parts of the volume are zeros or old."
        )
    elif own.is_good:
        lost = f"The copy on {kept} has every acknowledged write, but it is the only copy until the other is rebuilt."
    elif own.copy.state == BEHIND and not doubt.doubted_since(state, row):
        lost = f"The copy on {kept} is older: everything that was written since it fell behind is lost."
        if (lag := state.replicas.lags.get(own.copy.id)) is not None:
            lost += f" It fell behind at {datetime.fromtimestamp(lag.since // 10**9, UTC):%Y-%m-%d %H:%M:%S} UTC."
    else:
        lost = f"The copy on {kept} may lack writes that only {erased} has. Those are lost, and can't be counted."
    return f"The copy on {erased} is discarded, and made again from the one on {kept}. {lost}"


def fence_frees(state: State, key: Key, node_id: str) -> bool:
    """Whether a fence of this dead node is what the volume waits for. A replicated volume with automatic failover
    moves without a fence, and one without another good copy doesn't move after a fence either."""
    volume = state.volume(*key)
    row = state.replicas.of(volume) if volume is not None else None
    if volume is None or row is None:
        return True
    if is_automatic(state, volume) and not state.failover.pause.paused and desired_state(state, key) == RUNNING:
        return False
    return any(one.is_good and one.node_id != node_id for one in condition.conditions(state, row))


def service_lacks(state: State, key: Key, node_id: str) -> bool:
    """Whether the node has no usable copy of some volume of this volume's service."""
    return any(access.obstacle(state, volume, node_id) for volume in volumes_of(state, state.standbys.queue_of(key)))


def gathering(state: State, service: Key, holder: str) -> str:
    """Return the sentence that says how a standby gets a copy of each of the service's volumes, or "" if one has them
    all. It names the standby that lacks the fewest copies."""
    pairs = {one.id: row.pair for one in volumes_of(state, service) if (row := state.replicas.of(one))}
    plugin_ids = {one.plugin_id for one in volumes_of(state, service) if one.id in pairs}
    options = {} if service[0] == DEFAULT_NAMESPACE else {"namespace": service[0]}

    def moves_to(node_id: str) -> list[str]:
        olds = {id: pair.sides(holder)[1].node_id for id, pair in pairs.items() if not pair.is_on(node_id)}
        new = node_argument(state, node_id)
        return [
            f"`{command_line('volume copy replace', id, node_argument(state, old), new, **options)}`"
            for id, old in olds.items()
        ]

    def suits(node_id: str) -> bool:
        return all(place_on(state, id, node_id) and not mismatch(state, id, holder, node_id) for id in plugin_ids)

    standbys = (row.node_id for row in state.standbys.of_volume(*service) if row.node_id != holder)
    plans = [moves_to(node_id) for node_id in standbys if suits(node_id) and not access.is_gone(state, node_id)]
    plans.sort(key=len)
    return f". To move the copies to a standby, run {' and '.join(plans[0])}" if plans and plans[0] else ""


def has_lost_both_hosts(state: State, volume: Volume) -> bool:
    """Whether the volume is replicated, and both of its nodes were removed."""
    row = state.replicas.of(volume)
    return row is not None and all(state.node(copy.node_id) is None for copy in row.pair.copies)


def lacks_a_copy(state: State, volume: Volume) -> bool:
    """Whether the volume is replicated and has no second current copy. It can't fail over then, and the problem of its
    copies has the cure for that too."""
    row = state.replicas.of(volume)
    return row is not None and any(access.weakness(state, row, copy) for copy in row.pair.copies)
