"""What `volstore setup restart` renews and restarts, with a stand-in for systemd."""

import shutil
import subprocess
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from volstore import shipped
from volstore.cli.operator import host_restart
from volstore.hosts.plugins.replicated import setup as replicated
from volstore.setup.machine import Machine
from volstore.terminal.output import Failed

UNITS = ("volstore.service", "volstore-dir.service", "volstore-node.service")


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = SimpleNamespace(machine=Machine(tmp_path), systemd=Mock(), restarted=[], plugin=Mock())

    def systemctl(_, verb, *words):
        host.restarted += words if verb == "try-restart" else ()
        return "\n".join(f"{unit} loaded" for unit in UNITS if unit in words)

    monkeypatch.setattr(host_restart, "Systemd", lambda _: host.systemd)
    monkeypatch.setattr(host_restart, "output_of", systemctl)
    monkeypatch.setattr(host_restart, "program_for_units", Mock())
    monkeypatch.setattr(host_restart, "plugin_setups", lambda: {"p": host.plugin})
    monkeypatch.setattr(host_restart, "_POLICY", str(policy := tmp_path / "policy"))
    monkeypatch.setenv("DPKG_MAINTSCRIPT_NAME", "postinst")
    policy.write_text('#!/bin/sh\ncase "$*" in "volstore restart" | "volstore-dir restart") exit 101; esac\nexit 104\n')
    policy.chmod(0o755)
    (tmp_path / "node").mkdir()
    return host


@pytest.mark.parametrize(
    ("files", "installs", "adjusts"),
    [(["node.toml"], False, False), (["admin-token"], True, False), (["node.toml", "node/token"], True, True)],
)
def test_only_a_host_from_setup_gets_new_files_even_if_restarts_are_forbidden(host, tmp_path, files, installs, adjusts):
    for name in files:
        (tmp_path / name).touch()
    host_restart.restart_host(host.machine)
    calls = host.systemd.install, host.systemd.adjust_host, host.plugin.adjust_host
    assert ([call.called for call in calls], host.restarted) == ([installs, adjusts, adjusts], [UNITS[2]])


def test_a_person_is_not_bound_by_the_policy_and_is_told_of_each_failed_step(host, tmp_path, monkeypatch):
    monkeypatch.delenv("DPKG_MAINTSCRIPT_NAME")
    for name in ("node.toml", "node/token"):
        (tmp_path / name).touch()
    host.systemd.adjust_host.side_effect = OSError(28, "No space left", "/drop-in")
    with pytest.raises(Failed, match=r"/drop-in: No space left\n.*the server wasn't restarted"):
        host_restart.restart_host(host.machine)
    assert host.restarted == list(UNITS[1:])


def test_a_host_with_copies_gets_the_filter_of_lvm_and_the_order_after_its_vpn(tmp_path, monkeypatch):
    machine, steps = Machine(None), Mock()
    machine.etc = tmp_path
    monkeypatch.setattr(replicated.lvm_filter, "add", steps.filter)
    monkeypatch.setattr(replicated, "stop_agent_before_vpn", steps.order)
    replicated.adjust_host(machine)
    assert steps.mock_calls == []
    (tmp_path / "replicated.toml").write_text('address = "10.0.0.1"\ngroup = "vg"\npool = "p"\n')
    replicated.adjust_host(machine)
    assert steps.mock_calls == [("filter", (), {}), ("order", (machine, "10.0.0.1"), {})]


@pytest.mark.skipif(not shutil.which("perl"), reason="there is no perl")
def test_needrestart_spares_only_the_server():
    (file,) = (file for file in shipped.files() if "needrestart" in file.path.parts)
    ask = "my %nrconf; eval do { local $/; <STDIN> }; die $@ if $@; my $o = $nrconf{override_rc};"
    ask += 'for my $unit (@ARGV) { print "$unit=$o->{$_}" for grep { $unit =~ /$_/ } keys %$o }'
    assert subprocess.check_output(["perl", "-e", ask, *UNITS], input=file.text, text=True) == "volstore.service=0"


@pytest.mark.parametrize(("code", "restarted"), [(0, list(UNITS[1:])), (101, [])])
def test_a_policy_without_a_first_line_for_its_interpreter_is_obeyed(host, tmp_path, code, restarted):
    """Many images make that file with `echo exit 0`, which a shell runs, although the kernel doesn't."""
    (tmp_path / "policy").write_text(f'[ "$1" != volstore ] || exit 101\nexit {code}\n')
    host_restart.restart_host(host.machine)
    assert host.restarted == restarted
