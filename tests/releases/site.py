"""A server with access control, a node agent and `plugin dir` of any release, on which a test runs shell scripts."""

import os
import pty
import select
import subprocess
import sys
from contextlib import closing, contextmanager, suppress

from tests.hosts.csi.world import until
from tests.releases import trees
from tests.releases.live_node import live_node

QUOTA = 32 * 1024


class Site:
    def __init__(self, tree, server, node):
        self.tree, self.server, self.node = tree, server, node
        self.token = server.ask("POST", "/v1/acl/bootstrap")[1]["SecretID"]

    def ask(self, method, path, body=None):
        status, answer = self.server.ask(method, path, body, self.token)
        assert status == 200, answer
        return answer

    def token_of(self, namespace):
        self.ask("PUT", f"/v1/namespace/{namespace}", {"Name": namespace})
        rules = f'namespace "{namespace}" {{ policy = "write" }}\nplugin {{ policy = "read" }}'
        self.ask("PUT", f"/v1/acl/policy/{namespace}", {"Name": namespace, "Rules": rules})
        return self.ask("PUT", "/v1/acl/token", {"Type": "client", "Policies": [namespace]})["SecretID"]

    def script(self, text, answers="", **more):
        """Run a script on a terminal, and return all that it has shown. Each letter of `answers` must be asked for."""
        folder = self.node.folder
        (folder / "script").write_text(f'set -eu\nvolstore() {{ "{sys.executable}" -m volstore "$@"; }}\n{text}\nexit')
        own = {"VOLSTORE_ADDR": self.node.addresses[0], "VOLSTORE_TOKEN": self.token, "XDG_CONFIG_HOME": str(folder)}
        ours, theirs = pty.openpty()
        shell = subprocess.Popen(
            ["setsid", "--ctty", "sh", "script"],
            cwd=folder,
            env=trees.environment(self.tree) | own | more | {"NO_COLOR": "1", "TERM": "dumb"},
            **dict.fromkeys(("stdin", "stdout", "stderr"), theirs),
        )
        os.close(theirs)
        shown = b""
        with closing(os.fdopen(ours, "rb", buffering=0)) as terminal:
            os.write(ours, "".join(f"{answer}\n" for answer in answers).encode())
            with suppress(OSError):  # The last process has closed the terminal.
                while shown.count(b"[y/N]") <= len(answers) and select.select([terminal], [], [], 180)[0]:
                    shown += terminal.read(4096)
            assert shown.count(b"[y/N]") == len(answers), shown.decode()
            assert shell.wait(60) == 0, shown.decode()
        return shown.decode()


@contextmanager
def running(tree, folder):
    flags = "--acl-enabled", "--limits-namespace-bytes", str(QUOTA)
    with trees.server(tree, folder, *flags) as server, live_node([f"http://127.0.0.1:{server.port}"]) as node:
        site = Site(tree, server, node)
        node.token = site.token
        node.start(tree)
        (id,) = (row["ID"] for row in until(lambda: site.ask("GET", "/v1/nodes"), "the node is known", 180))
        rules = 'namespace "*" { capabilities = ["csi-mount-volume"] }\nplugin { policy = "write" }'
        site.ask("PUT", f"/v1/acl/policy/node-{id}", {"Name": f"node-{id}", "Rules": rules})
        node.start(tree)
        yield site
