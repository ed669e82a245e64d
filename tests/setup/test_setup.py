"""`volstore setup --dir`, with real servers and a real node agent on loopback."""

import os
import re
import shutil
import signal
import socket
import ssl
import time
from dataclasses import replace
from datetime import UTC, datetime
from http.client import HTTPSConnection
from unittest import mock

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from tests.hosts.csi.world import needs_root, until
from tests.invitations import with_tokens
from tests.process.sites import a_site, node_body, status_of
from volstore.protocol.join_token import parse_join_token
from volstore.setup import machine as machine_module
from volstore.setup.services import Processes
from volstore.tls.certificates import names_of, read_certificates

pytestmark = pytest.mark.xdist_group("setup")
LIFETIME = 8


@pytest.fixture(scope="module")
def site():
    with a_site() as site:
        said = site.done(*site.server("s1"))
        assert "Keep the token for servers secret" in said
        site.printed = dict(re.findall(r"setup (server|node) --join (\S+)", with_tokens(said)))
        yield site


def test_setup_makes_no_join_token_for_a_pipe():
    with a_site() as site:
        for _ in range(2):
            code, said = site.run(*site.server("s1"), is_read=False)
            assert (code, "paste this token" in said, "setup token create" in said) == (0, False, True), said
        assert [token["Name"] for token in site.client().get("/v1/acl/tokens")] == ["server s1"]


def test_a_repeat_and_a_dry_run_change_no_file(site):
    before = site.files("s1")
    assert {path.stat().st_mode & 0o777 for path in before} == {0o600}
    assert "Wrote" not in site.done(*site.server("s1"))
    assert f"Would keep {site.folder}/s1/tls/ca-key.pem" in site.done(*site.server("s1", "--dry-run"))
    assert site.files("s1") == before
    for arguments, role in ((site.server("dry"), "server"), (site.node("dry", "--plugin", "dir"), "node")):
        said = site.done(*arguments, "--join", site.printed[role], "--dry-run")
        assert f"Would write {site.folder}/dry/ca.pem" in said
    assert not (site.folder / "dry").exists()


def test_expired_and_revoked_tokens_get_nothing(site):
    expired, revoked = site.token("server", "--ttl", "1ms"), site.token("server")
    listed = site.done("setup", "token", "list")
    gone = site.done("setup", "token", "revoke", revoked).split()[2]
    assert gone in listed
    assert gone not in site.done("setup", "token", "list")
    for token in (expired, revoked):
        assert "has expired, was revoked" in site.run("setup", "token", "revoke", f" {token}\r\n")[1]
        code, said = site.run(*site.server("late", "--join", token))
        assert (code, "has expired, was revoked" in said) == (1, True)
        assert {path.name for path in site.files("late")} == {"admin-token", "server-key.pem"}
    assert (
        status_of(site.client(secret=(site.folder / "late/admin-token").read_text().strip()), "GET", "/v1/nodes") == 403
    )


def test_a_token_serves_one_role_whatever_its_text_says(site):
    for_node, for_server = (parse_join_token(site.printed[role]) for role in ("node", "server"))
    assert site.run(*site.server("s9", "--join", for_node.text()))[0] == 2
    code, said = site.run(*site.server("s9", "--join", replace(for_node, role="server").text()))
    assert (code, "this takes a join token for servers" in said) == (1, True)
    assert status_of(site.client(secret=for_server.secret), "PUT", "/v1/join/node", {}, node_body()) == 403
    for request in (
        ("GET", "/v1/nodes"),
        ("GET", "/v1/operator/raft/configuration"),
        ("PUT", "/v1/join/token", {}, {"Role": "server", "TTL": "1h"}),
        ("PUT", "/v1/join/refresh", {}, {}),
        ("PUT", "/v1/acl/token/onetime"),
    ):
        assert status_of(site.client(secret=for_node.secret), *request) == 403


def test_a_nodes_certificate_names_only_its_id_and_a_name_has_one_machine(site):
    joining, body = site.client(secret=parse_join_token(site.printed["node"]).secret), node_body("s1")
    answer = joining.put("/v1/join/node", body)
    certificate = x509.load_pem_x509_certificate(answer["Certificate"].encode())
    assert names_of(certificate) == {f"node-{body['NodeID']}", "client.global.volstore"}
    uses = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(uses) == [ExtendedKeyUsageOID.CLIENT_AUTH]
    assert "PRIVATE" not in str(answer)
    assert status_of(joining, "PUT", "/v1/join/node", {}, node_body("S1")) == 409
    for wrong in ({"PublicKey": "none"}, {"NodeID": "server.global.volstore"}, {"Name": "a b"}, {"SecretID": ""}):
        assert status_of(joining, "PUT", "/v1/join/node", {}, node_body() | wrong) == 400
    own = site.client(secret=body["SecretID"])
    assert own.get("/v1/volumes", type="csi") == []
    assert status_of(own, "GET", "/v1/acl/tokens") == 403
    joining.put("/v1/join/node", node_body("h8"))
    path, report = f"/v1/node/{body['NodeID']}", {"Name": "s1", "SecretID": body["NodeSecretID"]}
    assert status_of(own, "PUT", path, {}, report | {"Name": "h8"}) == 409
    own.put(path, report)
    assert status_of(site.client(secret=body["NodeSecretID"]), "PUT", path, {}, report | {"Name": "H8"}) == 409
    twin = site.server("twin", "--join", site.printed["server"])
    code, said = site.run(*["S1" if word == "twin" else word for word in twin])
    assert (code, "S1 is a member already" in said) == (1, True)


