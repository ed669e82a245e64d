"""Real servers from `volstore setup`: one name for all, a new token for a server, and the steps after a recovery."""

import os
import re
import shlex
import socket
import ssl
import subprocess
import sys
from pathlib import Path

from tests.process.sites import a_site, restart, status_of
from tests.waiting import wait_until
from volstore.setup.services import Processes
from volstore.tls.certificates import read_certificates

PAGE = Path(__file__).parents[2] / "docs/setups/cluster.md"
OWN = ("--host", "127.0.0.1")


def answers_as(site, server, name):
    context = ssl.create_default_context(cafile=site.folder / server / "ca.pem")
    with socket.create_connection(("127.0.0.1", site.ports[server]), 30) as connection:
        try:
            context.wrap_socket(connection, server_hostname=name).close()
        except ssl.SSLCertVerificationError:
            return False
    return True


def test_a_name_for_clients_reaches_later_servers_renewed_certificates_and_running_servers():
    with a_site() as site:
        site.done(*site.server("s1", *OWN, "--host", "registry.example"))
        site.done(*site.server("s2", "--join", site.token("server")), on="s2")
        assert all(answers_as(site, server, "registry.example") for server in ("s1", "s2"))
        assert not answers_as(site, "s2", "other.example")

        (certificate,) = (site.folder / "s2").rglob("server.pem")
        before = read_certificates(certificate)
        restart(site, "s2", 'tls_cert_lifetime = "2400h"\n')
        assert read_certificates(certificate) != before
        assert answers_as(site, "s2", "registry.example")

        settings, pid = site.folder / "s1/volstore.toml", Processes(site.folder / "s1").running("volstore")
        settings.write_text(settings.read_text().replace('["registry.example"]', '[\n  "registry.example", # all\n]'))
        site.done(*site.server("s1", *OWN, "--host", "other.example"))
        wait_until(lambda: answers_as(site, "s1", "other.example"))
        assert answers_as(site, "s1", "registry.example")
        assert Processes(site.folder / "s1").running("volstore") == pid


def test_a_name_that_no_certificate_can_have_is_refused_before_anything_is_written():
    with a_site() as site:
        for name in ("::1", "server.global.volstore", "a" * 65):
            code, said = site.run(*site.server("s1", *OWN, "--host", name))
            assert (code, "a further host must be a DNS name" in said, site.files("s1")) == (1, True, {})


def test_the_request_for_an_offline_signature_has_the_name():
    with a_site() as site:
        site.done("tls", "ca", "create", "--dir", site.folder / "safe")
        offline = ("--ca-cert", site.folder / "safe/ca.pem")
        _, said = site.run(*site.server("s1", *OWN, "--host", "registry.example", *offline))
        assert "--host 127.0.0.1 --host registry.example" in said


def replace_token(site, name):
    """Run the manual's lines on this server."""
    lines = re.search(r"## Replace a server's token\n.*?```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)[1]
    folder = site.folder / name
    lines = lines.replace("/etc/volstore", str(folder)).replace("setup server", f"setup server --dir {folder}")
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "XDG_CONFIG_HOME": str(folder)}
    done = subprocess.run(["sh", "-c", lines], env=variables, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr


def test_the_manual_replaces_a_servers_token():
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.server("s2", "--join", site.token("server")), on="s2")
        for name in ("s1", "s2", "s2"):
            old = site.client(name)
            replace_token(site, name)
            assert status_of(old, "GET", "/v1/acl/tokens", {}) == 403
            assert site.done("acl", "token", "list", on=name).count(f"server {name}") == 1
        restart(site, "s2")
        new = site.client("s2").connection.token
        site.done("server", "remove", "s2")
        assert status_of(site.client("s1", new), "GET", "/v1/acl/tokens", {}) == 403


def test_after_a_recovery_the_status_names_the_command_that_ends_the_lost_servers_tokens():
    with a_site() as site:
        site.done(*site.server("s1"))
        for name in ("s2", "s3"):
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        lost = site.client("s1", site.client("s2").connection.token)
        for name in ("s2", "s3", "s1"):
            site.kill(name)
        site.done("operator", "recover", "--yes", site.folder / "s1/data")
        site.done(*site.server("s1"))
        cures = re.findall(r"`volstore (server remove -- s\d)`", site.done("status"))
        assert set(cures) == {"server remove -- s2", "server remove -- s3"}, site.done("status")
        for cure in dict.fromkeys(cures):
            site.done(*shlex.split(cure))
        assert status_of(lost, "GET", "/v1/acl/tokens", {}) == 403
        assert site.client().get("/v1/operator/raft/configuration")["Former"] == []
        assert not [problem for problem in site.problems("s1") if "recovery" in problem]
