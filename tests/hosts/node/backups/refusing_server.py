"""A REST server for restic over the working directory, which also answers as a proxy for any host.

It answers 403 to the download of each path that contains the text of the file `refused`, as S3 does for archived files.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit


class Handler(BaseHTTPRequestHandler):
    @property
    def file(self):
        path = Path(urlsplit(self.path).path.lstrip("/"))
        return path.parent / path.name[:2] / path.name if path.parent.name == "data" else path

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Type", "application/vnd.x.restic.rest.v2")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body * (self.command != "HEAD"))

    def do_GET(self):
        if self.file.is_dir():
            files = [{"name": one.name, "size": one.stat().st_size} for one in self.file.rglob("*") if one.is_file()]
            self.answer(200, json.dumps(files).encode())
        elif Path("refused").exists() and Path("refused").read_text() in self.path:
            self.answer(403)
        elif not self.file.exists():
            self.answer(404)
        else:
            first, last = self.headers.get("Range", "0-").removeprefix("bytes=").split("-")
            self.answer(200, self.file.read_bytes()[int(first) : int(last) + 1 if last else None])

    def do_HEAD(self):
        self.do_GET()

    def do_POST(self):
        self.file.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer(200)

    def do_DELETE(self):
        self.file.unlink()
        self.answer(200)


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
