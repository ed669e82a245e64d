"""The life of a `volstore run`: waits for its turn, holds the volume while its command runs, and gives it back.

Only the node agent's word stops the command. Its silence doesn't, nor the registry's: until a fence, nobody else can
get the volume.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import signal
import sys
import uuid
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from volstore.cli.common.output import Failed, complain
from volstore.linux import systemd
from volstore.linux.workload import Account, Workload, make_cgroup, remove_cgroup

T = TypeVar("T")

CAN_NOT_RUN, NOT_FOUND = 126, 127
MOUNT_SECONDS = 300.0
RELEASE_SECONDS = 20.0
"""Seconds for which an ending run waits until the volume has left. The node agent goes on with that in any case."""
_RECONNECT_SECONDS = 0.2
_TURN_LAG_SECONDS = 2.0
"""Seconds by which the news of a lost turn may come after the refusal that it causes."""
_REASON_LAG_SECONDS = 0.2
_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
_PASSED = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH)


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """What `volstore run` was asked for. An empty `path`: only where the node agent has the volume."""

    namespace: str
    volume: str
    path: str
    first_use: dict[str, Any]
    command: Sequence[str]
    user: Account | None
    stop_signal: signal.Signals
    stop_seconds: float


class Runner:
    def __init__(self, socket_path: Path, service: Service) -> None:
        self._socket_path = socket_path
        self._service = service
        self._names = {"Kind": "run", "ID": str(uuid.uuid4()), "Volume": service.volume, "Namespace": service.namespace}
        self._changed = asyncio.Event()
        self._has_turn = False
        self._is_fenced = False
        """Whether this node was fenced since the present turn began."""
        self._waits = f"standby: {service.volume}"
        """The node agent's last word on the queue."""
        self._said = ""
        self._on_terminal = sys.stderr.isatty()
        self._serving = False
        self._workload: Workload | None = None
        self._ending: signal.Signals | None = None
        """The first signal that asked this run to end."""

    async def run(self) -> int:
        """Returns the exit code, or the negative number of a signal. Raises Failed."""
        loop = asyncio.get_running_loop()
        for number in (*_ENDING, *_PASSED):
            loop.add_signal_handler(number, self._signalled, number)
        loop.add_signal_handler(signal.SIGCHLD, self._changed.set)
        systemd.notify("READY=1", f"STATUS={self._waits}")
        async with self._beside(self._stand_by()) as queued:
            while True:
                await self._until(lambda: self._has_turn or self._ending or queued.done())
                if self._ending is not None:
                    return 0 if self._ending == signal.SIGTERM else -self._ending
                if queued.done():
                    queued.result()
                self._serving, self._is_fenced = True, False
                status = await self._take_turn()
                if status is not None:
                    return status
                self._serving = False
                self._say(self._waits)

    async def _stand_by(self) -> None:
        """Stay in the queue until cancelled. Raises Failed."""
        async for line in self._ask("standby", self._service.first_use):
            if line["Kind"] != "waits":
                self._has_turn = line["Kind"] == "turn"
                self._is_fenced |= line["Kind"] == "fenced"
            self._waits = f"standby: {line['Text']}"
            if not self._serving and not self._has_turn:
                self._say(self._waits)
            self._changed.set()

    async def _take_turn(self) -> int | None:
        """Returns the status with which to exit; None to wait again. Raises Failed."""
        cgroup, status, again = self._cgroup(), None, False
        try:
            if directory := await self._mount(cgroup):
                status = await self._serve(directory, cgroup)
            again = status is None
        finally:
            await self._release(patiently=again)
            if cgroup is not None:
                remove_cgroup(cgroup)
        return status

    def _cgroup(self) -> Path | None:
        try:
            return make_cgroup(f"volstore-run-{self._names['ID'][:8]}")
        except OSError as error:
            complain(
                f"Warning: the command gets no cgroup ({error.strerror}): if volstore run is killed, processes that "
                "the command has started stay, and keep the volume here"
            )
            return None

    async def _mount(self, cgroup: Path | None) -> str:
        """The volume's directory; "" if this run has lost its turn, or shall end. Raises Failed."""
        self._say(f"mounting {self._service.volume}")
        asked = {"Path": self._service.path, "Cgroup": str(cgroup or ""), "Wait": MOUNT_SECONDS}
        async with self._beside(self._done("hold", asked)) as holding:
            await self._until(lambda: holding.done() or self._ending or not self._has_turn)
            if holding.done() and holding.exception() is not None:
                await self._until(lambda: self._ending or not self._has_turn, _TURN_LAG_SECONDS)
            return "" if self._ending or not self._has_turn else str(holding.result()["Done"])

    async def _serve(self, directory: str, cgroup: Path | None) -> int | None:
        """Run the command. Returns its status; None if it was stopped because the volume must leave."""
        service = self._service
        variables = {name: value for name, value in os.environ.items() if name != systemd.SOCKET_VARIABLE}
        try:
            workload = Workload(service.command, {**variables, "VOLSTORE_PATH": directory}, cgroup, service.user)
        except OSError as error:
            complain(f"Error: {service.command[0]} can't be run: {error.strerror}")
            return NOT_FOUND if isinstance(error, FileNotFoundError) else CAN_NOT_RUN
        self._workload = workload
        try:
            self._say(f"running: {service.volume} is at {directory}")
            is_taken = await self._supervise(workload)
        finally:
            status = workload.kill()
            self._workload = None
        return None if is_taken and self._ending is None else status

    async def _supervise(self, workload: Workload) -> bool:
        """Wait until the command has ended, or must be killed. Returns whether the volume is being taken away."""

        def is_over() -> bool:
            return self._is_fenced or workload.status() is not None

        async with self._beside(self._done("watch-hold", {})) as watching:
            await self._until(lambda: is_over() or watching.done() or self._ending == signal.SIGTERM)
            if workload.status() == -signal.SIGKILL:  # the node agent does that at a fence, and then says why
                await self._until(lambda: self._is_fenced or watching.done(), _REASON_LAG_SECONDS)
            taken = watching.result() if watching.done() else {}
        if self._is_fenced:
            workload.kill()
            self._say("killed the command: this node was fenced")
            return True
        if not is_over():
            workload.send(self._service.stop_signal)
            self._say(f"stopping the command{': ' + taken['Done'] if taken else ''}")
            if not await self._until(is_over, self._service.stop_seconds):
                self._say(f"killing the command: it hasn't stopped within {self._service.stop_seconds:g} s")
        return bool(taken)

    async def _release(self, *, patiently: bool) -> None:
        """End the hold, if there is one. `patiently`: however long it takes, unless a signal ends this run."""

        async def release() -> None:
            while True:
                try:
                    await self._done("end-hold", {"AtOnce": True, "Wait": RELEASE_SECONDS})
                except Failed as error:
                    self._say(f"releasing {self._service.volume}: {error.message.removeprefix('Error: ')}")
                    await asyncio.sleep(1)
                else:
                    return

        async with self._beside(release()) as releasing:
            if patiently:
                await self._until(lambda: releasing.done() or self._ending)
            if not await self._until(releasing.done, RELEASE_SECONDS):
                complain(f"Warning: {self._service.volume} hasn't left this host yet; the node agent sees to that")

    def _signalled(self, number: signal.Signals) -> None:
        hung_up = number == signal.SIGHUP and self._workload is None and self._on_terminal
        if number == signal.SIGTERM or ((number in _ENDING or hung_up) and self._ending is None):
            self._ending = number
        if number != signal.SIGTERM and self._workload is not None:
            self._workload.send(number)
        self._changed.set()

    def _say(self, text: str) -> None:
        if text != self._said:
            self._said = text
            systemd.notify(f"STATUS={text}")
            with contextlib.suppress(OSError):  # a log that is gone must not end the service
                complain(f"volstore run: {text}")

    # Waiting.

    async def _until(self, condition: Callable[[], object], seconds: float | None = None) -> bool:
        """Whether the condition came true in time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    self._changed.clear()
                    await self._changed.wait()
                return True
        return False

    @contextlib.asynccontextmanager
    async def _beside(self, work: Coroutine[Any, Any, T]) -> AsyncIterator[asyncio.Task[T]]:
        """A task that runs until the block ends at most, and whose end wakes `_until`."""
        task = asyncio.create_task(work)
        task.add_done_callback(lambda _: self._changed.set())
        try:
            yield task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    # Requests to the node agent. Each may be repeated, and is until a node agent has answered it.

    async def _done(self, what: str, more: dict[str, Any]) -> dict[str, Any]:
        """The answer's last line. Raises Failed."""
        line: dict[str, Any] = {}
        async for line in self._ask(what, more):
            if line.get("Kind") == "waits" and what == "hold":
                self._say(f"waits: {line['Text']}")
            elif line.get("Kind") == "revoked":
                self._is_fenced = True
        return line

    async def _ask(self, what: str, more: dict[str, Any]) -> AsyncGenerator[dict[str, Any]]:
        """The answer's lines. Raises Failed."""
        while True:
            try:
                reader, writer = await asyncio.open_unix_connection(self._socket_path)
                with contextlib.closing(writer):
                    writer.write(json.dumps({"Do": what, **self._names, **more}).encode() + b"\n")
                    while (text := await reader.readline()).endswith(b"\n"):
                        if "Failed" in (line := json.loads(text)):
                            raise Failed(f"Error: {line['Failed']}")
                        yield line
                        if "Done" in line:
                            return
            except (FileNotFoundError, ConnectionError, BlockingIOError):
                if what == "standby":
                    yield {"Kind": "waits", "Text": f"no node agent answers at {self._socket_path}"}
            except OSError as error:
                raise Failed(
                    f"Error: can't ask the node agent at {self._socket_path}: {error.strerror or error}"
                ) from None
            except ValueError:
                raise Failed(f"Error: the program at {self._socket_path} is no node agent") from None
            await asyncio.sleep(_RECONNECT_SECONDS)
