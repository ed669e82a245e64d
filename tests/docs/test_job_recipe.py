"""The recipe "Add a job on a node" works as it is printed, with a real server, node agent and plugin."""

import re
import subprocess
import sys
from pathlib import Path

from tests.hosts.csi.world import needs_root
from tests.process.builds import OPEN_LEVEL, at_the_open_level

pytestmark = needs_root
ROOT = Path(__file__).parents[2]
_STEP = re.compile(r"(?:at the end|in a new file (\S+)) of `(volstore/[\w/.]+)`.*?```python\n(.*?)```", re.DOTALL)
_LINES = (
    (
        "volstore/registry/core/codec.py",
        "import volstore.registry.core.",
        "import volstore.registry.core.lifecycle.scrubbing\n",
    ),
    (
        "volstore/hosts/node/daemon.py",
        "from volstore.hosts.node.",
        "from volstore.hosts.node.lifecycle.scrubbing import scrub\n",
    ),
    ("volstore/hosts/node/daemon.py", "**backups.functions", '"scrub": partial(scrub, access),'),
)
"""What the recipe adds to existing lists: the file, the text before which it goes, and the addition."""
_APART = ("unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc")

# The huge file has no blocks, but reading it takes far longer than the test.
_SESSION = r"""
umount /var/lib/volstore/csi 2> /dev/null  # of this machine's own agent: hidden, it would still be listed
set -ex
ip link set lo up
for folder in /var/lib /run /srv; do mount -t tmpfs none $folder; done
volstore() { "$PYTHON" -m volstore "$@"; }
await() { SECONDS=0; until "$@"; do [ $SECONDS -lt 90 ]; sleep 0.2; done; }
reads() { grep -qsx tar /proc/[0-9]*/comm; }
has_stopped() { ! reads; }
says() { volstore volume operation list | grep "$job" | grep -q "$1"; }
volstore agent --dev --with-node > server.log 2>&1 &
await grep -q "In a browser" server.log

volstore mount hello /srv/hello
echo data > /srv/hello/file
volstore volume scrub hello

truncate -s 1T /srv/hello/huge
job=$(volstore volume scrub --detach hello)
await reads
says "reading all files, by node"
volstore volume operation cancel "$job"
await says cancelled
await has_stopped

job=$(volstore volume scrub --detach hello)
await reads
rm /srv/hello/huge
volstore unmount hello
volstore volume operation wait "$job"  # The job has given way, and then mounts the volume for itself.
has_stopped
"""


def test_the_job_runs_is_cancelled_and_gives_way_to_an_unmount(tmp_path):
    recipe = (
        (ROOT / "docs/contributing/recipes.md").read_text().partition("## Add a job on a node")[2].partition("\n## ")[0]
    )
    steps = _STEP.findall(recipe)
    assert len(steps) == recipe.count("```python") == 4
    tree = at_the_open_level()
    for name, place, code in steps:
        with (tree / place / name).open("a") as source:
            source.write(f"\n{code.replace('OPEN_LEVEL', str(OPEN_LEVEL))}")
    for file, anchor, lines in _LINES:
        text = (tree / file).read_text()
        assert anchor in text
        assert f"`{lines.strip()}`" in recipe
        (tree / file).write_text(text.replace(anchor, lines + anchor, 1))
    environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "PYTHON": sys.executable, "HOME": str(tmp_path)}
    environment["PYTHONPATH"] = str(tree)
    done = subprocess.run(
        [*_APART, "bash", "-c", _SESSION], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=240
    )
    assert done.returncode == 0, (done.stderr[-3000:], (tmp_path / "server.log").read_text()[-3000:])
