"""A node agent and `plugin dir` of any release, with a mounted volume into which a thread keeps writing."""

import os
import re
import socket
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.hosts.csi.world import until
from tests.releases import trees
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo

VOLUME = """
type = "csi"
id = "live"
external_id = "live"
plugin_id = "dir"
capability { access_mode = "single-node-writer"  attachment_mode = "file-system" }
"""


class LiveNode:
    def __init__(self, folder, addresses):
        self.folder, self.addresses, self.processes = folder, addresses, []
        self.path, self.socket = folder / "mounted", f"--socket={folder}/node.sock"
        self.token = ""

    def run(self, tree, line):
        """Run the command line of a release."""
        variables = {"VOLSTORE_ADDR": ",".join(self.addresses), "XDG_CONFIG_HOME": str(self.folder)}
        variables |= {"VOLSTORE_TOKEN": self.token} if self.token else {}
        command = [sys.executable, "-m", "volstore", *line.split()]
        return subprocess.run(
            command,
            cwd=self.folder,
            env=trees.environment(tree) | variables,
            capture_output=True,
            text=True,
            timeout=180,
        )

    def done(self, tree, line):
        ended = self.run(tree, line)
        assert ended.returncode == 0, (line, ended.stderr, self.log()[-3000:])
        return ended.stdout

    def log(self):
        return (self.folder / "log").read_text()

    def launch(self, tree):
        """Start the plugin and the node agent of this tree, in place of those that run."""
        self.stop()
        agent = f"node run --name h1 --plugin dir={self.folder}/csi.sock {self.socket}"
        agent += "".join(f" --{name}-dir {self.folder}/{name}" for name in ("state", "base", "device"))
        agent += "".join(f" --address {address}" for address in self.addresses)
        if self.token:
            (self.folder / "token").write_text(self.token)
            agent += f" --token-file {self.folder}/token"
        # A node agent that misses its plugin registers without it. After a restart, that could happen when the wait
        # below has already taken the last node agent's registration for this one's.
        self._start_process(tree, f"plugin dir {self.folder}/volumes --socket {self.folder}/csi.sock")
        until(self._plugin_listens, "the plugin listens", 180)
        self._start_process(tree, agent)

    def start(self, tree):
        """As `launch`, and wait until the node works."""
        self.launch(tree)
        until(lambda: self.run(tree, f"mounts {self.socket}").returncode == 0, "the agent serves", 180)
        schedulable = "plugin status -t {{.NodesHealthy}} dir"
        until(lambda: self.run(tree, schedulable).stdout.strip() == "1", "the plugin is healthy", 180)

    def _start_process(self, tree, line):
        command, variables = [sys.executable, "-m", "volstore", *line.split()], trees.environment(tree)
        with (self.folder / "log").open("a") as log:
            self.processes.append(subprocess.Popen(command, cwd=self.folder, env=variables, stdout=log, stderr=log))

    def _plugin_listens(self):
        with socket.socket(socket.AF_UNIX) as connection:
            return connection.connect_ex(f"{self.folder}/csi.sock") == 0

    def stop(self):
        while self.processes:
            process = self.processes.pop()
            process.terminate()
            process.wait(120)

    def mount(self, tree):
        (self.folder / "live.hcl").write_text(VOLUME)
        self.done(tree, "volume register live.hcl")
        self.done(tree, f"mount {self.socket} live {self.path}")

    @contextmanager
    def writing(self):
        """Append numbered lines meanwhile. Afterwards each of them must be in the volume's own directory."""
        stop, written, errors = threading.Event(), [], []

        def write():
            while not stop.wait(0.05):
                try:
                    with (self.path / "lines").open("a") as file:
                        file.write(f"{len(written)}\n")
                    written.append(str(len(written)))
                except OSError as error:
                    errors.append(error)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            stop.set()
            writer.join()
        assert (errors, len(written) > 0) == ([], True)
        assert (self.folder / "volumes/live/lines").read_text().split() == written


@contextmanager
def live_node(addresses):
    with TemporaryDirectory(prefix="live") as folder:  # short, for the paths of sockets
        node = LiveNode(Path(os.path.realpath(folder)), addresses)
        (node.folder / "volumes/live").mkdir(parents=True)
        try:
            yield node
        finally:
            node.stop()
            while points := mountinfo.read().below(str(node.folder)):
                syscalls.unmount(points[-1], detach=True)
            if node.path.exists():  # after a failure: a node agent makes mount points immutable
                subprocess.run(["chattr", "-i", node.path], capture_output=True, check=False)


def shape(output):
    """What scripts rely on: the names of the first table's columns in their order, and the names before an ` = `."""
    first = output.partition("\n")[0]
    columns = [] if " = " in first else re.split(r" {2,}", first.strip())
    return columns, set(re.findall(r"^(\S.*?) += ", output, re.MULTILINE))
