"""A state machine with short words for what tests do to it."""

from msgspec.structs import replace

from volstore.registry.core.acl.commands import PutAclToken
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import RELEASE, Allocation, Claim
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.failover.device_commands import SetFenceDevice
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.nodes.commands import ReportNode, UpdateDrain
from volstore.registry.core.nodes.rows import ControllerInfo, Drain, Fingerprint, Node, Plugin, reported
from volstore.registry.core.state import State
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.logtime import MAX_STEP
from volstore.registry.core.store.outcomes import Idempotency, Outcome, decode_outcome
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

SECOND = 10**9


def fsm_at(level: int = LEVEL) -> Fsm:
    """An empty state machine that has adopted `level`, without using up an index for that."""
    fsm = Fsm()
    fsm.state.level = level
    return fsm


class Machine:
    """Applies commands as the log does: as bytes, each stamped a second after the one before.

    The state begins at the feature level `level`. As in an old log, a command of a higher level raises that level.
    """

    def __init__(self, level: int = LEVEL) -> None:
        self.fsm = fsm_at(level)
        self.clock = 1_700_000_000 * SECOND

    @property
    def state(self) -> State:
        return self.fsm.state

    def do(self, command: Command, *, key: Idempotency | None = None, time: int | None = None) -> Outcome:
        self.clock += SECOND
        return decode_outcome(self.fsm.apply(encode(Stamped(self.clock if time is None else time, command, key))))

    def done(self, command: Command) -> Outcome:
        """As `do`, for a command that must not be refused."""
        outcome = self.do(command)
        assert outcome.status == 200, outcome
        return outcome

    def measured(self) -> Machine:
        """This one, with log time that moves by measures alone."""
        self.done(AdvanceTime(0, 0, self.clock))
        return self

    def pass_(self, seconds: float) -> None:
        """Have leaders measure so much time, in as many moves as that takes."""
        left = round(seconds * SECOND)
        while left > 0:
            self.done(AdvanceTime(self.state.log_time, min(left, MAX_STEP)))
            left -= MAX_STEP

    def register(self, *volumes: Volume, namespace: str = "default") -> Outcome:
        return self.do(put_volumes(namespace, volumes))

    def report(self, id: str, **changes: object) -> Outcome:
        return self.do(put_node(node(id, **changes)))

    def claim(self, id: str, *claims: Claim, namespace: str = "default") -> None:
        """Make these the volume's only claims, past the rules: also such as no command leads to."""
        self.state.advance(self.clock)
        volume = self.volume(id, namespace)
        by_mode: tuple[dict[str, Claim], ...] = ({}, {}, {})
        for claim in claims:
            by_mode[claim.mode][claim.allocation_id] = claim
        read, write, past = by_mode
        index = self.state.index
        self.state.put_volume(
            replace(
                volume, read_claims=read, write_claims=write, past_claims=past, modify_index=index, touch_index=index
            )
        )

    def volume(self, id: str, namespace: str = "default") -> Volume:
        found = self.state.volume(namespace, id)
        assert found is not None
        return found

    def plugin(self, id: str) -> Plugin:
        found = self.state.plugin(id)
        assert found is not None
        return found

    def node(self, id: str) -> Node:
        found = self.state.node(id)
        assert found is not None
        return found

    def restored(self) -> Machine:
        """Another machine, restored from a snapshot of this one."""
        other = Machine()
        other.clock = self.clock
        other.fsm.restore(self.fsm.capture().chunks())
        return other


def volume(id: str = "v", **changes: object) -> Volume:
    """A volume that can be registered once plugin "p" is there."""
    plain = Volume(
        id=id,
        name=id,
        external_id=f"ext-{id}",
        plugin_id="p",
        access_mode="multi-node-single-writer",
        attachment_mode="file-system",
    )
    return replace(plain, **changes)


def fingerprint(**changes: object) -> Fingerprint:
    return replace(Fingerprint(healthy=True, provider="ebs", provider_version="1.0"), **changes)


def controller(**changes: object) -> Fingerprint:
    """A controller that is required."""
    plain = fingerprint(requires_controller_plugin=True, controller_info=ControllerInfo(supports_attach_detach=True))
    return replace(plain, **changes)


def node(id: str = "n1", **changes: object) -> Node:
    """A ready node that runs plugin "p", healthy."""
    return replace(Node(id=id, node_plugins={"p": fingerprint()}), **changes)


def allocation(id: str = "a1", /, **changes: object) -> Allocation:
    """An allocation of job "web" that runs on node n1."""
    plain = Allocation(id=id, node_id="n1", job_id="web", client_status="running", desired_status="run")
    return replace(plain, **changes)


def claim(allocation_id: str, node_id: str = "n1", mode: int = 0) -> Claim:
    return Claim(allocation_id=allocation_id, node_id=node_id, mode=mode, job_id="web")


def put_node(row: Node) -> ReportNode:
    return ReportNode(reported(row))


def put_managed_node(row: Node) -> ReportNode:
    """The report of a node whose agent manages its volumes."""
    return ReportNode(reported(row), manages=True)


def drain_node(id: str, on: bool) -> UpdateDrain:
    return UpdateDrain(id, Drain() if on else None, eligible=not on)


def set_device(node_id: str, program: str, options: dict[str, str] | None = None) -> SetFenceDevice:
    """Give a node a single fence device with the default time limits."""
    return SetFenceDevice(node_id, Switch(program=program, options=options or {}))


def put_volumes(namespace: str, volumes: tuple[Volume, ...]) -> RegisterVolumes:
    return RegisterVolumes(tuple(replace(one, namespace=namespace) for one in volumes))


def claim_volume(
    namespace: str, id: str, allocation_id: str, mode: int, state: int = 0, node_id: str = ""
) -> ClaimVolume | ReleaseClaim:
    """A claim or a release, by its mode."""
    if mode == RELEASE:
        return ReleaseClaim(namespace, id, allocation_id, state, node_id)
    return ClaimVolume(namespace, id, allocation_id, mode, node_id)


def grant_token(accessor_id, secret_hash=b"", name="", kind="", policies=(), global_=False, ttl=0) -> PutAclToken:
    """A token that lasts as long as was asked for."""
    return PutAclToken(accessor_id, secret_hash, name, kind, policies, global_=global_, ttl=ttl, lasts=ttl)


def machine_with_plugin(level: int = LEVEL) -> Machine:
    machine = Machine(level)
    machine.done(put_node(node()))
    return machine
