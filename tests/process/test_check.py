"""`volstore agent --check` refuses what a start refuses, beside a running server, and changes nothing."""

import errno
import os
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest

from tests.hosts.csi.world import needs_root
from tests.process.sites import a_site, restart
from volstore.agent.config import ConfigError, load
from volstore.registry.server.config.check import check
from volstore.registry.server.config.keys import create_keys
from volstore.setup.services import Processes
from volstore.tls.certificates import Role, create_authority, create_certificate


def agent(*arguments):
    command = [sys.executable, "-m", "volstore", "agent", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    return done.returncode, done.stdout + done.stderr


def refusal(file=None, **flags):
    try:
        check(load(flags, {}, hostname="h", config_file=file and str(file))[0])
    except ConfigError as error:
        return str(error)
    return ""


def test_the_check_and_a_start_refuse_the_same_settings():
    with a_site() as site, socket.create_server(("127.0.0.1", 0)) as other:
        site.done(*site.server("s1"))
        file, own = site.folder / "s1/volstore.toml", f"127.0.0.1:{site.ports['s1']}"
        create_keys(site.folder / "keys")
        wrong = [
            ("tls_crl_file", "/nowhere.pem", "/nowhere.pem"),
            ("backup_key_file", "/nowhere.keys", "/nowhere.keys"),
            ("encryption_key_file", f"{site.folder}/keys", "the data directory can't be used"),
            ("cluster_id", "0123456789abcdef", "belongs to cluster"),
            ("audit_file", "/nowhere/audit", "/nowhere/audit"),
            ("http_addr", f"127.0.0.1:{other.getsockname()[1]}", "Address already in use"),
            ("raft_addr", own, "http_addr"),
        ]
        files, pid = site.files("s1"), Processes(site.folder / "s1").running("volstore")
        assert agent("--check", "--config", file)[0] == 0
        code, said = agent("--check", "--config", file, "--notify-program", "/nowhere")
        assert (code, "notify_program /nowhere is no file" in said) == (2, True)
        code, said = agent("--check", "--config", file, "--tls-ca-key-file", "/nowhere.pem")
        assert (code, "certificate_not_renewed" in said, "/nowhere.pem" in said) == (0, True, True), said
        assert refusal(file, http_names=["new.example"], audit_file=f"{site.folder}/s1/audit") == ""
        assert "is no directory" in refusal(file, data_dir=f"{file}/data")
        for setting, value, why in wrong:
            said = refusal(file, **{setting: value})
            assert (why in said, "A lost disk" in said) == (True, False), said
        assert (site.files("s1"), Processes(site.folder / "s1").running("volstore")) == (files, pid)

        Processes(site.folder / "s1").stop("volstore")
        assert refusal(file) == ""
        for setting, value, why in wrong:
            code, said = agent("--config", file, f"--{setting.replace('_', '-')}", value)
            assert (code != 0, why in said) == (True, True), said

        restart(site, "s1", 'notify_program = "/nowhere"\n')
        assert any("notify_program /nowhere is no file" in problem for problem in site.problems("s1"))


@pytest.mark.parametrize("folder", ["journal", "snapshots"])
def test_the_check_and_a_start_name_the_cure_for_a_damaged_disk(folder):
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done("operator", "compact", "--forget-past")
        Processes(site.folder / "s1").stop("volstore")
        for number, is_damage in ((errno.EIO, True), (errno.EACCES, False)):
            with mock.patch("cluster.storage.replay.read_segment", side_effect=OSError(number, "refused")):
                said = refusal(site.folder / "s1/volstore.toml")
            assert ("refused" in said, "A lost disk" in said) == (True, is_damage), said
        for file in (site.folder / "s1/data" / folder).iterdir():
            file.write_bytes(bytes(20) + file.read_bytes()[20:])
        for check_only in (["--check"], []):
            code, said = agent(*check_only, "--config", site.folder / "s1/volstore.toml")
            assert (code != 0, "A lost disk" in said) == (True, True), said


ANY_PORTS = {"http_addr": "127.0.0.1:0", "raft_addr": "127.0.0.1:0"}


def test_a_check_before_the_first_start_makes_no_directory(tmp_path):
    assert refusal(data_dir=f"{tmp_path}/new/data", audit_file=f"{tmp_path}/new/data/audit", **ANY_PORTS) == ""
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("can_renew", [True, False])
def test_an_expired_certificate_passes_only_if_the_start_would_renew_it(tmp_path, can_renew):
    then = datetime.now(UTC) - timedelta(days=400)
    ca = create_authority(tmp_path, now=then)
    own = create_certificate(tmp_path, Role.SERVER, "h", ca=ca.certificate, ca_key=ca.key, now=then)
    files = {"ca": ca.certificate, "cert": own.certificate, "key": own.key} | ({"ca_key": ca.key} if can_renew else {})
    before = own.certificate.read_bytes()
    why = refusal(data_dir=f"{tmp_path}/data", **ANY_PORTS, **{f"tls_{name}_file": str(files[name]) for name in files})
    assert (why == "", "expired" in why, own.certificate.read_bytes()) == (can_renew, not can_renew, before)


@needs_root
def test_root_checks_with_the_rights_of_the_servers_user():
    with a_site() as site:
        data, keys = site.folder / "data", site.folder / "keys"
        data.mkdir()
        create_keys(keys)
        for path in (site.folder, data):
            os.chown(path, 65534, 65534)
        arguments = ("--check", "--data-dir", data, "--backup-key-file", keys)
        arguments += ("--http-addr", "127.0.0.1:0", "--raft-addr", "127.0.0.1:0")
        code, said = agent(*arguments)
        assert (code, str(keys) in said) == (2, True), said
        os.chown(keys, 65534, 65534)
        code, said = agent(*arguments)
        assert code == 0, said


@needs_root
def test_a_check_imports_nothing_as_the_servers_user():
    """That user may be unable to read Python's or volstore's files, as when they are in root's home."""
    watching = (
        "import os, sys; from volstore.cli import main;"
        "sys.addaudithook(lambda event, values: event == 'import' and os.getuid() and print('imported', values[0]));"
        "sys.exit(main(sys.argv[1:]))"
    )
    with a_site() as site:
        ca = create_authority(site.folder, now=(now := datetime.now(UTC)))
        own = create_certificate(site.folder, Role.SERVER, "h", ca=ca.certificate, ca_key=ca.key, now=now)
        for path in (site.folder, *site.folder.iterdir()):
            os.chown(path, 65534, 65534)
        command = [sys.executable, "-c", watching, "agent", "--check", "--name=h", f"--data-dir={site.folder}"]
        command += [f"--tls-ca-file={ca.certificate}", f"--tls-ca-key-file={ca.key}"]
        command += [f"--tls-cert-file={own.certificate}", f"--tls-key-file={own.key}"]
        command += ["--http-addr=127.0.0.1:0", "--raft-addr=127.0.0.1:0"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)
    assert (done.returncode, "imported" in done.stdout) == (0, False), done.stdout + done.stderr
