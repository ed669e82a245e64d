"""What the tests and the benchmark of backups share: hosts with restic, and traps that stop a job at a chosen step."""

import shutil
import subprocess
import time

from tests.hosts.node.backups import servers
from tests.real_hosts.lab import HUB, until

PASSWORD = "planted-password-of-the-target"
FOLDER = "/srv/backups"
_CLASS = 'class "default" { plugin_id = "dir" }'
_WRAPPER = """\
#!/bin/sh
echo "$*" >> /run/restic-calls
for trap in /run/traps/*; do
    [ -f "$trap" ] && read -r action words < "$trap" || continue
    case "$*" in *"$words"*) rm "$trap" ;; *) continue ;; esac
    case $action in
        crawl) exec /opt/restic/restic --limit-upload=20 --limit-download=20 "$@" ;;
        hang) exec sleep 900 ;;
        kill) /opt/restic/restic "$@"; kill -9 $PPID; exit 1 ;;
    esac
done
exec /opt/restic/restic "$@"
"""


def cluster(lab, *names):
    """A new server in the hub, and new nodes that have restic and share the folder FOLDER."""
    folder, program = lab.directory / "backups", lab.directory / "program"
    if not program.exists():
        folder.mkdir()
        program.mkdir()
        shutil.copy(servers.program("restic"), program)
    hosts = [lab.host(name, {folder: FOLDER, program: "/opt/restic"}, wait=False) for name in names]
    lab.start_server()
    for host in hosts:
        host.wait_for_boot()
        host.write("/usr/local/bin/restic", _WRAPPER, "755")
    lab.join(hosts)
    lab.volstore("class", "apply", "-", input=_CLASS)
    return hosts


def erase(lab):
    """Lose every host, the server with its data, and the volumes' storage."""
    for host in lab.hosts:
        host.power_cut()
    lab.kill_server()
    shutil.rmtree(lab.directory / "data")
    shutil.rmtree(lab.shared)
    lab.shared.mkdir()


def trap(host, action, words):
    """The next restic whose arguments have these words crawls, hangs, or kills the node agent after its work."""
    host.sh(f'mkdir -p /run/traps; echo "{action} {words}" > /run/traps/$RANDOM$RANDOM')


def crawling(host):
    """Wait for a restic that crawls, and return its process ID."""
    return until(lambda: host.run("pgrep -f '^/opt/restic/restic --limit-upload'").stdout.strip(), "restic crawls", 120)


def setup_command(target, secrets="/root/secrets"):
    """The nightly backups are half a day away, so that they never begin during a test."""
    hour = (time.gmtime().tm_hour + 12) % 24
    return f"volstore volume backup setup --yes {target} --secrets-file {secrets} --at {hour}:00"


def write_secrets(host, **more):
    lines = (f"{name}={value}\n" for name, value in {"RESTIC_PASSWORD": PASSWORD, **more}.items())
    host.write("/root/secrets", "".join(lines), "600")


def serve(lab, command, port, folder):
    """Start a target's server in the hub, and return a function that waits until it answers."""
    with (lab.directory / f"target-{port}.log").open("a") as log:
        lab.start_in_hub(command, cwd=folder, stdout=log, stderr=subprocess.STDOUT)
    asking = f"curl -s -m 10 -o /dev/null {HUB}:{port} && echo answers || true"
    return lambda: until(lambda: lab.in_hub(asking), "the target's server answers", 120)