def test_a_server_of_another_authority_gets_no_secret(site):
    token = parse_join_token(site.printed["server"])
    site.done("tls", "ca", "create", "--dir", site.folder / "other")
    (other,) = read_certificates(site.folder / "other/ca.pem")
    foreign = replace(token, pin=other.fingerprint(other.signature_hash_algorithm)).text()
    tokens = site.client().get("/v1/acl/tokens")
    code, said = site.run(*site.server("s8", "--join", foreign))
    assert (code, "another authority than the token pins" in said) == (1, True)
    code, said = site.run(*site.server("s1", "--join", foreign))
    assert (code, "belongs to another cluster" in said) == (1, True)
    # It shows the pinned authority, which is public, but has no certificate from it.
    ca = site.folder / "s1/ca.pem"
    own = ca.read_bytes()
    try:
        ca.write_bytes(own + (site.folder / "other/ca.pem").read_bytes())
        code, said = site.run(*site.server("s8", "--join", foreign))
    finally:
        ca.write_bytes(own)
    assert (code, "certificate" in said) == (1, True), said
    assert site.client().get("/v1/acl/tokens") == tokens


@pytest.mark.parametrize("given", ["", "5b78ea2c", "volstore-server-", "CUT"])
def test_a_damaged_token_is_named_as_such(site, given):
    code, said = site.run(*site.server("s7", "--join", given.replace("CUT", site.printed["server"][:-9])))
    assert (code, "join token" in said, site.printed["server"][20:40] in said) == (2, True, False)


def interrupted(site, arguments):
    """Run a command again and again, and end it after each new file. Returns what the last run printed."""
    write = machine_module.replace_private

    def write_and_end(path, content):
        is_new = not path.exists()
        write(path, content)
        if is_new:
            raise KeyboardInterrupt

    kept = {}
    for runs in range(20):
        with mock.patch.object(machine_module, "replace_private", write_and_end):
            code, said = site.run(*arguments)
        secrets = {path: content for path, content in site.files("k").items() if re.search("key|token", path.name)}
        assert kept.items() <= secrets.items()
        kept = secrets
        if code != 130:
            assert (code, runs > 3) == (0, True), said
            return said
    raise AssertionError("it never gets to its end")


@needs_root
def test_one_machine_becomes_server_and_node_though_each_step_is_interrupted():
    with a_site() as site:
        token = re.findall(r"setup node --join (\S+)", with_tokens(interrupted(site, site.server("k"))))[0]
        interrupted(site, site.node("k", "--join", token))
        assert "Plugin dir is healthy" in site.done(*site.node("k", "--plugin", "dir"))
        assert [node["Name"] for node in site.client("k").get("/v1/nodes")] == ["k"]
        site.done("acl", "token", "list", on="k")  # the context in use is the server's


def test_with_an_offline_authority_no_server_has_its_key():
    with a_site() as site:
        offline, joining = site.folder / "offline", ("--ca-cert", site.folder / "offline/ca.pem")
        site.done("tls", "ca", "create", "--dir", offline)
        for name in ("s1", "s2"):
            code, said = site.run(*site.server(name, *joining))
            assert code == 1
            signing = re.search(r"^  volstore (tls .*) server-public.pem$", said, re.MULTILINE)[1].split()
            site.done(*signing, site.folder / name / "tls/server-public.pem", "--dir", offline)
            shutil.copy(offline / f"server-{name}.pem", site.folder / name / "tls/server.pem")
            site.done(*site.server(name, *joining))
            joining = ("--join", site.token("server"))
        assert site.client("s2").get("/v1/status/peers") == sorted(
            f"127.0.0.1:{port + 1}" for port in site.ports.values()
        )
        assert list(site.folder.rglob("ca-key.pem")) == [offline / "ca-key.pem"]
        node = site.client(secret=parse_join_token(site.token("node")).secret)
        assert node.put("/v1/join/node", node_body())["Certificate"] == ""
        check_replacing_the_authority(site)


