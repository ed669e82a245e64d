"""Helpers that the tests of real hosts share."""

import json

from volstore import shipped

QUIET = "--pull=never --network=none"
WRITER = (
    'sh -c \'trap "echo stopped > /data/last-words; exit" TERM;'
    " while :; do echo $HOSTNAME >> /data/log; sleep 0.2; done'"
)
FENCE = """\
#!/bin/sh
eval "$(grep -E '^(action|plug)=')"
[ "$action" = off ] && touch /srv/shared/$plug.off
[ "$action" = status ] && [ -e /srv/shared/$plug.off ] && exit 2
exit 0
"""
TIMES = 'min_heartbeat_ttl = "5s"\nheartbeat_grace = "6s"\n'
SERVICE = """[Unit]
After=volstore-node.service
[Service]
ExecStart=/opt/volstore/bin/volstore run db /srv/db -- sleep infinity
"""


def running(host, engine="docker"):
    return sorted(host.sh(f"{engine} ps --format '{{{{.Names}}}}'").split())


def set_up_docker(host, **settings):
    host.write("/etc/docker/daemon.json", json.dumps(json.loads(host.sh("cat /etc/docker/daemon.json")) | settings))
    host.sh("systemctl enable docker")
    host.engine("docker")


def typed(host, script):
    return host.sh(f"unset VOLSTORE_ADDR; {script}")


def as_after_pip(host):
    """Without the package's files and user, and with the program where a server's sandbox hides it."""
    packaged = " ".join(str(file.path) for file in shipped.files("/lib/systemd/system"))
    host.sh(
        f"rm {packaged}; userdel volstore; systemctl daemon-reload;"
        "mv /opt/volstore /root/venv; sed -i 1s,/opt/volstore,/root/venv, /root/venv/bin/volstore;"
        "ln -sf /root/venv/bin/volstore /usr/bin/volstore"
    )
