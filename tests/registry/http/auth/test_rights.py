"""Who gets past the check before each endpoint, and who doesn't. tests/registry/core/acl has the rights of the
commands.

Unless a test says otherwise, a request names the namespace prod, and has the ID of the node n1 in its path.
"""

import contextlib
import json
from types import SimpleNamespace

import pytest

from tests.registry.core.machine import Machine, allocation, grant_token, node, put_node
from tests.registry.http.cluster_admin import ONE_NODE
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.api.joining import joining_routes
from volstore.registry.api.notify import trial_route
from volstore.registry.api.operator.cluster import metrics_route, monitor_route
from volstore.registry.api.operator.endpoints import compact_route, gc_route, operator_routes
from volstore.registry.api.routes import ROUTES
from volstore.registry.core.acl.commands import PutAclPolicy
from volstore.registry.core.acl.tables import NODE_POLICY
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.http.auth.authorize import admit
from volstore.registry.http.auth.caller import Denied, HttpCaller, hash_secret
from volstore.registry.http.auth.rights import nothing
from volstore.registry.http.json.parameters import Parameters
from volstore.registry.http.server.call import Call
from volstore.registry.http.server.declaration import Write

OF_SERVER = metrics_route(list), monitor_route(None, None), compact_route(None), gc_route(None), trial_route(None)
GUARDED = {
    endpoint.name: endpoint
    for route in (*ROUTES, *operator_routes(ONE_NODE), *joining_routes(None, None, None), *OF_SERVER)
    for endpoint in route.endpoints.values()
    if endpoint.need is not nothing and not (isinstance(endpoint, Write) and endpoint.body is None)
}
"""A write without a body is checked only by its command."""

LIST, READ, MOUNT, WRITE = (f"csi-{verb}-volume" for verb in ("list", "read", "mount", "write"))
OF_HOSTS = [f"host-volume-{verb}" for verb in ("read", "create", "register")]
CAPABILITIES = [LIST, READ, MOUNT, WRITE, "list-jobs", "read-job", *OF_HOSTS]
LEVELS = dict.fromkeys(("node", "agent", "operator"), ("read", "write", "deny")) | {"plugin": ("list", "read", "deny")}


def in_namespace(name, *capabilities):
    return f'namespace "{name}" {{ capabilities = {json.dumps(capabilities)} }}\n'


POLICIES = {
    **{capability: in_namespace("prod", capability) for capability in CAPABILITIES},
    **{f"{area} {level}": f'{area} {{ policy = "{level}" }}' for area in LEVELS for level in LEVELS[area]},
    "registrar": in_namespace("prod", WRITE) + 'plugin { policy = "read" }',
    "claimer": in_namespace("prod", MOUNT) + 'plugin { policy = "read" }',
    "manager": in_namespace("prod", MOUNT, WRITE) + 'plugin { policy = "read" }',
    "saver": 'operator { capabilities = ["snapshot-save"] }',
    "elsewhere": in_namespace("default", *CAPABILITIES),
    "denied": in_namespace("prod", "deny", *CAPABILITIES),
}
"""Each of these callers has a token with this policy. The caller's name is also its secret."""
OWN_NODE, NODES = {"own node"}, {"own node", "other node"}
CALLERS = {*POLICIES, *NODES, "", "unknown", "management"}

CLAIMS, REGISTERS = {"claimer", "manager"}, {"registrar", "manager"}
MOUNTS, WRITES = CLAIMS | {MOUNT}, REGISTERS | {WRITE}
READS = {READ, "read-job"} | MOUNTS
LISTS = {LIST, READ, "list-jobs"} | MOUNTS
READS_NODES, READS_AGENTS, OPERATES = ({f"{area} read", f"{area} write"} for area in ("node", "agent", "operator"))
READS_PLUGINS = {"plugin read"} | CLAIMS | REGISTERS
USES_VOLUMES = {LIST, READ, "elsewhere"} | MOUNTS | WRITES

