"""`python -m tests.real_hosts.ext4_plugin DEVICE`: in a host, the plugin `dir`, which mounts one disk for any
volume."""

import asyncio
import socket
import subprocess
import sys
from pathlib import Path

from volstore.hosts.csi.serving import serve
from volstore.hosts.plugins.dir.plugin import DirPlugin
from volstore.linux.mounts import mountinfo


class Ext4(DirPlugin):
    async def node_publish_volume(self, request):
        mount(request["target_path"])
        return {}


def mount(target):
    if not mountinfo.read().at(target):
        Path(target).mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "ext4", sys.argv[1], target], check=True)


if __name__ == "__main__":
    plugin = Ext4(Path("/srv/shared"), socket.gethostname(), shared=True)
    path = Path("/run/volstore/plugins/dir/csi.sock")
    path.parent.mkdir(parents=True, exist_ok=True)
    asyncio.run(serve(plugin.answers(), path, ready=lambda: None))
