"""The drill of a replicated volume, with its real writers in a folder. tests/machines runs it on DRBD."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import create_autospec

import pytest
from click.testing import CliRunner

from volstore.cli.drill import drill
from volstore.client import Client
from volstore.client.rows import Copy
from volstore.drill import replicated
from volstore.drill.targets.target import TargetError

SSH = 'export HOST=${3#root@}; exec sh -c "$4"'
# Each host has a folder for its copy. The service starts once that folder exists, and the other writer has ended.
VOLSTORE = """export VOLSTORE_PATH="$(dirname "$0")/$HOST"; shift 4
until [ -d "$VOLSTORE_PATH" ]; do sleep 0.02; done; exec flock --no-fork "$0" "$@"
"""


class Hosts:
    """Stands for the cluster and for the person. `damage` overwrites the first record of b's copy."""

    def __init__(self, folder):
        self.folder, self.damage = folder, ""
        self.state, self.after_fault = "current", "away"
        self.client = client = create_autospec(Client, instance=True)
        client.__aenter__.return_value, client.__aexit__.return_value = client, None
        client.request.return_value = [{"Obstacle": ""}] * 2
        client.copies.side_effect = lambda *_, **__: SimpleNamespace(copies=[Copy("a", "a", self.state)])
        client.find.return_value = [SimpleNamespace(id="somebody-elses")]
        (folder / "a").mkdir()
        self.program("ssh", SSH)
        self.program("volstore", VOLSTORE)

    def program(self, name, script):
        (self.folder / name).write_text(f"#!/bin/sh\n{script}")
        (self.folder / name).chmod(0o755)

    def obey(self, words):
        if "Now cut" in words:
            self.state = self.after_fault
            self.fail_over()
        elif "Now bring" in words:
            self.state = "current"

    def fail_over(self):
        """The writer on a ends at its next record, because its file takes no more."""
        (new := self.folder / "new").mkdir()
        os.link(self.folder / "a/records", new / "records")
        (self.folder / "a/full").symlink_to("/dev/full")
        (self.folder / "a/full").replace(self.folder / "a/records")
        with (new / "records").open("r+") as records:
            records.write(self.damage)
        new.rename(self.folder / "b")

    def failed_checks(self):
        result = asyncio.run(replicated.rehearse(None, ("a", "b"), self.folder, self.obey))
        return [check.name for check in result.checks if not check.passed]


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    hosts = Hosts(tmp_path)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(replicated, "Client", lambda connection: hosts.client)
    monkeypatch.setattr(replicated, "_LOOK_EVERY", 0.02)
    return hosts


def test_a_takeover_with_all_records_passes_and_only_the_scratch_volume_is_deleted(hosts):
    assert hosts.failed_checks() == []
    assert hosts.client.destroy.call_args.args == (hosts.client.create.call_args.args[0]["ID"],)
    hosts.client.destroy_kept.assert_not_called()


def test_a_lost_record_fails(hosts):
    hosts.damage = "x"
    assert hosts.failed_checks() == ["no synced record lost"]


def test_a_move_without_a_fault_is_no_takeover(hosts):
    hosts.after_fault = "current"
    assert hosts.failed_checks() == ["takeover"]


def test_the_wrong_host_is_told_of(hosts, monkeypatch):
    monkeypatch.setattr(replicated, "_WRONG_HOST_SECONDS", 0.0)
    copies = [Copy("a", "a", "current"), Copy("b", "b", "current")]
    hosts.client.copies.side_effect = lambda *_, **__: SimpleNamespace(copies=copies)

    def obey(words):
        if "Now cut" in words:
            copies[1] = Copy("b", "b", "away")

    (check,) = asyncio.run(replicated.rehearse(None, ("a", "b"), hosts.folder, obey)).checks
    assert (check.passed, check.detail) == (False, "b is away, and a goes on writing: the wrong host was broken")


def test_without_ssh_no_volume_is_made(hosts):
    hosts.program("ssh", "echo Permission denied; exit 255")
    with pytest.raises(TargetError, match="Permission denied"):
        hosts.failed_checks()
    hosts.client.create.assert_not_called()


def test_a_writer_that_cannot_start_ends_the_drill_and_leaves_no_volume(hosts):
    hosts.program("volstore", "echo no node agent >&2; exit 1")
    with pytest.raises(TargetError, match="the writer on a has ended"):
        hosts.failed_checks()
    assert (hosts.folder / "a.log").read_text() == "no node agent\n"
    hosts.client.destroy.assert_called_once()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("replicated-failover", "two different nodes"),
        ("replicated-failover --hosts a,a", "two different nodes"),
        ("replicated-failover --hosts a,../b", "two different nodes"),
        (f"replicated-failover --hosts {os.uname().nodename},other", "on another machine"),
        ("replicated-failover --hosts a,b --local 3", "takes only --hosts"),
        ("leader-kill --hosts a,b", "is only for"),
    ],
)
def test_wrong_arguments_are_refused(arguments, error):
    refused = CliRunner().invoke(drill, [*arguments.split(), "--dry-run"])
    assert (refused.exit_code, error in refused.output) == (2, True)