ADMITTED = [
    (OWN_NODE, "readNodeWork reportConditions reportStorage reportUsage"),
    (OWN_NODE | READS_NODES, "listNodeAllocations"),
    (OWN_NODE | {"node write"}, "heartbeat"),
    (NODES, "refreshNode reportFenceOutcome reportAgentState reportFenceCheck reportHostVolume reportRefusedUses"),
    (NODES, "introduceBoot noteRefusedBoot"),
    (NODES, "reportAttachments reportExpansion drawTicket renewLease reportOutcome"),
    (NODES, "reportCopies reportCopyChecks recallCopies askAboutCopy"),
    (NODES, "reportInventory reportService joinQueue reportStanding"),
    (NODES | {"node write"}, "reportAllocation reportAllocations setNodeStatus"),
    (NODES | READS, "readVolume readVolumeDisk"),
    (NODES | REGISTERS, "createVolume createAtFirstUse"),
    (NODES | MOUNTS, "claimVolume"),
    (NODES | USES_VOLUMES, "listClasses readClass"),
    (CALLERS - {"unknown"}, "reportNode"),  # The body may have the node's secret.
    ({"node write"}, "drainNode setNodeEligibility"),
    (READS_NODES, "listNodes readNode readNodeMeta readNodeVolumes listOperations members clientStats"),
    (READS_NODES, "listFences readFence listFenceDevices readFenceDevice readPowerOff readFailover"),
    (READS_NODES, "listNodePools readNodePool listNodesOfPool"),
    (READS_NODES | READS, "listStorage"),
    (READS_NODES | {LIST, READ, "list-jobs", "read-job"}, "search fuzzySearch"),
    (READS_NODES | OPERATES, "readPausedDeletes"),
    (READS_AGENTS, "agentHost self servers metrics monitor"),
    (OPERATES, "readHistoryBounds readNotifications"),
    (OPERATES, "autopilotConfiguration autopilotHealth operatorHealth operatorNode"),
    ({"operator write"}, "pauseFailover"),
    ({"operator write", "saver"}, "saveSnapshot readSnapshotReach"),
    (READS_PLUGINS, "readPlugin"),
    (READS_PLUGINS | {"plugin list"}, "listPlugins"),
    (LISTS, "listVolumeSnapshots listExternalVolumes findVolumes listSnapshots"),
    (LISTS | OWN_NODE, "listVolumes listVolumeNames"),
    (READS | OWN_NODE, "readVolumeSummary"),
    (READS, "readVolumeCopies readVolumeFailover readVolumeHistory readVolumeOverview readVolumeProblems"),
    (READS, "readVolumeService readVolumeUsage readVolumeSafety readVolumeFacts readTotalUsage listWaiters"),
    (READS, "listVolumeCopies listVolumeDetails listVolumeHistory listVolumeIncidents listVolumeOverviews"),
    (MOUNTS, "waitForTurn"),
    (READS, "readNamedClaim listVolumeServices listVolumeFacts listVolumeFailover"),
    (READS | WRITES, "listSnapshotSchedules readSnapshotSchedule listKeptVolumes listVolumeOperations"),
    (READS | WRITES, "listVolumeBackups listBackupSchedules readBackupSchedule readBackupTarget"),
    (REGISTERS, "expandVolume restoreVolumeBackup moveVolumeByCopy revertVolume createSnapshot"),
    (WRITES, "setVolumeFailover setVolumeFacts putSnapshotSchedule"),
    (CLAIMS, "moveVolume"),
    ({"manager"}, "setServiceState"),
    (READS | WRITES | {"elsewhere"}, "planVolumes"),
    (READS | WRITES | {"elsewhere", "operator write"}, "planRegistry listDefinitions"),
    (REGISTERS, "registerVolumes putVolumes parseVolumeFile restoreVolume applyPlan"),
    ({"read-job"}, "listAllocations readAllocation"),
    # The right in any namespace is enough to learn that an ID is unknown.
    (NODES | READS | WRITES | {"elsewhere"}, "readVolumeOperation"),
    ({*OF_HOSTS, "elsewhere"}, "readHostVolume"),
    # A host volume's namespace is in the body.
    ({"host-volume-create", "host-volume-register", "elsewhere"}, "createHostVolume"),
    ({"host-volume-register", "elsewhere"}, "registerHostVolume"),
]
"""The callers that these endpoints admit beside management. All other endpoints admit none."""


