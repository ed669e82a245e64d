"""`make run ARGS=--with-node`, in a network and with directories of its own."""

import os
import signal
import subprocess
import sys
from pathlib import Path

from tests.hosts.csi.world import needs_root, until

pytestmark = needs_root

_OWN = """
umount --quiet /var/lib/volstore/csi  # of this machine's own agent: hidden, it would still be listed
ip link set lo up && mount -t tmpfs none /var/lib && mount -t tmpfs none /run && mkdir /run/srv && echo ready &&
exec sleep infinity
"""


def test_the_suggested_commands_work_at_once_and_a_stop_leaves_nothing_mounted(tmp_path: Path) -> None:
    own = ["unshare", "--net", "--mount", "--propagation", "private", "sh", "-c", _OWN]
    with subprocess.Popen(own, stdout=subprocess.PIPE, text=True) as place:
        assert place.stdout is not None
        try:
            assert place.stdout.readline() == "ready\n"
            into = ["nsenter", f"--net=/proc/{place.pid}/ns/net", f"--mount=/proc/{place.pid}/ns/mnt"]
            volstore = [*into, f"--wdns={tmp_path}", sys.executable, "-m", "volstore"]
            environment = {**os.environ, "PYTHONPATH": str(Path.cwd())}
            for start in ("first", "second"):
                log = tmp_path / start
                with log.open("wb") as output:
                    agent = subprocess.Popen(
                        [*volstore, "agent", "--dev", "--with-node"], stdout=output, stderr=output, env=environment
                    )
                try:
                    until(lambda log=log: "In a browser" in log.read_text(), log.read_text)  # type: ignore[misc]
                    mount = ["mount", "hello", "/run/srv/hello"]
                    for command in (mount, ["unmount", "hello"], mount):
                        done = subprocess.run([*volstore, *command], env=environment, capture_output=True, text=True)
                        assert done.returncode == 0, (done.stderr, log.read_text())
                finally:
                    agent.send_signal(signal.SIGINT)
                    assert agent.wait(60) == 0
                mounted = Path(f"/proc/{place.pid}/mounts").read_text()
                assert "/var/lib/volstore" not in mounted, log.read_text()
                assert "/run/srv/hello" not in mounted
        finally:
            place.kill()
