"""The manual's Compose project on two hosts of a lab, with a client in the hub. The tests and a benchmark share it.

The lab pulls no images. So the manual's two images are busybox here, and an override file lets them run the host's
PostgreSQL and a small web server. `docker compose` is Compose 2, or the program that LAB_COMPOSE names. The
volumes lie in a shared folder, and the hosts have fence devices.
"""

import contextlib
import itertools
import json
import re
import shutil
import sys
from pathlib import Path

from tests.real_hosts import root
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until
from tests.real_hosts.switches import FENCE_PROGRAM, plug_into_switch, power_switch

ADDRESS = "10.0.0.50"
_EXAMPLE = (CHECKOUT / "docs/guides/services.md").read_text().split("\n## Example: a Compose")[1].split("\n## ")[0]
_TICKS = 'while :; do echo "$HOST" >> {}; /bin/sleep 0.1; done &'
"""Each container notes its host's name on its volume ten times a second, so that two writers at once would show."""
_DATABASE = f"""\
cd /var/lib/postgresql/data; {_TICKS.format("ticks")}
as='setpriv --reuid postgres --regid postgres --clear-groups'; bin=$(echo /usr/lib/postgresql/*/bin)
if [ ! -e made ]; then
    install -d -o postgres -m 700 pg; $as $bin/initdb --no-sync -A trust pg
    echo 'host all all all trust' >> pg/pg_hba.conf
    echo 'create table orders (id serial)' | $as $bin/postgres --single -D pg postgres; touch made
fi
exec $as $bin/postgres -D pg -c 'listen_addresses=*' -c unix_socket_directories=
"""
_WEB = """\
import glob, http.server, os, signal, subprocess
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
QUERIES = {"/": "select 1", "/order": "insert into orders default values returning id", "/all": "select id from orders"}
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        database = f"host=db user=postgres connect_timeout={60 if self.path == '/all' else 2}"  # /all is asked once
        psql = [*glob.glob("/usr/lib/postgresql/*/bin/psql"), "-qAt", database, "-c"]
        done = subprocess.run([*psql, QUERIES[self.path]], capture_output=True)
        self.send_response(503 if done.returncode else 200)
        self.end_headers()
        self.wfile.write(os.environ["HOST"].encode() + b" " + done.stdout)
    def log_message(self, *_): pass
http.server.HTTPServer.server_bind = http.server.socketserver.TCPServer.server_bind  # without a look-up of its name
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""
_CURL = '#!/bin/sh\nfor url; do :; done; exec busybox wget -q -O /dev/null "$url"\n'
"""This script stands in for curl, so that a test can add a line which counts the health checks."""
_CLIENT = f"""\
import time, urllib.request
with open("orders", "a", buffering=1) as orders:
    while True:
        try:
            with urllib.request.urlopen("http://{ADDRESS}/order", timeout=5) as answer:
                if len(words := answer.read().decode().split()) == 2:
                    print(*words, time.monotonic(), file=orders)
        except Exception:
            pass
        time.sleep(0.1)