def check_replacing_the_authority(site):
    """A member takes a certificate of a new authority only after it has taken that authority."""
    new, own = site.folder / "new", site.folder / "s2"
    certificate, log = own / "tls/server.pem", own / "volstore.log"
    site.done("tls", "ca", "create", "--dir", new)
    files = ("--ca-cert", new / "ca.pem", "--ca-key", new / "ca-key.pem", "--public-key", certificate)
    site.done("tls", "cert", "create", "--server", "--name", "s2", *files, "--dir", new / "not/yet")
    old, serial = certificate.read_bytes(), served(site, "s2")
    renewed = (new / "not/yet/server-s2.pem").read_bytes()
    (own / "ca.pem").write_bytes((own / "ca.pem").read_bytes() + (new / "ca.pem").read_bytes())
    for number, (content, is_new) in enumerate(((renewed, False), (old, False), (renewed, True)), 1):
        certificate.write_bytes(content)
        os.kill(Processes(own).running("volstore"), signal.SIGHUP)
        until(lambda number=number: len(re.findall(r"\] reload", log.read_text())) == number, site.logs)
        assert (served(site, "s2") != serial) == is_new
    assert log.read_text().count("first add the authority") == 1


def test_no_stranger_makes_the_first_token():
    with a_site() as site:
        with mock.patch("volstore.setup.server.ServerSetup._bootstrap", side_effect=KeyboardInterrupt):
            assert site.run(*site.server("s1"))[0] == 130
        assert status_of(site.client(secret=""), "PUT", "/v1/acl/bootstrap") == 400
        site.done(*site.server("s1"))
        assert "join = [" in (site.folder / "s1/volstore.toml").read_text()  # with a lost disk it founds nothing


def end_of(file):
    return read_certificates(file)[0].not_valid_after_utc


def served(site, name):
    context = ssl.create_default_context(cafile=site.folder / name / "ca.pem")
    with (
        socket.create_connection(("127.0.0.1", site.ports[name])) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as secured,
    ):
        return secured.getpeercert()["serialNumber"]


def write_through_renewals(site, name, files):
    """Write on one connection, and open new ones, until all these certificates were replaced twice."""
    secret = (site.folder / name / "admin-token").read_text().strip()
    context = ssl.create_default_context(cafile=site.folder / name / "ca.pem")
    connection, serials = HTTPSConnection("127.0.0.1", site.ports[name], context=context), set()
    ends, limit = {file: set() for file in files}, time.monotonic() + 120
    try:
        connection.connect()
        first = connection.sock
        while len(serials) < 3 or any(len(seen) < 3 for seen in ends.values()):
            assert time.monotonic() < limit, site.logs()
            connection.request("PUT", "/v1/node/pool/load", "{}", {"X-Nomad-Token": secret})
            answer = connection.getresponse()
            assert (answer.status, answer.read(), connection.sock) == (200, b"", first)
            serials.add(served(site, name))
            for file, seen in ends.items():
                seen.add(end_of(file))
            time.sleep(0.05)
    finally:
        connection.close()


@needs_root
def test_certificates_renew_under_load_without_the_first_server_and_after_their_end():
    with a_site(VOLSTORE_TLS_CERT_LIFETIME=f"{LIFETIME}s") as site:
        tokens = dict(re.findall(r"setup (server|node) --join (\S+)", with_tokens(site.done(*site.server("s1")))))
        site.done(*site.node("h1", "--join", tokens["node"]))  # it gets to know the later servers by itself
        for name in ("s2", "s3"):
            site.done(*site.server(name, "--join", tokens["server"]))
        files = {name: site.folder / name / "tls/server.pem" for name in ("s1", "s2", "s3")}
        files["h1"] = site.folder / "h1/node/node.pem"
        until(lambda: (site.folder / "h1/node/servers").read_text().count("https") == 3, site.logs)

        write_through_renewals(site, "s2", files.values())
        assert not [log for log in site.folder.glob("s*/*.log") if "peer_lost" in log.read_text()]

        for name, service in (("s1", "volstore"), ("h1", "volstore-node")):
            site.kill(name, service)
        site.client("s2").put("/v1/node/pool/led", {})
        write_through_renewals(site, "s2", [files["s2"], files["s3"]])
        until(lambda: max(end_of(files["s1"]), end_of(files["h1"])) < datetime.now(UTC), "they end")
        site.done(*site.node("h1"))
        until(lambda: end_of(files["h1"]) > datetime.now(UTC), site.logs)
        site.done(*site.server("s1"))
        assert not [problem for problem in site.problems("s1") if "certificate" in problem]

        (site.folder / "s3/tls/ca-key.pem").unlink()
        files["h1"].unlink()
        for who in ("s3", "node h1"):
            wanted = f"{who} can't renew its certificate"
            until(lambda wanted=wanted: any(wanted in problem for problem in site.problems("s2")), site.logs)


def test_the_directory_plugin_is_started_only_if_it_is_asked_for(site):
    own = f"dir={site.folder}/dry/plugins/dir/csi.sock"
    said = [
        site.done(*site.node("dry", "--plugin", one), "--join", site.printed["node"], "--dry-run")
        for one in ("dir", own)
    ]
    assert ["volstore-dir" in one or "plugin dir" in one for one in said] == [True, False]
