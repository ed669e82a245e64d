"""A registry with one replicated volume, and short words for what its hosts say."""

import base64
import hashlib

from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import Machine, allocation, fingerprint, node, volume
from volstore.protocol.backup_jobs import RESTIC_ATTRIBUTE
from volstore.protocol.plugin_properties import Properties, attribute_prefix
from volstore.protocol.replicas import DETACHED, FORMATTED, IN_STEP, LET_GO, PROMOTE, STAYS_APART
from volstore.protocol.tunnel import ENDPOINT, WORKS, proof_attribute
from volstore.protocol.tunnel import KEY as TUNNEL_KEY
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.joining.storage_class import AddStorageClass
from volstore.registry.core.lifecycle.commands import CreateVolumes, ReportCall, ReportNewDisk
from volstore.registry.core.lifecycle.guards import KNOWS_ROOTS
from volstore.registry.core.lifecycle.rows import ASSIGNED, CREATE_VOLUME, CallResult, NewDisk
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import ControllerFlags, NodeFlags, calls_attribute, reported
from volstore.registry.core.replicas.commands import AskAboutCopy
from volstore.registry.core.replicas.demand import orders_for
from volstore.registry.core.replicas.reports import ReportCopies
from volstore.registry.core.replicas.rows import POOL_KEY, SeenCopy
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.standbys.inventories import ReportInventory
from volstore.registry.core.standbys.rows import Inventory
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Topology, Volume

KEY, DISK = ("default", "v"), ("p", "ext-v")
GIB = 2**30


def tunnel_of(name, peers=(*"abcdefghijklmnopqrstuvwxyz", "new-a", "new-b"), proof=WORKS, address=""):
    """The attributes of a host whose tunnel has this proof for each of these peers."""
    key = base64.b64encode(hashlib.sha256(name.encode()).digest()).decode()
    own = {TUNNEL_KEY: key, ENDPOINT: address or f"10.0.0.{ord(name[-1])}"}
    return own | {proof_attribute(peer): proof for peer in peers if peer != name}


def host(name, *, pool="", healthy=True, address="", sector=0, is_old=False, called="", tunnel=None):
    """The report of a node with replicated storage. With `is_old`, the node has release 0.4.0. `name` is its ID, and
    also its name unless it is `called` otherwise. `tunnel` replaces the attributes of a working tunnel."""
    info = NodeFlags(id=name, accessible_topology=Topology({POOL_KEY: pool or f"pool-{name}"}))
    able = ControllerFlags(supports_create_delete=True, supports_expand=True)
    row = node(
        name,
        name=called or name,
        node_plugins={"p": fingerprint(healthy=healthy, node_info=info)},
        controller_plugins={"p": fingerprint(healthy=healthy, controller_info=able)},
    )
    declared = Properties(
        default_size=GIB, replicates_on=address or f"address-of-{name}", thin_copies=not is_old, sector_size=sector
    ).texts(attribute_prefix("p"))
    attributes = {calls_attribute("p"): "4", KNOWS_ROOTS: "true", RESTIC_ATTRIBUTE: "0.18.0", **declared}
    attributes |= {} if is_old else {STAYS_APART: "true"}
    attributes |= tunnel_of(name, address=address) if tunnel is None else tunnel
    return ReportNode(replace(reported(row), attributes=attributes), manages=True)


def answer(machine, operation):
    """Report what the plugin's controller answers. A volume's first disk is called ext-ID."""
    size = operation.volume.requested_capacity_min if operation.volume else 0
    if operation.call != CREATE_VOLUME:
        result = CallResult(size=size, needs_node=True)
        return machine.done(ReportCall(operation.id, operation.attempt, "OK", result=result))
    state, id = machine.state, f"ext-{operation.volume_id}"
    if state.lifecycle.disks.get(("p", id)) or state.deletions.disks.get(("p", id)) or state.unbroken_since:
        id = operation.csi_name
    disk = NewDisk(id=id, size=size, context={"content": "ext4"}, secret="xyzzy")
    return machine.done(ReportNewDisk(operation.id, operation.attempt, disk))


def work(machine):
    while calls := [one for one in machine.state.lifecycle.unfinished() if one.state == ASSIGNED and not one.is_job]:
        answer(machine, calls[0])