"""


def block(beginning):
    (found,) = [one for one in re.findall(r"^```\w+\n(.*?)^```$", _EXAMPLE, re.M | re.S) if one.startswith(beginning)]
    return found


def install_compose(host):
    plugins = "/usr/local/lib/docker/cli-plugins"
    host.sh(f"mkdir -p {plugins}")
    shutil.copy(root.compose(), f"/proc/{host.pid}/root{plugins}/docker-compose")


def _override(host):
    mounts = ["/usr:/usr:ro", "/usr/lib:/lib:ro", "/etc/passwd:/etc/passwd:ro", "/etc/group:/etc/group:ro"]
    mounts += ["/etc/app:/etc/app:ro", *(["/usr/lib64:/lib64:ro"] if (host.lab.root / "usr/lib64").exists() else [])]
    common = {"volumes": mounts, "environment": {"HOST": host.name, "PATH": "/usr/bin:/bin"}}
    web = {**common, "hostname": "web", "command": ["sh", "/etc/app/web.sh"]}
    database = {**common, "hostname": "db", "command": ["sh", "-e", "/etc/app/db.sh"], "stop_signal": "SIGINT"}
    return json.dumps({"services": {"web": web, "db": database}})


class Project:
    """`fenced` are the names of the hosts that were switched off."""

    def __init__(self, lab, hosts, fenced):
        self.lab, self.hosts, self.fenced = lab, hosts, fenced

    def queue(self):
        return " ".join(f"{row['NodeName']}:{row['State']}" for row in self.lab.api("GET", "/v1/standbys"))

    def obstacles(self):
        return {row["NodeName"]: row["Obstacle"] for row in self.lab.api("GET", "/v1/standbys") if row["Obstacle"]}

    def could_take_over(self, host):
        """This asks once. After a boot the host's old row vanishes with its obstacle before the new row comes."""
        return any(row["NodeName"] == host.name and not row["Obstacle"] for row in self.lab.api("GET", "/v1/standbys"))

    def orders(self):
        """The orders that the client was told are stored: the host, the ID, and the time of the answer."""
        file = self.lab.directory / "orders"
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [(host, id, float(time)) for host, id, time in map(str.split, lines)]

    def stored(self):
        return set(self.lab.in_hub(f"curl -sf http://{ADDRESS}/all").split()[1:])

    def writers(self, file):
        """The hosts that have written to a volume, in their order."""
        return "".join(name for name, _ in itertools.groupby((self.lab.shared / file).read_text().split()))

    def is_served_by(self, host):
        """Waits for new orders from this host, and for the other host as its standby."""
        before = len(self.orders())
        until(lambda: [name for name, *_ in self.orders()[before:][-5:]] == [host.name] * 5, f"{host.name} serves", 120)
        for other in self.hosts:
            if other is not host and other.is_on:
                assert ADDRESS not in other.sh("ip -br addr")
                assert other.sh("docker ps -q") == ""
                until(
                    lambda other=other: set(self.queue().split()) == {f"{host.name}:holding", f"{other.name}:waiting"},
                    "it waits",
                )


@contextlib.contextmanager
def project(lab, prepare=lambda host: None, install=None):
    """Follows the manual's steps, and yields once the project serves on the first host. `prepare` may change a host's
    files first, and `install` replaces the manual's command."""
    lab.start_server()
    hosts = lab.nodes("a", "b")
    lab.in_hub("ip link add switch type bridge; ip link set switch up; ip addr add 10.0.0.254/24 dev switch")
    for volume in ("app", "db"):
        lab.register(volume)
    for host in hosts:
        plug_into_switch(lab, host)
        host.engine("docker")
        host.sh("systemctl enable docker")
        host.sh(f"docker {'save bb -o' if host is hosts[0] else 'load -i'} /srv/shared/bb.tar")
        for image in re.findall(r"image: (\S+)", block("services:")):
            host.sh(f"docker tag bb {image}")
        host.write("/usr/local/bin/curl", _CURL, "755")
        install_compose(host)
        shutil.copy(Path(shutil.which("arping")), f"/proc/{host.pid}/root/usr/bin")
        host.write("/usr/sbin/fence_lab", FENCE_PROGRAM, "755")
        host.write("/etc/app/compose.yaml", block("services:"))
        host.write("/etc/app/compose.override.yaml", _override(host))
        host.write("/etc/app/db.sh", _DATABASE)
        host.write("/etc/app/web.sh", f"{_TICKS.format('/data/ticks')}\nexec python3 /etc/app/web.py")
        host.write("/etc/app/web.py", _WEB)
        prepare(host)
    with power_switch(lab, before_off={}) as fenced:
        made = Project(lab, hosts, fenced)
        for node in lab.api("GET", "/v1/nodes"):
            device = {"Program": "fence_lab", "Options": {"plug": node["Name"]}}
            lab.api("PUT", f"/v1/node/{node['ID']}/fence-device", device)
        for host in hosts:
            host.sh(install or block("cd /etc/app"))
            until(lambda host=host: f"{host.name}:" in made.queue(), f"{host.name} is in the queue")
        hosts[0].sh("volstore volume failover app automatic; volstore volume failover db automatic")
        lab.start_in_hub([sys.executable, "-c", _CLIENT])
        made.is_served_by(hosts[0])
        yield made
