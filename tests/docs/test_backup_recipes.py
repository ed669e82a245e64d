"""The manual's recipes for a target work as they are printed, with the real restic and two clusters."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.csi.world import needs_root
from tests.node.backups.servers import program

pytestmark = [pytest.mark.slow, needs_root]

APART = ("unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc")
CLUSTERS = r"""
ip link set lo up
export RESTIC_CACHE_DIR=$PWD/cache
begin() {  # Start cluster $1 with mounts of its own.
    mkdir "cluster$1"
    own='for folder in /run /var/lib /mnt; do mount -t tmpfs none $folder; done; mount --make-rshared /; exec "$@"'
    unshare --mount --wd="cluster$1" sh -ec "$own" - volstore agent --dev --with-node \
        --http-addr "127.0.0.1:710$1" --raft-addr "127.0.0.1:720$1" > "cluster$1.log" 2>&1 &
    agents[$1]=$!
    until grep -qs /ui/ "cluster$1.log"; do kill -0 $!; sleep 0.1; done
    use "$1"
    echo 'class "default" { plugin_id = "dir" }' | volstore class apply -
}
use() { agent=${agents[$1]}; export VOLSTORE_ADDR=http://127.0.0.1:710$1; }
within() {  # Run the script $2 in the volume $1.
    nsenter -m -t $agent sh -ec "volstore mount $1 /mnt/v >&2; (cd /mnt/v; $2); volstore unmount $1 >&2"
}
LATER=$(date -d '12 hours' +%H:%M)
"""


def recipe(heading):
    section = (Path(__file__).parents[2] / "docs/backups.md").read_text().split(f"# {heading}\n")[1]
    return section.split("```sh\n")[1].split("```")[0]


def test_a_copy_with_a_new_password_restores_in_a_rehearsal_that_writes_nothing(tmp_path):
    program("restic")
    script = f"""{CLUSTERS}
        TARGET=$PWD/target SITE=$PWD/site
        mkdir "$TARGET"; echo old > password.txt; echo new > new-password.txt
        begin 1
        volstore volume create db1 --class default
        within db1 'echo rows > table'
        volstore volume backup setup "$TARGET" --new --password-file password.txt --at $LATER
        volstore volume backup create db1
        {recipe("Change the password")}
        grep -x new password.txt
        {recipe("Keep a copy at a second site")}
        begin 2
        TARGET=$SITE
        touch before
        {recipe("Rehearse a recovery")}
        within db1 'grep -x rows table'
        volstore volume backup list | grep 'good .* of cluster'
        test -z "$(find "$SITE" -newer before)"
    """
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    command = [*APART, "bash", "-exc", script]
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=590, check=False
    )
    assert done.returncode == 0, done.stderr[-3000:]
