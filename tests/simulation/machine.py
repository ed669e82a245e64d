"""The state machines that the simulated nodes replicate: plain registers, and the real registry."""

from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from random import Random
from typing import Protocol

import msgpack
from msgspec.structs import replace

from cluster.api import Captured, StateMachine
from tests.registry.core.machine import (
    allocation,
    claim_volume,
    controller,
    fingerprint,
    node,
    put_node,
    put_volumes,
    volume,
)
from volstore.registry.api.events.buffer import EventBuffer
from volstore.registry.api.volumes.watch import VolumeWatch
from volstore.registry.core import commands
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments, ReportOutcome
from volstore.registry.core.attachments.rows import DETACH, Condition, TargetState, VolumeState
from volstore.registry.core.claims.allocation_commands import PutAllocations, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, DetachVolume, ReleaseClaim
from volstore.registry.core.claims.holders import claims
from volstore.registry.core.claims.named import ClaimByName, ReleaseByName
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.nodes.commands import DeleteNode, ReportNode, SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.rows import Drain, reported
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.outcomes import Idempotency, arrived_after, decode_outcome
from volstore.registry.core.usage.commands import ReportConditions
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.server.leader.timekeeping import LogClock
from volstore.registry.server.server import WatchedFsm

EPOCH = 1_700_000_000 * 10**9
_SHARED = {
    "shared-1": "single-node-writer",
    "shared-2": "multi-node-single-writer",
    "shared-3": "multi-node-multi-writer",
}
_STATUSES = ("running", "running", "complete", "lost")


class Flavour(Protocol):
    """How operations of the checker's register become commands of one kind of state machine, and back."""

    retries: bool
    """Whether a client may repeat a command whose outcome it doesn't know (under the same Idempotency-Key)."""

    def machine(self, clock: LogClock) -> StateMachine:
        """Its process measures log time by `clock`."""
        ...

    def prepared(self, machine: StateMachine) -> bool:
        """Whether clients may begin: log time is measured, where there is any."""
        ...

    def first(self, time: float) -> bytes | None:
        """A command that must be applied before all others, another one at every `time`."""
        ...

    def command(
        self, key: str, input: tuple[object, ...], tag: str, time: float, at: StateMachine | None = None
    ) -> bytes:
        """`at` is the machine of the server to which the request is sent now."""
        ...

    def is_late(self, result: bytes) -> bool:
        """Whether the command had no effect, because its server may have held it for too long."""
        ...

    def background(self, number: int, time: float, seen: StateMachine | None = None) -> bytes:
        """A command beside the registers, for the load that it is. Its sender has read the machine `seen`."""
        ...

    def output(self, input: tuple[object, ...], result: bytes) -> object: ...

    def index(self, result: bytes) -> int:
        """The state machine's own index at which a command was applied; 0 where it has none."""
        ...

    def flaw(self, machine: StateMachine) -> str | None:
        """A fact in the state that no sequence of commands may cause; "" if there is none."""
        ...

    def read(self, machine: StateMachine, key: str) -> object: ...


class Registers:
    """A state machine of named registers."""

    def __init__(self) -> None:
        self.values: dict[str, object] = {}
        self._applied = 0
        self._sum = 0

    def apply(self, command: bytes) -> bytes:
        _tag, key, (kind, *arguments) = msgpack.unpackb(command)
        self._applied += 1
        before = self.values.get(key)
        if kind == "write":
            self._put(key, arguments[0])
            return b"\1"
        if kind == "delete":
            self._put(key, None)
            return bytes([before is not None])
        happens = before == arguments[0]
        if happens:
            self._put(key, arguments[1])
        return bytes([happens])

    def _put(self, key: str, value: object) -> None:
        if key in self.values:
            self._sum ^= _row(key, self.values.pop(key))
        if value is not None:
            self.values[key] = value
            self._sum ^= _row(key, value)

    def capture(self) -> Captured:
        return _Copied(self._applied, dict(self.values))

    def load(self, chunks: Iterable[bytes]) -> Callable[[], None]:
        fresh = Registers()
        pieces = iter(chunks)
        fresh._applied = msgpack.unpackb(next(pieces))
        for piece in pieces:
            fresh._put(*msgpack.unpackb(piece))
        return lambda: self.__dict__.update(fresh.__dict__)

    def digest(self) -> bytes:
        return blake2b(msgpack.packb([self._applied, self._sum.to_bytes(16, "big")]), digest_size=16).digest()


