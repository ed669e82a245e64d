"""Three servers with access control, and the faults with which tests of the console meet them."""

import signal
from contextlib import contextmanager, suppress

from playwright.sync_api import expect

from tests.hosts.csi.world import until
from volstore.client import ClientError, Connection, SyncClient

READERS = 'namespace "default" { policy = "read" }\nplugin { policy = "read" }'
VOLUME = {"PluginID": "p", "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
FLAGS = ("--acl-enabled", "--min-heartbeat-ttl", "24h")
MANAGEMENT = "00000000-0000-4000-8000-000000000001"


class Cluster:
    """Starts the servers. `reader` is the secret of a token that may read volumes, but not see the members."""

    def __init__(self, servers, **connection):
        self.servers, self._connection = servers, connection
        self.mend()
        self.put("acl/bootstrap", {"BootstrapSecret": MANAGEMENT})
        self.put("node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": True}}})
        self.put("acl/policy/readers", {"Name": "readers", "Rules": READERS})
        self.reader = self.put("acl/token", {"Name": "looker", "Type": "client", "Policies": ["readers"]})["SecretID"]
        self.register("db")
        self.mend()

    def _client(self, servers, token):
        urls = ",".join(server.url for server in servers)
        return SyncClient(Connection(urls, token=token, **self._connection), patience=120)

    def put(self, path, body=None, token=MANAGEMENT, at=()):
        return self._client(at or self.servers, token).put(f"/v1/{path}", body)

    def register(self, volume, at=()):
        self.put("volumes", {"Volumes": [{"ID": volume, "ExternalID": volume, **VOLUME}]}, at=at)

    def link(self):
        """The end of an address that signs in with the reader's rights."""
        return f"#once={self.put('acl/token/onetime', token=self.reader)['OneTimeToken']['OneTimeSecretID']}"

    def sessions(self):
        return [token for token in self._client(self.servers, MANAGEMENT).get("/v1/acl/tokens") if token.get("Parent")]

    def mend(self):
        """Start or wake each server, and wait until all are ready and have noted each other's addresses."""
        for server in self.servers:
            if server.process is None or server.process.poll() is not None:
                server.start()
            server.send(signal.SIGCONT)
        for server in self.servers:
            until(lambda server=server: self._is_ready(server), server.output, 120)

    def _is_ready(self, server):
        with suppress(ClientError, FileNotFoundError):
            client = SyncClient(Connection(server.url, **self._connection), patience=0)
            client.transfer("GET", "/v1/agent/health/ready")
            return (server.folder / server.name / "other-servers").read_text().count("\n") == len(self.servers) - 1
        return False


def silence(server):
    server.send(signal.SIGSTOP)


def kill(server):
    server.kill()


@contextmanager
def tab(browser, cluster, url, **options):
    """A tab in a new profile. An error in its scripts fails the test, and the cluster is whole again afterwards."""
    errors = []
    try:
        with browser.new_context(base_url=f"{url}/ui/", **options) as context:
            page = context.new_page()
            page.on("pageerror", lambda error: errors.append(str(error)))
            yield page
    finally:
        cluster.mend()
    assert errors == []


def sign_in(page, secret):
    page.get_by_label("Token").fill(secret)
    page.get_by_role("main").get_by_role("button", name="Sign in", exact=True).click()


def open_volumes(page, secret):
    page.goto("#/volumes")
    page.get_by_label("Keep it until this tab is closed").check()
    sign_in(page, secret)
    shows(page, "db")


def shows(page, volume):
    expect(page.locator("tbody").get_by_role("link", name=volume, exact=True)).to_be_visible()


def says(page, text):
    expect(page.locator(".banner", has_text=text)).to_be_visible()
