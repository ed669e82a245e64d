"""The rest of a fleet for `agent --dev --with-node`: a CSI plugin and a node agent as processes, and one volume."""

from __future__ import annotations

import asyncio
import os
import socket
import sys
from pathlib import Path

import structlog

from volstore.core.store import tombstones
from volstore.core.volumes.commands import RegisterVolumesV4
from volstore.core.volumes.rows import Volume
from volstore.http.server.registry import Registry
from volstore.http.watch.waiters import RowTopic

PLUGIN_ID = "dir"
VOLUME_ID = "hello"
DIRECTORY = Path("/var/lib/volstore/dev")
"""Not in the registry's own directory: `--fresh` wipes that, but mounted volumes must survive it."""
SOCKET = Path("/run/volstore/plugins/dir/csi.sock")
STOP_SECONDS = 10.0
_PLUGIN_SECONDS = 30.0

_log = structlog.get_logger("volstore.dev_node")


class DevNode:
    """Starts the processes, and stops them at the end. Mounted volumes stay mounted."""

    def __init__(self) -> None:
        self._processes: list[asyncio.subprocess.Process] = []

    async def start(self, address: str, registry: Registry) -> None:
        """Start the processes, and wait until the volume can be mounted. Without the plugin it logs a warning and goes
        on. Raises OSError."""
        volumes = DIRECTORY / "volumes"
        (volumes / VOLUME_ID).mkdir(parents=True, exist_ok=True)
        await self._run("plugin", "dir", str(volumes), "--socket", str(SOCKET))
        loop = asyncio.get_running_loop()
        until = loop.time() + _PLUGIN_SECONDS
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as told:
            told.bind("")  # the kernel gives it a name
            agent = await self._run(
                *("node", "run", "--server", f"http://{address}", "--plugin", f"{PLUGIN_ID}={SOCKET}"),
                *("--state-dir", str(DIRECTORY / "node")),
                NOTIFY_SOCKET="@" + told.getsockname()[1:].decode(),
            )
            # The registry may still know the plugin from the last run.
            serves, ended = asyncio.ensure_future(loop.sock_recv(told, 64)), asyncio.ensure_future(agent.wait())
            await asyncio.wait((serves, ended), timeout=_PLUGIN_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            ready = serves.done()
            for task in (serves, ended):
                task.cancel()
            await asyncio.gather(serves, ended, return_exceptions=True)
        if not ready:
            _log.error("dev_node_agent_missing", reason="see what it says above")
            return
        while (plugin := registry.state.plugin(PLUGIN_ID)) is None or not plugin.schedulable:
            if loop.time() >= until:
                _log.error("dev_plugin_missing", plugin=PLUGIN_ID, reason="see what the node agent says above")
                return
            await registry.watch.wait(RowTopic(tombstones.PLUGIN, PLUGIN_ID), until)
        if registry.state.volume("default", VOLUME_ID) is None:
            volume = Volume(
                id=VOLUME_ID,
                name=VOLUME_ID,
                external_id=VOLUME_ID,
                plugin_id=PLUGIN_ID,
                access_mode="single-node-writer",
                attachment_mode="file-system",
            )
            await registry.submit(RegisterVolumesV4((volume,)), loop.time() + _PLUGIN_SECONDS)

    async def _run(self, *arguments: str, **environment: str) -> asyncio.subprocess.Process:
        # In a session of its own, so that Ctrl-C reaches only the server, which stops the processes in order.
        command = (sys.executable, "-P", "-m", "volstore", *arguments)
        process = await asyncio.create_subprocess_exec(*command, start_new_session=True, env=os.environ | environment)
        self._processes.append(process)
        return process

    async def stop(self) -> None:
        """The node agent first, as it talks to the plugin."""
        for process in reversed(self._processes):
            if process.returncode is not None:
                continue
            process.terminate()
            try:
                async with asyncio.timeout(STOP_SECONDS):
                    await process.wait()
            except TimeoutError:
                process.kill()
                await process.wait()


def try_mounting(program: str = "volstore") -> list[str]:
    """Lines to paste into a shell."""
    return [
        f"{program} mount {VOLUME_ID} /srv/{VOLUME_ID}",
        f"date > /srv/{VOLUME_ID}/file; {program} mounts",
        f"{program} unmount {VOLUME_ID}; cat {DIRECTORY}/volumes/{VOLUME_ID}/file",
    ]
