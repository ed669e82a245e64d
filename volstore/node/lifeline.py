"""Keeps a healthy host from being switched off because of its node agent.

To the servers, a host without heartbeats is dead. But the node agent may only have been stopped, have got a bad
setting, or hang on the host's own disk, while the services run well. So it says when it stops, it keeps its way to the
servers in /run for a start that fails, and a child process sends the heartbeats while it hangs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import ssl
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec
import structlog

from volstore.client import segment
from volstore.common.private_files import replace_private
from volstore.linux import children
from volstore.node.host.state_dir import Identity
from volstore.node.registry import NotKnown, Refused, Registry
from volstore.node.settings import NodeSettings
from volstore.node.work import RegistryUnavailable
from volstore.tls.trust import trusting

LINGER_SECONDS = 10.0
"""How long a node agent that can't run sends heartbeats before it exits. systemd then starts the next one, which reads
the settings again."""
_TICK = 1.0
_HANGS_AFTER, _REPORTED_AFTER = 2.0, 30.0
"""Seconds without a tick after which the child sends heartbeats, and after which it reports the hang."""
_ANSWER_SECONDS, _TELLING_SECONDS = 2.0, 7.0
"""The time limit for each server, and for all together."""
_CHILD_SECONDS = 3600.0
"""The child is replaced so often, because it has the certificate of the time of its fork."""

log = structlog.get_logger()


class Way(msgspec.Struct, frozen=True):
    """All that is needed to reach the servers as this node. The server that answered last comes first."""

    servers: tuple[str, ...]
    node_id: str
    secret: str
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""

    def __repr__(self) -> str:
        return f"Way({self.node_id})"

    def tls(self) -> ssl.SSLContext | None:
        if not any(server.startswith("https://") for server in self.servers):
            return None
        context = trusting(Path(self.ca_file)) if self.ca_file else trusting()
        if self.cert_file:
            context.load_cert_chain(self.cert_file, self.key_file)
        return context

    def registry(self, tls: ssl.SSLContext | None) -> Registry:
        return Registry(self.servers, Identity(self.node_id, self.secret), tls=tls, token_file=None)


def way_of(settings: NodeSettings, identity: Identity) -> Way:
    files = (settings.ca_file, settings.cert_file, settings.key_file)
    ca_file, cert_file, key_file = (str(file.absolute()) if file else "" for file in files)
    return Way(settings.servers, identity.id, identity.secret, ca_file, cert_file, key_file)


def _file() -> Path | None:
    """In the directory that systemd gives the unit: no setting moves it, and it is in memory."""
    directory = os.environ.get("RUNTIME_DIRECTORY", "").partition(":")[0]
    return Path(directory, "lifeline.json") if directory else None


def last_way() -> Way | None:
    """What an earlier node agent of this boot has left, if its host had a fence device."""
    if (file := _file()) is None:
        return None
    try:
        return msgspec.json.decode(file.read_bytes(), type=Way)
    except (OSError, msgspec.DecodeError):
        return None


def _leave(way: Way | None) -> None:
    if (file := _file()) is None:
        return
    try:
        if way is None:
            file.unlink(missing_ok=True)
        else:
            replace_private(file, msgspec.json.encode(way))
    except OSError as error:
        log.warning("way_to_servers_not_kept", file=str(file), reason=error.strerror)


async def _tell(registry: Registry, state: str, problem: str = "") -> str:
    """Report the node agent's state. Returns why no server has taken it; "" if one has."""
    path = f"/v1/node/{segment(registry.identity.id)}/agent-state"
    try:
        async with asyncio.timeout(_TELLING_SECONDS):
            await registry.done("PUT", path, {"State": state, "Problem": problem}, seconds=_ANSWER_SECONDS)
    except (Refused, RegistryUnavailable, TimeoutError) as error:
        return str(error) or "no server has answered"
    return ""


# A node agent that stops, or can't run.


async def say_goodbye(registry: Registry) -> None:
    """Call this when nothing else talks to the servers any more: a registration would take it back."""
    if not registry.known.is_set():
        return
    state = "shut-down" if await _shuts_down() else "stopped"
    if why := await _tell(registry, state):
        log.warning("stop_not_announced", state=state, reason=why)
    else:
        log.info("stop_announced", state=state)


async def _shuts_down() -> bool:
    if "INVOCATION_ID" not in os.environ:  # systemd sets it for each unit
        return False
    try:
        answer = await children.run(["systemctl", "is-system-running"], {"PATH": os.defpath}, seconds=_TELLING_SECONDS)
    except OSError:
        return False  # the host then counts as running, which is the safe guess
    return answer.out.strip() == "stopping"