def _row(key: str, value: object) -> int:
    return int.from_bytes(blake2b(msgpack.packb([key, value]), digest_size=16).digest(), "big")


class _Copied:
    def __init__(self, applied: int, values: dict[str, object]) -> None:
        self._applied = applied
        self._values = values

    def chunks(self) -> Iterator[bytes]:
        yield msgpack.packb(self._applied)
        for key in sorted(self._values):
            yield msgpack.packb([key, self._values[key]])


class RegisterFlavour:
    retries = False

    def machine(self, clock: LogClock) -> StateMachine:
        return Registers()

    def prepared(self, machine: StateMachine) -> bool:
        return True

    def first(self, time: float) -> bytes | None:
        return None

    def command(
        self, key: str, input: tuple[object, ...], tag: str, time: float, at: StateMachine | None = None
    ) -> bytes:
        packed: bytes = msgpack.packb([tag, key, list(input)])
        return packed

    def is_late(self, result: bytes) -> bool:
        return False

    def background(self, number: int, time: float, seen: StateMachine | None = None) -> bytes:
        return self.command(f"background-{number % 50}", ("write", "x" * (number % 400)), f"b{number}", time)

    def output(self, input: tuple[object, ...], result: bytes) -> object:
        return result == b"\1"

    def index(self, result: bytes) -> int:
        return 0

    def flaw(self, machine: StateMachine) -> str | None:
        return None

    def read(self, machine: StateMachine, key: str) -> object:
        assert isinstance(machine, Registers)
        return machine.values.get(key)


def _of_a_fleet(draw: Random, number: int) -> tuple[commands.Command, ...]:
    """Hosts whose agents manage their volumes, with plugin q: what they and their users say, true or not."""
    host, id = f"host-{draw.randrange(3)}", f"mount-{draw.randrange(4)}"
    there = (VolumeState("q", "ext-managed", draw.random() < 0.5, (TargetState(id, "published"),)),)
    told = node(host, node_plugins={"q": fingerprint()}, controller_plugins={"q": controller()} if number % 2 else {})
    return (
        ReportNode(reported(told), True, number % 5 > 0),
        put_volumes("default", (volume("managed", plugin_id="q", access_mode="single-node-writer"),)),
        PutAllocations((allocation(id, node_id=host, client_status=draw.choice(_STATUSES)),)),
        ClaimVolume("default", "managed", id, draw.choice((0, 1)), "", "/srv/x"),
        ClaimVolume("default", "managed", id, 1, share=number % 3 > 0, resume=number % 3 > 0),
        ReleaseClaim("default", "managed", id, 3),
        ReportAttachments(host, "boot", draw.randrange(2 * number + 1), there if draw.random() < 0.3 else ()),
        ReportOutcome(f"op-{draw.randrange(2 * number + 1)}-0", 1, draw.choice(("OK", "INTERNAL"))),
        ReportConditions(host, (Condition("q", "ext-managed", host, ("", "worn")[number % 2]),)),
        FenceNode(host, draw.random() < 0.3, "simulated", True),
        UpdateDrain(host, Drain() if draw.random() < 0.2 else None, True),
    )


def _of_a_holder(draw: Random, id: str, seen: StateMachine | None) -> commands.Command:
    """Return what a program does that has read the volume `id` in the machine `seen`. If that machine lags, a release
    names a claim that has ended."""
    found = seen.fsm.state.volume("default", id) if isinstance(seen, WatchedFsm) else None
    if found is None and seen is not None:
        return put_volumes("default", (volume(id, access_mode=_SHARED[id]),))
    held = [claim for claim in claims(found) if claim.holder] if found else []
    if held and draw.random() < 0.5:
        claim = draw.choice(held)
        return ReleaseByName("default", id, claim.holder, claim.number, force=draw.random() < 0.5)
    return ClaimByName(
        "default", id, f"holder-{draw.randrange(2)}", draw.choice((0, 1, 1)), take_over=draw.random() < 0.5
    )


def _registering(given: Volume, number: int) -> commands.Command:
    if number % 3:
        return RegisterVolumes((given,), if_exists=412 if number % 2 else 0)
    return put_volumes("default", (given,))


