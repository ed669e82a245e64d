"""The agent against a registry with TLS and access control."""

from pathlib import Path

import pytest

from tests.hosts.csi.fleet import SERVER_FLAGS, Fleet
from tests.hosts.csi.world import PLUGIN, contents, needs_root, until
from tests.process.certificates import authority, secured
from volstore.client import Connection, HttpError, SyncClient

pytestmark = needs_root


def test_with_tls_and_access_control_a_node_needs_a_token_once_and_a_policy_to_mount(tmp_path: Path) -> None:
    ca = authority(tmp_path / "ca")
    with secured(tmp_path, 1, ca) as servers:
        servers[0].flags += [*SERVER_FLAGS, "--acl-enabled"]
        fleet = Fleet(servers, attaches=True, needs_secret=True)
        try:
            fleet.identity = {"cacert": str(ca)}
            fleet.serve()
            fleet.identity["token"] = until(lambda: fleet.ask("POST", "/v1/acl/bootstrap"), "a token")["SecretID"]
            policy = {"Name": "joins", "Rules": 'node { policy = "write" }'}
            fleet.ask("PUT", "/v1/acl/policy/joins", policy)
            token = fleet.ask("PUT", "/v1/acl/token", {"Name": "n", "Type": "client", "Policies": ["joins"]})
            file = tmp_path / "token"
            file.write_text(token["SecretID"])

            host = fleet.host("h1")
            host.start_driver()
            host.start_agent("--ca-cert", str(ca), "--token-file", str(file))
            host.ready()
            executes = f"csi.{PLUGIN}.controller_calls"
            assert executes not in fleet.node(host.id)["Attributes"]  # it would get the volumes' secrets
            name, controls = f"node-{host.id}", 'plugin { policy = "write" }'
            fleet.ask("PUT", f"/v1/acl/policy/{name}", {"Name": name, "Rules": controls})
            file.unlink()
            host.kill_agent()  # from now on its own secret is enough
            host.start_agent("--ca-cert", str(ca))
            host.ready()
            fleet.volume()
            code, _, err = host.run("mount", "--wait", "0s", "db1", str(host.user / "db1"))
            assert code == 1
            assert (err.count("Permission denied"), f"a policy named {name} " in err) == (1, True), err
            rules = f'namespace "default" {{ capabilities = ["csi-mount-volume"] }}\n{controls}'
            fleet.ask("PUT", f"/v1/acl/policy/{name}", {"Name": name, "Rules": rules})
            assert (host.mount() / "data").read_text() == "precious"
            assert executes in fleet.node(host.id)["Attributes"]
            until(lambda: fleet.ask("GET", "/v1/volumes/usage")["Measured"], host.text)
            metrics = str(fleet.ask("GET", "/v1/metrics"))
            assert ("volume.used_bytes" in metrics, "db1" in metrics) == (True, False)
            joiner = SyncClient(Connection(servers[0].url, token=token["SecretID"], cacert=str(ca)), patience=0)
            for method, path in (("PUT", f"/v1/node/{host.id}/usage"), ("GET", "/v1/volumes/usage")):
                with pytest.raises(HttpError, match="Permission denied"):
                    joiner.request(method, path, {}, {} if method == "PUT" else None)
            host.unmount()
            assert not host.holds()
            assert "allocations_not_listed" not in host.text()
            assert not [path for path, text in contents(host.root).items() if token["SecretID"].encode() in text]
        finally:
            fleet.close()
