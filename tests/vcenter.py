"""A stand-in for the part of vCenter's REST API that `fence_vmware_rest` uses.

Each virtual machine is a file in a folder, which holds its power state. Its calls are appended to the file `calls`.
`python -m tests.vcenter FOLDER ADDRESS PORT` runs it as a program.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

ON, OFF, SUSPENDED = "POWERED_ON", "POWERED_OFF", "SUSPENDED"


def server(folder, address="127.0.0.1", port=0):
    class Api(BaseHTTPRequestHandler):
        def do_GET(self):
            (name,) = parse_qs(urlsplit(self.path).query)["filter.names"]
            self._answer([{"vm": name, "name": name, "power_state": (folder / name).read_text()}])

        def do_POST(self):
            if "/power/" in self.path:
                name, _, action = self.path.split("/")[-3:]
                if (folder / f"{name}.refuses-{action}").exists():
                    self._answer({"messages": [{"default_message": "refused"}]}, 400)
                    return
                with (folder / "calls").open("a") as calls:
                    calls.write(f"{action} {name}\n")
                (folder / name).write_text(ON if action == "start" else OFF)
            self._answer("session")

        def do_DELETE(self):
            self._answer("")

        def _answer(self, value, status=200):
            body = json.dumps({"value": value}).encode()
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            """The calls that matter are in the file."""

    return HTTPServer((address, port), Api)


if __name__ == "__main__":
    server(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3])).serve_forever()