class RegistryFlavour:
    """The real FSM: a register is a volume, its value the volume's name."""

    retries = True

    def machine(self, clock: LogClock) -> StateMachine:
        machine = WatchedFsm(VolumeWatch(), clock, EventBuffer())
        machine.fsm.state.level = LEVEL
        return machine

    def prepared(self, machine: StateMachine) -> bool:
        assert isinstance(machine, WatchedFsm)
        return machine.fsm.state.timers.measured

    def first(self, time: float) -> bytes | None:
        return encode(Stamped(EPOCH + int(time * 1e9), put_node(node("steady"))))

    def command(
        self, key: str, input: tuple[object, ...], tag: str, time: float, at: StateMachine | None = None
    ) -> bytes:
        command: commands.Command
        if input[0] == "write":
            command = put_volumes("default", (volume(key, name=str(input[1])),))
        elif input[0] == "delete":
            command = DeregisterVolume("default", key)
        else:
            raise ValueError(f"the registry has no {input[0]!r}")
        idempotency = arrived_after(Idempotency("client", tag, tag.encode()), at and at.fsm.state.log_time)
        return encode(Stamped(EPOCH + int(time * 1e9), command, idempotency))

    def is_late(self, result: bytes) -> bool:
        return decode_outcome(result).status == 503

    def background(self, number: int, time: float, seen: StateMachine | None = None) -> bytes:
        """Nodes, allocations and holders that come and go, and claim volumes that few may have at a time."""
        draw = Random(number)
        name, job = f"node-{draw.randrange(6)}", f"job-{draw.randrange(3)}"
        shared = draw.choice(sorted(_SHARED))
        kinds: tuple[commands.Command, ...] = (
            put_node(node(name, node_plugins={"p": replace(fingerprint(), healthy=draw.random() < 0.7)})),
            (PutAllocationsAnywhere if number % 2 else PutAllocations)(
                tuple(
                    replace(allocation(f"{job}-{k}"), job_id=job, node_id=name, client_status=draw.choice(_STATUSES))
                    for k in range(2)
                )
            ),
            _registering(volume(shared, access_mode=_SHARED[shared]), number),
            claim_volume("default", shared, f"{job}-{draw.randrange(2)}", draw.choice((0, 1, 1, 2))),
            ClaimVolume("default", shared, f"{job}-{draw.randrange(2)}", draw.choice((0, 1, 1))),
            ReleaseClaim("default", shared, f"{job}-{draw.randrange(2)}", draw.choice((1, 3))),
            DetachVolume("default", shared, name),
            SetNodeStatus(name, draw.choice(("ready", "down"))),
            DeleteNode(name),
            *_of_a_fleet(draw, number),
        )
        command = draw.choice(kinds) if number % 4 else _of_a_holder(draw, shared, seen)
        return encode(Stamped(EPOCH + int(time * 1e9), command))

    def flaw(self, machine: StateMachine) -> str | None:
        assert isinstance(machine, WatchedFsm)
        for id in _SHARED:
            found = machine.fsm.state.volume("default", id)
            if found is None:
                continue
            jobs = sorted({claim.job_id or claim.place for claim in found.write_claims.values()})
            if len(jobs) > 1 and _SHARED[id] != "multi-node-multi-writer":
                return f"volume {id} is written by {jobs}"
            nodes = sorted({c.place for c in (*found.read_claims.values(), *found.write_claims.values())})
            if _SHARED[id].startswith("single-node") and len(nodes) > 1:
                return f"volume {id} of a single node is claimed from {nodes}"
        state = machine.fsm.state
        volumes = filter(None, (state.volume("default", id) for id in (*_SHARED, "managed")))
        named = sorted((claim.number, one.id) for one in volumes for claim in claims(one) if claim.holder)
        if named and (len(dict(named)) < len(named) or named[-1][0] > state.last_claim_number.rows[""].number):
            return f"named claims share a number, or are ahead of the counter: {named}"
        attachments = machine.fsm.state.attachments
        if len(there := attachments.of_volume("q", "ext-managed")) > 1:
            return f"volume managed of a single node is had by {there}"
        if left := [one for one in attachments.conditions if attachments.get(one.key) is None]:
            return f"conditions have outlived their attachments: {left}"
        for call in attachments.calls:
            row = attachments.get(call.attachment_key)
            if row is None or row.operation_id != call.id or (call.kind == DETACH and row.claims):
                return f"operation {call} is not what {row} needs"
        return None

    def output(self, input: tuple[object, ...], result: bytes) -> object:
        outcome = decode_outcome(result)
        if outcome.status not in (200, 404):
            raise ValueError(f"{input} was refused: {outcome}")
        return outcome.status == 200

    def index(self, result: bytes) -> int:
        return decode_outcome(result).index

    def read(self, machine: StateMachine, key: str) -> object:
        assert isinstance(machine, WatchedFsm)
        found = machine.fsm.state.volume("default", key)
        return None if found is None else found.name
