"""A REST target on loopback that answers late and counts its requests, and a quick way to a long history."""

import base64
import contextlib
import hashlib
import http.client
import json
import os
import socket
import subprocess
import threading
import time
from datetime import datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.hosts.csi.world import until
from tests.hosts.node.backups.keys import seal
from tests.hosts.node.backups.servers import program


def add_history(node, backup, count):
    """Write `count` earlier backups with the files of the repository's only backup, one for each hour. Each is two
    snapshots, which are encrypted here, because restic would need an hour for a month of them. Returns their IDs,
    oldest first."""
    master = json.loads(node.restic("cat", "masterkey", "--no-lock"))
    secret = b"".join(map(base64.b64decode, (master["encrypt"], master["mac"]["k"], master["mac"]["r"])))
    data, record = sorted(json.loads(node.restic("snapshots", "--json", "--no-lock")), key=lambda one: one["tags"][0])

    def write(model, hours, tags):
        fields = {name: value for name, value in model.items() if name not in ("id", "short_id")}
        earlier = datetime.fromisoformat(model["time"]) - timedelta(hours=hours)
        content = seal(
            secret, os.urandom(16), json.dumps(fields | {"time": earlier.isoformat(), "tags": tags}).encode()
        )
        id = hashlib.sha256(content).hexdigest()
        (node.repository / "snapshots" / id).write_bytes(content)
        return id

    ids = []
    for hours in range(count, 0, -1):
        ids.append(write(data, hours, data["tags"]))
        own = {f"id={backup.id}": f"id={ids[-1]}", f"time={backup.time}": f"time={backup.time - 3600 * hours}"}
        write(record, hours, [own.get(tag, tag) for tag in record["tags"]])
    return ids


class _Relay(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def relay(self):
        self.server.requests.append(f"{self.command} {self.path}")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(self.server.delay)
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.behind, timeout=60)) as behind:
            behind.request(self.command, self.path, body, dict(self.headers))
            answer = behind.getresponse()
            content = answer.read()
        self.send_response_only(answer.status)
        self.send_header("Content-Type", answer.getheader("Content-Type", ""))
        self.send_header("Content-Length", answer.getheader("Content-Length", len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_HEAD = do_POST = do_DELETE = relay  # The base class chooses these names.


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def far_away(node, delay):
    """Serve the node's target with rclone, `delay` seconds away. Gives the growing list of the requests."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [program("rclone"), "serve", "restic", node.place, f"--addr=127.0.0.1:{port}", "--config=/dev/null", "-q"]
    with (
        subprocess.Popen([*command, "--cache-objects=false"]) as rclone,
        ThreadingHTTPServer(("127.0.0.1", 0), _Relay) as relay,
    ):
        relay.requests, relay.delay, relay.behind = [], delay, port
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            until(lambda: _listens(port), "rclone listens")
            node.target = f"rest:http://127.0.0.1:{relay.server_port}"
            yield relay.requests
        finally:
            relay.shutdown()
            rclone.kill()
