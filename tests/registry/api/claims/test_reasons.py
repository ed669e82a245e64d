"""Every refusal of a claim with its code. The last column is the code that a node agent reads from the text alone,
as it must with an older server; it is given only where it differs."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.sharing import (
    ONE_WRITER,
    READERS,
    SHARED,
    WRITER,
    disk,
    fleet,
    release,
    report,
    restored,
    use,
)
from tests.registry.core.machine import allocation, drain_node, fingerprint, node, put_managed_node, set_device
from tests.registry.core.restores.helpers import tell
from volstore.protocol.refusals import FAILING_OVER, LEAVING, NEVER, NO_VOLUME, NODE_CLOSED, NOT_YET, TAKEN, reason_in
from volstore.registry.api.claims.reasons import reason_of_conflict
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.store.outcomes import Idempotency
from volstore.registry.core.volumes.rows import Capability, MountOptions, Topology
from volstore.registry.health.wording import for_people

CLAIM = ClaimVolume("default", "v", "web-m2", WRITE, share=True)
BLOCK = Capability("single-node-writer", "block-device")
SINGLE = Capability("single-node-single-writer", "file-system")


def has(by, mode=WRITE, id="v"):
    def step(machine):
        machine.done(ClaimVolume("default", id, by, mode, share=True))
        if by[-2] == "m":
            claims = machine.state.attachments.get(("p", "ext", by[-2:])).claims
            report(machine, by[-2:], *(claim.allocation_id for claim in claims), staged=True)

    return step


def allocation_is(id, **changes):
    return PutAllocationsAnywhere((allocation(id, node_id=id[-2:], job_id=id[:-3], **changes),))


def stops(id):
    return allocation_is(id, desired_status="stop")


def releases(by):
    return lambda machine: release(machine, "v", by)


def only_staged(machine):
    report(machine, "m1", staged=True)


def m2_has(**plugin):
    return put_managed_node(node("m2", node_plugins={"p": fingerprint(**plugin)} if plugin else {}))


def plugin_is_ill(machine):
    for id in ("m1", "m2", "n1", "n2"):
        machine.done(put_managed_node(node(id, node_plugins={"p": fingerprint(healthy=False)})))


def restore_forgets_holder(machine):
    backup = b"".join(machine.fsm.capture().chunks())
    assert use(machine, "v", "web-m1") == ""
    restored(machine, backup)
    tell(machine, "m1", UnexpectedMount("/x", "p", "ext", "web-m1"))


def restore(machine):
    restored(machine, b"".join(machine.fsm.capture().chunks()))


def m1_has_its_turn(machine):
    report(machine, "m1")
    machine.done(JoinQueue("default", "v", "m1", "boot", "run"))


def case(words, code, volumes, *steps, older=None, **claim):
    volumes = [disk("v", *volumes)] if isinstance(volumes[0], Capability) else volumes
    return pytest.param(words, code, volumes, steps, code if older is None else older, claim, id=f"{code}: {words}")


FLAGS = MountOptions(mount_flags=("noatime",))
FAR = (Topology(segments={"zone": "far"}),)
TABLE = [
    case("volume not found", NO_VOLUME, [WRITER], id="other"),
    case("Unknown allocation", "", [WRITER], allocation_id="nobody"),
    case("must be absolute", "", [WRITER], path="srv"),
    case("can't be used as", NEVER, [WRITER], attachment_mode="block-device"),
    case("takes no writers", NEVER, [READERS]),
    case("take no writers", NEVER, [READERS, Capability("single-node-reader-only", "file-system")]),
    case("can't be reached", NEVER, [disk("v", WRITER, topologies=FAR)]),
    case("no fence device", NEVER, [WRITER], SetFailover("default", "v", "automatic")),
    case("is drained", NODE_CLOSED, [WRITER], drain_node("m2", True)),
    case("is fenced", NODE_CLOSED, [WRITER], SetNodeStatus("m2", "down"), FenceNode("m2", True, "off")),
    case("m1 (up) has it", TAKEN, [WRITER], has("web-m1")),
    case("one node at a time: claimed by", TAKEN, [WRITER], has("web-n1")),
    case("takes one writer", TAKEN, [SINGLE], has("db-m2")),
    case("writers of one job", TAKEN, [WRITER], has("db-m2")),
    case("takes writers on one node", TAKEN, [ONE_WRITER], has("web-m1")),
    case("until its last claim", TAKEN, [WRITER, READERS], has("web-m1", READ)),
    case("cannot change attachment", TAKEN, [WRITER, BLOCK], has("web-m1"), attachment_mode="block-device"),
    case("its disk is used as", TAKEN, [disk("v", SHARED), disk("w", READERS)], has("web-m1", READ, "w")),
    case("other options", TAKEN, [disk("v", SHARED), disk("w", SHARED, mount_options=FLAGS)], has("db-m2", id="w")),
    case("other secrets", TAKEN, [disk("v", SHARED), disk("w", SHARED, secrets={"a": "b"})], has("db-m2", id="w")),
    case("is the same disk", TAKEN, [disk("v", WRITER), disk("w", WRITER)], has("web-n1", id="w")),
    case("the turn of the standby", TAKEN, [WRITER], m1_has_its_turn),
    case("doesn't list that", TAKEN, [WRITER], restore_forgets_holder),
    case("hasn't said yet", TAKEN, [WRITER], restore),
    case("(down) is unmounting", TAKEN, [WRITER], has("web-m1"), releases("web-m1"), SetNodeStatus("m1", "down")),
    case("has it for allocation", TAKEN, [WRITER], has("web-m1"), has("db-m1", READ), stops("web-m1")),
    case("is about to release it", LEAVING, [WRITER], has("web-m1"), stops("web-m1")),
    case("(up) is unmounting it for", LEAVING, [WRITER], has("web-m1"), releases("web-m1")),
    case("(up) is unmounting it", LEAVING, [WRITER], has("web-m1"), releases("web-m1"), only_staged),
    case("until its last claim", LEAVING, [WRITER, READERS], has("web-m1", READ), stops("web-m1"), older=TAKEN),
    case("on one node", LEAVING, [ONE_WRITER], has("web-m1"), has("db-m1", READ), stops("web-m1"), older=TAKEN),
    case("writers of one job", LEAVING, [WRITER], has("db-m2"), stops("db-m2"), older=TAKEN),
    case(
        "m1 (down) has it",
        FAILING_OVER,
        [WRITER],
        has("web-m1"),
        set_device("m2", "fence_ipmilan", {"ip": "bmc-2"}),
        SetFailover("default", "v", "automatic"),
        SetNodeStatus("m1", "down"),
        older=TAKEN,
    ),
    case("is complete", NOT_YET, [WRITER], allocation_is("web-m2", client_status="complete"), older=""),
    case("doesn't run plugin", NOT_YET, [WRITER], m2_has(), older=""),
    case("is not healthy", NOT_YET, [WRITER], plugin_is_ill, older=""),
    case("is still unmounting", NOT_YET, [WRITER], has("web-m2"), releases("web-m2"), older=""),
    case("in another mode", NOT_YET, [WRITER], has("web-m2", READ), older=""),
    case(
        "reached the limit",
        NOT_YET,
        [disk("v", WRITER), disk("w", WRITER, external_id="other")],
        m2_has(node_info=NodeInfo(id="m2", max_volumes=1)),
        ClaimVolume("default", "w", "db-m2", WRITE),
        older="",
    ),
]


@pytest.mark.parametrize(("words", "code", "volumes", "steps", "older", "changes"), TABLE)
def test_each_refusal_of_a_claim_has_its_code(words, code, volumes, steps, older, changes):
    machine = fleet(*volumes)
    for step in steps:
        step(machine) if callable(step) else machine.done(step)
    claim = replace(CLAIM, **changes)
    outcome = machine.do(claim)
    text, reason = for_people(machine.state, outcome.text, "default"), machine.state.outcomes.reason_of(outcome)
    assert words in text
    assert (reason_of_conflict(machine.state, claim, reason) if outcome.status == 409 else reason) == code
    assert reason_in(outcome.status, "", text) == older


def test_a_holder_that_has_left_before_the_answer_counts_as_leaving():
    assert reason_of_conflict(fleet(disk("v", WRITER)).state, CLAIM, TAKEN) == LEAVING


def test_a_repeated_request_gets_its_code_again():
    machine, key = fleet(disk("v", READERS)), Idempotency("", "key", b"hash")
    first = machine.do(CLAIM, key=key)
    assert machine.do(CLAIM, key=key) == first
    assert machine.state.outcomes.reason_of(first) == NEVER


def test_a_code_counts_whatever_the_text_says():
    assert reason_in(409, NOT_YET, "volume max claim reached") == NOT_YET