def creation(id="v", on=None, size=GIB, namespace="default"):
    given = Volume(id, namespace=namespace, requested_capacity_min=size, parameters={} if on is None else {"hosts": on})
    return CreateVolumes((given,), classes={(namespace, id): "p"})


def create(machine, id="v", on=None, size=GIB):
    machine.done(creation(id, on, size))
    work(machine)
    return machine.state.replicas.of(machine.volume(id))


def sees(machine, node, **fields):
    """Let a host say the same about all its copies."""
    copies = (
        SeenCopy(plugin_id="p", external_id=row.external_id, copy_id=row.pair.sides(node)[0].id, **fields)
        for row in machine.state.replicas.on_node(node)
    )
    machine.done(ReportCopies(node, tuple(copies)))


def hosts(names="abc", level=LEVEL):
    machine = Machine(level).measured()
    for name in names:
        machine.done(host(name))
        report(machine, name)
    machine.done(AddStorageClass("p"))
    machine.done(PutAllocationsAnywhere(tuple(allocation(name, node_id=name) for name in names)))
    return machine


def replicated(level=LEVEL):
    """The automatic volume v has current copies on a and b, and no claim. Each node has an allocation of its name."""
    machine = hosts(level=level)
    create(machine, on="a,b")
    for name in "ab":
        machine.done(request(machine, name, IN_STEP))
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    ask(machine, "a", PROMOTE, FORMATTED, LET_GO)
    machine.done(ReleaseClaim(*KEY, "a", 0))
    report(machine, "a")
    return machine


def pair(machine):
    return machine.state.replicas.get(DISK).pair


def request(machine, node, name):
    """The command of a host that has just read the row."""
    return AskAboutCopy(*DISK, node, pair(machine).sides(node)[0].id, pair(machine).epoch, name)


def ask(machine, node, *names):
    for name in names:
        machine.done(request(machine, node, name))


def refusal(machine, command):
    before = machine.state.replicas.sum
    outcome = machine.do(command)
    assert (outcome.status != 200, machine.state.replicas.sum) == (True, before)
    return outcome.text


def shown(machine):
    """Such as "a:current* b:behind", where the star marks the owner."""
    now = pair(machine)
    return " ".join(f"{copy.node_id}:{copy.state}{'*' * (copy.id == now.owner)}" for copy in now.copies)


def wanted(machine):
    row = machine.state.replicas.get(DISK)
    return "".join(copy.node_id for copy in row.pair.copies if orders_for(machine.state, row, copy.node_id).wanted)


def retired(machine):
    """For each node with a retired copy, whether it shall erase that."""
    return {row.copy.node_id: row.erase for row in machine.state.replicas.retired}


def held(*, standby=True, level=LEVEL):
    machine = replicated(level)
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    ask(machine, "a", PROMOTE)
    report(machine, "a", "a", staged=True)
    if standby:
        machine.done(JoinQueue(*KEY, "b", "boot", "run"))
    return machine


def in_plain_text():
    """Like `held`, but the volume was made before the cluster had the tunnel, and hasn't moved yet."""
    machine = held(level=14)
    machine.done(AdoptLevel(LEVEL))
    return machine


def served(level=LEVEL):
    machine = held(standby=False, level=level)
    for id in "ab":
        machine.done(JoinQueue(*KEY, id, "boot", "run"))
        if level == LEVEL:
            machine.done(ReportInventory(*KEY, id, "run", Inventory()))
    assert states(machine) == ["holding", "waiting"]
    return machine


def states(machine):
    return [machine.state.standbys.get(*KEY, node).state for node in "ab"]


def is_woken(machine, node):
    return machine.state.index == machine.state.attachments.host(node).work_index


def returned(**more):
    machine = held(standby=False, **more)
    sees(machine, "b", disk="UpToDate")
    ask(machine, "a", LET_GO, DETACHED)
    sees(machine, "a", disk="Consistent")
    return machine


def yields(machine):
    return orders_for(machine.state, machine.state.replicas.get(DISK), "a").yields


def name(machine, namespace, *ids):
    machine.done(PutNamespace(namespace))
    machine.done(RegisterVolumes(tuple(volume(id, namespace=namespace, external_id=DISK[1]) for id in ids)))