async def linger(way: Way, problem: str, seconds: float = LINGER_SECONDS) -> None:
    """Report why the node agent can't run, and send heartbeats for a while. Raises OSError and ValueError if the way's
    certificates can't be read."""
    end, told = time.monotonic() + seconds, False
    async with way.registry(way.tls()) as registry:
        while True:
            told = told or not await _tell(registry, "broken", problem)
            try:
                await registry.heartbeat(_ANSWER_SECONDS)
            except NotKnown:
                return
            except RegistryUnavailable as error:
                log.warning("heartbeat_missed", reason=str(error))
            if time.monotonic() >= end:
                return
            await asyncio.sleep(_TICK)


# A node agent that hangs.


class StandIn:
    """While the host has a fence device, this keeps the way in /run, and a child that stands in for the node agent.

    The node agent has one thread, which also syncs its records. It writes a tick to the child every second. `hung` is
    called after a hang that the child may have reported.
    """

    def __init__(
        self,
        way: Way,
        registry: Registry,
        tls: ssl.SSLContext | None,
        has_device: Callable[[], bool | None],
        hung: Callable[[], None],
    ) -> None:
        self._way, self._registry, self._tls = way, registry, tls
        self._has_device = has_device
        self._hung = hung
        self._left: Way | None = None

    async def run(self) -> None:
        """Run until cancelled."""
        known_without = False
        while True:
            if self._has_device():
                known_without = False
                await self._with_child()
            elif self._has_device() is not None and not known_without:
                known_without, self._left = True, None
                _leave(None)
            await asyncio.sleep(_TICK)

    async def _with_child(self) -> None:
        """Until the host has no device, the servers change, or the child ends."""
        reading, writing = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        way = msgspec.structs.replace(self._way, servers=self._registry.servers)
        if way != self._left:
            self._left = way
            _leave(way)
        try:
            async with asyncio.TaskGroup() as tasks:
                child = tasks.create_task(self._child(partial(_stand_in, way, self._tls, reading), reading))
                while self._has_device() and self._registry.servers == way.servers and not child.done():
                    await self._tick(writing)
                child.cancel()
        finally:
            os.close(reading)
            os.close(writing)

    async def _child(self, call: Callable[[], None], reading: int) -> None:
        try:
            await children.in_child(call, timeout_seconds=_CHILD_SECONDS, keep=[reading])
        except children.TookTooLong:
            pass  # its time is over
        except OSError as error:
            log.warning("heartbeat_child_failed", reason=error.strerror)

    async def _tick(self, writing: int) -> None:
        with contextlib.suppress(BlockingIOError):
            os.write(writing, b".")
        began = time.monotonic()
        await asyncio.sleep(_TICK)
        if (seconds := time.monotonic() - began) >= _REPORTED_AFTER:
            log.warning("node_agent_hung", seconds=round(seconds))
            self._hung()
            asyncio.get_running_loop().call_later(2 * _TELLING_SECONDS, self._hung)  # its report may be on its way


def _stand_in(way: Way, tls: ssl.SSLContext | None, ticks: int) -> None:
    """Runs in the child until the node agent ends. It neither logs nor opens a file, as those may be what hangs."""
    signal.set_wakeup_fd(-1)  # that descriptor is closed
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    while True:
        if not select.select([ticks], [], [], _HANGS_AFTER)[0]:
            asyncio.run(_beat_until_tick(way.registry(tls), ticks))
        elif not os.read(ticks, 4096):
            return


async def _beat_until_tick(registry: Registry, ticks: int) -> None:
    report_at, told = time.monotonic() + _REPORTED_AFTER, False
    async with registry:
        while not select.select([ticks], [], [], 0)[0]:
            if not _parent_is_stopped():
                with contextlib.suppress(RegistryUnavailable):  # the next one follows in a second
                    await registry.heartbeat(_ANSWER_SECONDS)
                if time.monotonic() >= report_at and not told and not select.select([ticks], [], [], 0)[0]:
                    told = not await _tell(registry, "stalled")
            await asyncio.sleep(_TICK)


def _parent_is_stopped() -> bool:
    """SIGSTOP is how people and drills play a frozen host."""
    return Path(f"/proc/{os.getppid()}/stat").read_bytes().rpartition(b")")[2].split()[0] == b"T"
