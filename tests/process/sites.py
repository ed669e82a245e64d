"""Machines that `volstore setup --dir` makes on loopback, and what is left when they leave."""

import io
import os
import signal
import uuid
from contextlib import contextmanager, nullcontext, redirect_stderr, redirect_stdout, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

import pytest

from tests.process.agents import free_ports
from volstore.cli import main
from volstore.client import Connection, HttpError, SyncClient
from volstore.registry.server.dev_node import Mounts
from volstore.setup.services import Processes
from volstore.tls.certificates import new_key, public_pem

_PATIENT = {"VOLSTORE_ELECTION_TIMEOUT_MIN": "1500ms", "VOLSTORE_ELECTION_TIMEOUT_MAX": "3s"}


def _named(name, options):
    return () if "--name" in options else ("--name", name)


class Site:
    """Directories that stand for machines. The commands run in this process; what they start doesn't."""

    def __init__(self, folder, variables):
        self.folder, self.variables, self.ports, self.mounts = folder, {**_PATIENT, **variables}, {}, []

    def run(self, *arguments, on="s1", is_read=True):
        """The exit code, and all that was printed. `is_read` lets setup take its output for a terminal."""
        said = io.StringIO()
        clean = {name: value for name, value in os.environ.items() if not name.startswith(("VOLSTORE_", "NOMAD_"))}
        variables = {**clean, **self.variables, "XDG_CONFIG_HOME": str(self.folder / on)}
        reader = (
            mock.patch("volstore.setup.server._is_read_by_a_person", return_value=True) if is_read else nullcontext()
        )
        with reader, mock.patch.dict(os.environ, variables, clear=True), redirect_stdout(said), redirect_stderr(said):
            code = main([str(one) for one in arguments])
        return code, said.getvalue()

    def done(self, *arguments, on="s1"):
        code, said = self.run(*arguments, on=on)
        assert code == 0, (said, self.logs())
        return said

    def server(self, name, *more):
        """The arguments that set up this server."""
        while name not in self.ports:
            first, second = free_ports(2)
            if second == first + 1:
                self.ports[name] = first
        return "setup", "server", *_named(name, more), "--dir", self.folder / name, "--port", self.ports[name], *more

    def node(self, name, *more):
        self.mounts.append(Mounts(self.folder / name / "node.sock", str(self.folder / name / "csi")))
        return "setup", "node", *_named(name, more), "--dir", self.folder / name, *more

    def token(self, role, *more, on="s1"):
        return self.done("setup", "token", "create", "--role", role, *more, on=on).split()[0]

    def client(self, name="s1", secret=None):
        secret = (self.folder / name / "admin-token").read_text().strip() if secret is None else secret
        url = f"https://127.0.0.1:{self.ports[name]}"
        return SyncClient(
            Connection(url, secret, cacert=str(self.folder / name / "ca.pem")), patience=30 * bool(secret)
        )

    def connection(self, secret=None):
        """A connection to all servers."""
        address = ",".join(f"https://127.0.0.1:{port}" for port in self.ports.values())
        return replace(self.client(secret=secret).connection, address=address)

    def pid(self, name):
        return Processes(self.folder / name).running("volstore")

    def files(self, name):
        """The files that setup has written, with their content."""
        found = (path for path in (self.folder / name).rglob("*") if path.is_file() and "data" not in path.parts)
        return {path: path.read_bytes() for path in found if path.suffix not in (".log", ".pid", ".stat")}

    def kill(self, name, service="volstore"):
        processes = Processes(self.folder / name)
        if (pid := processes.running(service)) is not None:
            os.kill(pid, signal.SIGKILL)
            with suppress(ChildProcessError):
                os.waitpid(pid, 0)

    def logs(self):
        return "\n".join(f"{log}:\n{log.read_text()[-1500:]}" for log in self.folder.glob("*/*.log"))

    def problems(self, name):
        return self.client(name).get("/v1/operator/health")["Problems"]


@contextmanager
def a_site(**variables):
    with TemporaryDirectory(prefix="setup") as folder:  # short, for the paths of sockets
        site = Site(Path(folder), variables)
        try:
            yield site
        finally:
            for noted in site.folder.glob("*/*.pid"):
                site.kill(noted.parent.name, noted.stem)
            for mounts in site.mounts:
                mounts.unmount_base()


@contextmanager
def three_servers(**variables):
    with a_site(**variables) as site:
        site.done(*site.server("s1"))
        for name in ("s2", "s3"):
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        yield site


def node_body(name="h9"):
    ids = {key: str(uuid.uuid4()) for key in ("SecretID", "NodeID", "NodeSecretID")}
    return {"Name": name, "PublicKey": public_pem(new_key()).decode(), **ids}


def status_of(client, *request):
    with pytest.raises(HttpError) as refused:
        client.request(*request)
    return refused.value.status


def restart(site, name, settings=""):
    with (site.folder / name / "volstore.toml").open("a") as file:
        file.write(settings)
    Processes(site.folder / name).stop("volstore")
    site.done(*site.server(name), on=name)


def remove(site, name, *more):
    return site.run("setup", "remove", "--dir", site.folder / name, *more, on=name)


def left_on(site, name):
    return sorted(str(path.relative_to(site.folder / name)) for path in (site.folder / name).rglob("*"))
