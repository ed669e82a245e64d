"""The lab of tests/real_hosts, whose server has the time-outs, TLS and access control that `volstore setup`
installs."""

import uuid

from tests.bench.installed import NODE_RULES
from tests.real_hosts.lab import HUB, Lab, until
from volstore.agent.config import SETUP_RAFT_MULTIPLIER
from volstore.drill.targets.security import Security
from volstore.formats.toml import toml

_CA, _TOKEN = "/etc/volstore/ca.pem", "/etc/volstore/token"
_COMMAND = f'#!/bin/sh\nVOLSTORE_CACERT={_CA} VOLSTORE_TOKEN=$(cat {_TOKEN}) exec /usr/bin/volstore "$@"\n'


class InstalledLab(Lab):
    def __init__(self, root, directory):
        self._security = Security(directory)
        self._token = self._security.access.token
        (directory / ".curlrc").write_text(
            f'cacert "{self._security.ca_file}"\nheader "X-Nomad-Token: {self._token}"\n'
        )
        super().__init__(root, directory)
        self.servers = [f"https://{HUB}:4646"]

    def _environment(self):
        return super()._environment() | self._security.variables

    def start_server(self, settings=""):
        own = {"raft_multiplier": SETUP_RAFT_MULTIPLIER, "tls_http": True, "acl_enabled": True}
        super().start_server(
            toml("As setup installs it.", self._security.settings("hub", HUB) | own).decode() + settings
        )
        self.api("PUT", "/v1/acl/bootstrap", {"BootstrapSecret": self._token})

    def _wait_for_leader(self):
        asking = ["curl", "-sf", "-m", "10", f"{self.servers[0]}/v1/status/leader"]
        until(lambda: self._run(asking).returncode == 0, "the server leads", 180)

    def join(self, hosts, settings=""):
        for host in hosts:
            node_id = uuid.uuid4()
            self.api("PUT", f"/v1/acl/policy/node-{node_id}", {"Name": f"node-{node_id}", "Rules": NODE_RULES})
            host.sh(f"install -d -m 700 /var/lib/volstore/node; echo {node_id} > /var/lib/volstore/node/node-id")
            host.write(_CA, self._security.ca_file.read_text())
            host.write(_TOKEN, self._token, "600")
            host.write("/usr/local/bin/volstore", _COMMAND, "755")
        super().join(hosts, f'ca_file = "{_CA}"\ntoken_file = "{_TOKEN}"\n{settings}')
