"""The main job, with real processes. `make lowest` runs this file on the lowest declared versions of the libraries, so
it imports no tool that only tests use."""

import json
import time
import tomllib

import pytest
from joserfc import jwk, jwt
from packaging.requirements import Requirement

from tests.releases import trees

PAYLOAD = {
    "ID": "volume-id1",
    "Name": "volume id1",
    "Namespace": "default",
    "ExternalID": "volume-id1",
    "Topologies": [{"foo": "bar"}],
    "AccessMode": "multi-node-single-writer",
    "AttachmentMode": "file-system",
    "PluginID": "plugin-id1",
}
"""The sample of the Volumes API page."""
PATH = "/v1/volume/csi/volume-id1"

pytestmark = pytest.mark.xdist_group("main job")


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    """A server with access control and encryption, and its management token."""
    folder = tmp_path_factory.mktemp("server")
    trees.volstore(trees.HERE, folder, "keys", "create", "keys")
    flags = ["--acl-enabled", "--encryption-key-file", "keys", "--backup-key-file", "keys", "--min-heartbeat-ttl", "1h"]
    with trees.server(trees.HERE, folder, *flags) as server:
        token = server.ask("POST", "/v1/acl/bootstrap")[1]["SecretID"]
        report = {"Name": "n1", "CSINodePlugins": {"plugin-id1": {"PluginID": "plugin-id1", "Healthy": True}}}
        assert server.ask("PUT", "/v1/node/00000001-1111-2222-3333-000000000001", report, token)[0] == 200
        yield server, token
        assert "Warning" not in (folder / "server.log").read_text()


@pytest.mark.main_job
def test_the_samples_of_the_page(running):
    server, token = running
    assert server.ask("PUT", PATH, PAYLOAD, token)[0] == 200
    (listed,) = server.ask("GET", "/v1/volumes?type=csi&prefix=volume", token=token)[1]
    for shown in (listed, server.ask("GET", PATH, token=token)[1]):
        assert {name: shown[name] for name in PAYLOAD} == PAYLOAD
    assert server.ask("DELETE", PATH, PAYLOAD, token)[0] == 200
    assert server.ask("GET", PATH, token=token)[0] == 404


def test_a_large_register_and_the_command_line(running):
    server, token = running
    ids = [f"large-{number:03}" for number in range(400)]
    volumes = [{**PAYLOAD, "ID": id, "ExternalID": id, "Context": {"filler": "x" * 1000}} for id in ids]
    assert server.ask("PUT", f"/v1/volume/csi/{ids[0]}", {"Volumes": volumes}, token)[0] == 200

    def cli(*arguments):
        variables = {"VOLSTORE_ADDR": f"http://127.0.0.1:{server.port}", "VOLSTORE_TOKEN": token}
        return trees.volstore(trees.HERE, server.folder, *arguments, XDG_CONFIG_HOME=str(server.folder), **variables)

    matching = json.loads(cli("volume", "status", "-json", '-filter=ID matches "^large-39[0-9]$"'))
    assert [one["ID"] for one in matching] == ids[390:]
    assert ids[-1] in cli("volume", "status", "-force-color")
    assert "  register  " in cli("volume", "--help-all")
    cli("operator", "snapshot", "save", "backup.snap")
    cli("volume", "deregister", ids[0])
    cli("operator", "snapshot", "restore", "--yes", "backup.snap")
    assert ids[0] in cli("volume", "status", ids[0])
    assert b"volstore_up{" in server.ask("GET", "/v1/metrics?format=prometheus", token=token)[1]


@pytest.mark.parametrize(
    ("algorithm", "kind", "size"), [("RS256", "RSA", 2048), ("ES256", "EC", "P-256"), ("EdDSA", "OKP", "Ed25519")]
)
@pytest.mark.filterwarnings("ignore:EdDSA is deprecated")
def test_a_login_with_a_long_token(running, algorithm, kind, size):
    server, token = running
    key = jwk.generate_key(kind, size)
    config = {"JWTValidationPubKeys": [key.as_pem(private=False).decode()], "SigningAlgs": [algorithm]}
    method = {"Name": kind, "Type": "JWT", "TokenLocality": "local", "MaxTokenTTL": "1h", "Config": config}
    assert server.ask("POST", "/v1/acl/auth-method", method, token)[0] == 200
    assert server.ask("POST", "/v1/acl/binding-rule", {"AuthMethod": kind, "BindType": "management"}, token)[0] == 200

    claims = {"sub": "ci", "iat": int(time.time()), "exp": int(time.time()) + 3600}
    claims["groups"] = [f"group-{number:034}" for number in range(200)]
    signed = jwt.encode({"alg": algorithm}, claims, key, algorithms=[algorithm])
    status, login = server.ask("POST", "/v1/acl/login", {"AuthMethodName": kind, "LoginToken": signed})
    assert status == 200, login
    assert server.ask("GET", "/v1/acl/tokens", token=login["SecretID"])[0] == 200


def test_the_lock_of_lowest_versions_pins_each_declared_floor():
    project = tomllib.loads((trees.HERE / "pyproject.toml").read_text())["project"]
    lines = (trees.HERE / ".ci/lowest.lock").read_text().splitlines()
    pins = dict(line.split()[0].split("==") for line in lines if line[0].isalpha())
    for library in map(Requirement, [*project["dependencies"], *project["optional-dependencies"]["s3"]]):
        (floor,) = (one.version for one in library.specifier if one.operator in (">=", "=="))
        assert Requirement(f"{library.name}=={floor}").specifier.contains(pins[library.name]), library