@pytest.fixture(scope="module")
def state():
    """Node n1 may mount in prod, and node n2 elsewhere. Node n3 has no secret."""
    machine = Machine()
    machine.done(PutNamespace("prod"))
    machine.done(grant_token("management", hash_secret("management"), kind="management"))
    for caller, text in POLICIES.items():
        name = caller.replace(" ", "-")
        machine.done(PutAclPolicy(name, "", text, parse_policy(text)))
        machine.done(grant_token(name, hash_secret(caller), kind="client", policies=(name,)))
    for id, secret, namespace in (("n1", "own node", "prod"), ("n2", "other node", "default")):
        text = in_namespace(namespace, MOUNT)
        machine.done(PutAclPolicy(NODE_POLICY + id, "", text, parse_policy(text)))
        machine.done(put_node(node(id, secret_hash=hash_secret(secret))))
    machine.done(put_node(node("n3")))
    machine.done(PutAllocationsAnywhere((allocation("of-default"),)))
    return machine.state


def admitted(state, name, id="n1", namespace="prod"):
    service, found = SimpleNamespace(settings=SimpleNamespace(metrics_require_token=True)), set()
    query = Parameters(f"namespace={namespace}")
    for secret in CALLERS:
        with contextlib.suppress(Denied):
            admit(
                Call(service, query, (id,), caller=HttpCaller(hash_secret(secret) if secret else b"", restricted=True)),
                GUARDED[name],
                state,
            )
            found.add(secret)
    return found


@pytest.mark.parametrize(("callers", "names"), ADMITTED, ids=[names.split()[0] for _, names in ADMITTED])
def test_an_endpoint_admits_those_with_its_right_and_nobody_else(state, callers, names):
    for name in names.split():
        assert admitted(state, name) == callers | {"management"}, name


def test_all_other_endpoints_admit_only_management(state):
    others = GUARDED.keys() - {name for _, names in ADMITTED for name in names.split()}
    assert {name: callers for name in others if (callers := admitted(state, name)) != {"management"}} == {}


@pytest.mark.parametrize(("id", "nodes"), [("n2", {"other node"}), ("n3", set()), ("missing", set())])
def test_a_secret_opens_only_the_path_of_its_own_node(state, id, nodes):
    for name in (
        "readNodeWork",
        "reportConditions",
        "reportStorage",
        "reportUsage",
        "listNodeAllocations",
        "heartbeat",
    ):
        assert admitted(state, name, id) == (admitted(state, name) - OWN_NODE) | nodes, name


@pytest.mark.parametrize(
    ("name", "id", "namespace", "callers"),
    [
        ("findVolumes", "", "*", LISTS | {"elsewhere"}),
        ("findVolumes", "", "default", {"elsewhere"}),
        ("findVolumes", "", "production", set()),
        ("listVolumes", "", "*", LISTS | {"elsewhere"}),
        ("listVolumes", "", "default", {"elsewhere", "other node"}),
        ("readAllocation", "of-default", "prod", {"elsewhere"}),
        ("readNamespace", "default", "prod", {"elsewhere"}),
        ("readNamespace", "prod", "default", {*CAPABILITIES, *CLAIMS, *REGISTERS}),
        ("readAclToken", "saver", "prod", {"saver"}),
        ("readAclPolicy", "saver", "prod", {"saver"}),
        ("reportNode", "n3", "prod", {"node write"}),
        ("reportNode", "missing", "prod", {"node write"}),
    ],
)
def test_the_right_must_be_for_what_the_request_names(state, name, id, namespace, callers):
    assert admitted(state, name, id, namespace) == callers | {"management"}
