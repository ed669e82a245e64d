"""The requests of a `volstore run` to its node agent. Each may be repeated, and is until a node agent has answered it,
so that the agent can restart under a running service."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator, Callable
from pathlib import Path
from typing import Any

from volstore.cli.common.output import Failed

Line = dict[str, Any]
_RECONNECT_SECONDS = 0.2


class Agent:
    """`names` are members of every request."""

    def __init__(self, socket_path: Path, names: Line) -> None:
        self._socket_path = socket_path
        self._names = names

    async def done(self, what: str, more: Line, hear: Callable[[Line], None] = lambda line: None) -> str:
        """The text of the answer's last step. `hear` gets each line. Raises Failed."""
        line: Line = {}
        async for line in self.ask(what, lambda: more):
            hear(line)
        return str(line["Done"])

    async def ask(self, what: str, more: Callable[[], Line]) -> AsyncGenerator[Line]:
        """The answer's lines, and one of the kind "absent" for each try that no node agent has answered. `more` gives
        the request's further members as they are at each try. Raises Failed."""
        while True:
            try:
                reader, writer = await asyncio.open_unix_connection(self._socket_path)
                with contextlib.closing(writer):
                    writer.write(json.dumps({"Do": what, **self._names, **more()}).encode() + b"\n")
                    while (text := await reader.readline()).endswith(b"\n"):
                        if "Failed" in (line := json.loads(text)):
                            raise Failed(f"Error: {line['Failed']}")
                        yield line
                        if "Done" in line:
                            return
            except (FileNotFoundError, ConnectionError, BlockingIOError):
                yield {"Kind": "absent", "Text": f"no node agent answers at {self._socket_path}"}
            except OSError as error:
                raise Failed(
                    f"Error: can't ask the node agent at {self._socket_path}: {error.strerror or error}"
                ) from None
            except ValueError:
                raise Failed(f"Error: the program at {self._socket_path} is no node agent") from None
            await asyncio.sleep(_RECONNECT_SECONDS)
