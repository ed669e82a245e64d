"""Runs a command while this process holds a named claim, for `volstore volume claim --holder NAME VOLUME -- COMMAND`.

The claim is released only when the command and all processes that it has started are gone, because the next holder
writes at once.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from volstore.client import Client, ClientError, Connection, HttpError, NamedClaim
from volstore.common.tasks import wait_for
from volstore.linux.process.workload import Child, Children
from volstore.terminal.output import complain, show_warnings

LOST, NOT_EXECUTABLE, NOT_FOUND = 75, 126, 127
"""The exit codes besides the command's own. The first is EX_TEMPFAIL, and the others are a shell's."""
GRACE_SECONDS = 2.0
"""After the loss of the claim, the command has so long between SIGTERM and SIGKILL."""
LEFTOVER_SECONDS = 10.0
"""The processes that the command leaves behind have so long, while the claim is still held."""
_LOOK_SECONDS = 0.02
_STOPPING = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
_OTHERS = (signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH)


def run(connection: Connection, volume_id: str, claiming: Mapping[str, Any], command: Sequence[str]) -> int:
    """Return the exit code. `claiming` has further arguments of `Client.claim_as`. Raises ClientError."""
    return asyncio.run(_Run(command).main(connection, volume_id, claiming))


def _tell(text: str, how: Callable[[str], None] = complain) -> None:
    """A closed pipe or terminal must not end the claim's block, because the command's processes would write on."""
    try:
        how(text)
    except OSError:
        sys.stderr = None  # Python would otherwise fail to flush the text at its end, and exit with 120.


class _Run:
    def __init__(self, command: Sequence[str]) -> None:
        self._command, self._children = command, Children()
        self._child: Child | None = None
        self._is_stopping = False
        self._kill_at = float("inf")
        self._out_of_reach: set[int] = set()
        self._stopped_by = 0
        """The signal that came before the command had begun."""

    async def main(self, connection: Connection, volume_id: str, claiming: Mapping[str, Any]) -> int:
        loop, task = asyncio.get_running_loop(), asyncio.current_task()
        assert task is not None
        loop.add_signal_handler(signal.SIGCHLD, self._children.collect)
        for number in (*_STOPPING, *_OTHERS):
            if number is not signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:  # `nohup` ignores it.
                loop.add_signal_handler(number, self._hand_on, number, task)
        code = None
        try:
            async with (
                Client(connection, warn=partial(_tell, how=show_warnings)) as client,
                client.claim_as(volume_id, **claiming, on_lost=self._stop) as claim,
            ):
                code = await self._run(claim)
        except asyncio.CancelledError as error:
            for note in getattr(error, "__notes__", ()):
                _tell(f"Warning: {note}")
            return 128 + self._stopped_by
        except ClientError as error:
            if code is None:
                raise
            which = f"the claim {claim.holder}/{claim.number} on {volume_id}"
            if isinstance(error, HttpError) and error.status == 404:
                _tell(f"Error: {which} was lost while the command ran")
                return LOST
            _tell(f"Error: the command has ended with {code}, but {which} may have stayed: {error}")
            return code or 1
        return code

    async def _run(self, claim: NamedClaim) -> int:
        variables = {"VOLSTORE_CLAIM_NUMBER": str(claim.number), "VOLSTORE_EXTERNAL_ID": claim.volume.external_id}
        self._children.adopt_orphans()
        try:
            child = self._child = self._children.start(self._command, os.environ | variables)
        except OSError as error:
            _tell(f"Error: can't run {self._command[0]}: {error.strerror}")
            return NOT_FOUND if isinstance(error, FileNotFoundError) else NOT_EXECUTABLE
        had_contact = True
        while child.status is None:
            await wait_for(child.ended, 1.0)
            if had_contact != (had_contact := claim.in_contact) and not claim.lost:
                _tell(
                    "The servers confirm the claim again."
                    if had_contact
                    else "Warning: no server confirms the claim, so its loss would go unnoticed. The command goes on."
                )
        await self._end_leftovers()
        return child.status if child.status >= 0 else 128 - child.status

    async def _end_leftovers(self) -> None:
        loop, told = asyncio.get_running_loop(), set[int]()
        self._kill_at = min(self._kill_at, loop.time() + LEFTOVER_SECONDS)
        while orphans := self._children.orphans():
            for pid in orphans:
                if loop.time() >= self._kill_at:
                    self._signal(pid, os.kill, pid, signal.SIGKILL)
                elif pid not in told and not self._was_told(pid):
                    self._signal(pid, os.kill, pid, signal.SIGTERM)
            told.update(orphans)
            await asyncio.sleep(_LOOK_SECONDS)

    def _signal(self, pid: int, send: Callable[..., None], *arguments: int) -> None:
        """A process of another user, such as one that `sudo` has started, can only be waited for."""
        try:
            send(*arguments)
        except PermissionError:
            if pid not in self._out_of_reach:
                self._out_of_reach.add(pid)
                _tell(f"Warning: can't signal process {pid}, which is another user's. Waiting for its end.")

    def _was_told(self, pid: int) -> bool:
        """A second signal could interrupt the clean-up that the first has begun."""
        return self._is_stopping and self._child is not None and os.getpgid(pid) == self._child.pid

    def _hand_on(self, number: signal.Signals, task: asyncio.Task[int]) -> None:
        """A signal that stops goes to the command's whole process group, as it would from a terminal."""
        if self._child is None:
            if number in _STOPPING:
                self._stopped_by = number
                task.cancel()
        elif number in _STOPPING:
            self._is_stopping |= number is signal.SIGTERM and self._child.status is None
            self._signal(self._child.pid, self._child.send_to_group, number)
        else:
            self._signal(self._child.pid, self._child.send, number)

    def _stop(self) -> None:
        """Stop the command, because another program may be writing already."""
        loop = asyncio.get_running_loop()
        self._kill_at = min(self._kill_at, loop.time() + GRACE_SECONDS)
        if self._child is not None and self._child.status is None:
            self._is_stopping = True
            self._signal(self._child.pid, self._child.send_to_group, signal.SIGTERM)
            loop.call_later(GRACE_SECONDS, self._signal, self._child.pid, self._child.kill)
