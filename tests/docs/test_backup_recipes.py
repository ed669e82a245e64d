"""The manual's recipes for a target work as they are printed, with the real restic and two clusters."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.hosts.csi.world import needs_root
from tests.hosts.node.backups.servers import program

pytestmark = needs_root

DOCS = Path(__file__).parents[2] / "docs"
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
    section = (DOCS / "setups/backup-targets.md").read_text().split(f"# {heading}\n")[1]
    return section.split("```sh\n")[1].split("```")[0]


def after_a_total_loss():
    """The commands for volumes from the page of tasks, with this test's target and volume."""
    section = (DOCS / "guides/tasks.md").read_text().split("# Three lost hosts\n")[1].split("\n#")[0]
    commands = "\n".join(re.findall(r"^ *\$ (volstore volume .*?) +# on a$", section, re.MULTILINE))
    return re.sub(r"s3:\S+", '"$TARGET"', commands).replace(" pg", " db1")


def follow(script, tmp_path):
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(tmp_path)}
    command = [*APART, "bash", "-exc", script]
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=590, check=False
    )
    assert done.returncode == 0, done.stderr[-3000:]


def test_a_copy_with_a_new_password_restores_in_a_rehearsal_that_writes_nothing(tmp_path):
    program("restic")
    first_three_lines = "\n".join(recipe("Change the password").splitlines()[:3])
    script = f"""{CLUSTERS}
        TARGET=$PWD/target SITE=$PWD/site
        mkdir "$TARGET"; echo old > password.txt; echo new > new-password.txt
        begin 1
        volstore volume create db1 --class default
        within db1 'echo rows > table'
        volstore volume backup setup "$TARGET" --new --password-file password.txt --at $LATER
        volstore volume backup create db1
        {recipe("Keep a copy at a second site")}
        {first_three_lines.replace("$TARGET", "$SITE")}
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
    follow(script, tmp_path)


def test_after_a_total_loss_the_recipe_brings_the_data_and_the_settings_back(tmp_path):
    """The hosts have no replicated storage, so `--hosts` is left out, as the manual says."""
    program("restic")
    script = f"""{CLUSTERS}
        TARGET=$PWD/target
        mkdir "$TARGET"; echo kept > password.txt; touch s3.env
        settings() {{ volstore volume backup schedule $1 | grep -E 'Schedule|Kept|Not Backed'; }}
        begin 1
        volstore volume backup setup "$TARGET" --new --password-file password.txt --at $LATER --keep 90d
        for id in db1 web; do volstore volume create $id --class default; within $id 'echo rows > table'; done
        volstore volume backup schedule --keep-monthly 12
        volstore volume backup schedule db1 --exclude /cache
        volstore volume protect db1
        for id in db1 web; do volstore volume backup create $id; done
        settings db1 | sed 's/ (its namespace.s)//' > before
        begin 2
        {after_a_total_loss().replace(" --hosts a,b", " 2> told")}
        within db1 'grep -x rows table'
        settings db1 | diff before -
        volstore volume delete db1 2>&1 | grep 'is protected'
        eval "$(grep -oP 'whole namespace, run .\\K[^`]+' told)"
        settings | grep '12 monthly'
        within db1 'echo newer > table'
        volstore volume backup create db1
        volstore volume create old --from-backup db1
        within old 'grep -x newer table'

        nsenter -m -t $agent sh -ec 'volstore mount --class default web /mnt/v; volstore unmount web' 2> warned
        grep 'Warning: volume web is created empty' warned
        eval "$(volstore volume status web | grep -oP 'volstore volume revert \\S+ -- web')" 2> reverted
        within web 'grep -x rows table'
        eval "$(grep -oP 'To undo this .*: \\K.*' reverted)"
        within web 'test ! -e table'
    """
    follow(script, tmp_path)
