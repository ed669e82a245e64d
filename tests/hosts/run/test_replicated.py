"""Holds and `volstore run` obey the note of a replicated disk. A frozen ext4 stands for a frozen DRBD device."""

import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.frontends.helpers import run_hold
from tests.hosts.node.host.helpers import frozen, write_note
from tests.hosts.run.runs import Service, pair, resumed_without_servers, service  # noqa: F401  # fixtures
from volstore.hosts.node import doctor
from volstore.linux.process import proc_stat
from volstore.protocol.replica_notes import CLOSED, directory_of

pytestmark = needs_root
# ruff: noqa: F811

WRITES = 'echo $$ > $0.child; echo starts >> $0; while :; do echo x > "$VOLSTORE_PATH/data"; sleep 0.05; done'


@pytest.fixture
def note(pair, service):
    """Makes the service's volume a file system of its own, and changes its note on the first host."""
    image = service.fleet.driver_settings.volumes / f"{service.volume}.disk"
    subprocess.run(["mkfs.ext4", "-q", image, "4M"], check=True, capture_output=True)

    def change(**fields):
        write_note(directory_of(pair[0].socket), service.volume, **fields)

    change()
    yield change
    change()


def writer(service, host, *options, **more):
    run = service.start(host, *options, command=["sh", "-c", WRITES, str(service.folder / "log")], **more)
    service.reaches("a:holding", "starts")
    return run


def test_a_run_that_is_cut_off_drops_its_service_and_address_and_starts_again(pair, service, note, tmp_path_factory):
    if shutil.which("arping") is None:
        pytest.skip("there is no arping")
    host, other = pair[0], Service(service.fleet, "other", tmp_path_factory.mktemp("other"))
    service.fleet.volume("other")
    service.runs.append(bystander := other.start(host))
    other.reaches("a:holding", "a starts")
    network = "ip link add lan type veth peer name far; ip link set lan up; ip link set far up"
    prefix = ["unshare", "-n", "sh", "-ec", f'{network}; exec "$@"', "-"]
    run = writer(service, host, "--address=10.27.0.50/24@lan", prefix=prefix)
    command = Path(f"/proc/{service.child()}")

    def has_address():
        return b"10.27.0.50" in subprocess.check_output(["nsenter", "-t", str(run.pid), "-n", "ip", "address"])

    with frozen(host.user / service.volume):
        until(lambda: proc_stat.waits_for_storage(command), "the write waits")
        note(state=CLOSED, frozen=True, cut_off=True)
        until(lambda: "killed the command: this host reaches neither" in service.errors(), service.errors)
        assert not has_address()
        assert not proc_stat.living_threads(command)
    note()
    service.reaches("a:holding", "starts", "starts")
    assert has_address()
    bystander.send_signal(signal.SIGHUP)
    other.reaches("a:holding", "a starts", "a reloads")


@pytest.mark.parametrize("is_noted", [False, True])
def test_a_stall_is_no_failure_and_no_sickness(pair, service, note, tmp_path, is_noted):
    checks, down = tmp_path / "checks", tmp_path / "down"
    health = ("--health-interval=0.2s", "--health-retries=2", f"--health-cmd=! test -e {down} || ! echo >> {checks}")
    writer(service, pair[0], "--storage-timeout=2s", *health)
    service.start(pair[1])
    service.reaches("a:holding b:waiting", "starts")
    until(lambda: "check passes" in service.errors(), service.errors)
    with frozen(pair[0].user / service.volume):
        note(frozen=is_noted)
        down.touch()
        until(lambda: checks.exists() and len(checks.read_text()) > 25, service.errors)
        assert service.fleet.ask("GET", f"/v1/volume/csi/{service.volume}/problems") == []
    assert "stopping" not in service.errors()
    assert (service.queue(), service.log()) == ("a:holding b:waiting", ["starts"])


def test_a_run_that_got_no_processor_freezes_its_service_only_once_the_disk_is_frozen(pair, service, note):
    run = service.start(pair[0])
    service.reaches("a:holding", "a starts with ")
    with resumed_without_servers(run, service):
        for count in (2, 3):
            run.send_signal(signal.SIGHUP)
            until(lambda count=count: len(service.log()) == count, service.errors)
        assert "stood still" not in service.errors()
        note(frozen=True)
        until(lambda: "stood still: the command is frozen" in service.errors(), service.errors)
    note()
    run.send_signal(signal.SIGHUP)
    service.reaches("a:holding", "a starts with ", *["a reloads"] * 3)


def test_a_failing_check_counts_while_the_disk_works(pair, service, note):
    service.start(pair[0], "--health-interval=0.1s", "--health-start-period=0s", "--health-cmd=false")
    until(lambda: "stopping the command: its health check" in service.errors(), service.errors)


def test_no_hold_joins_the_mount_of_a_closed_disk(pair, service, note):
    host = pair[0]
    writer(service, host)
    note(state=CLOSED, frozen=True, why="it waits for a server")
    assert run_hold(host, Volume=service.volume, Wait=1).endswith("can't be used here now: it waits for a server")
    assert [finding.state for finding in doctor.copies(directory_of(host.socket))] == [doctor.PROBLEM]
    note()
    assert run_hold(host, Volume=service.volume).startswith(host.paths.base)
    run_hold(host, "end-hold", Volume=service.volume)


def test_a_revoked_replicated_disk_ends_only_its_own_turn(pair, service, note, tmp_path_factory):
    host, other = pair[0], Service(service.fleet, "elsewhere", tmp_path_factory.mktemp("other"))
    service.fleet.volume("elsewhere")
    service.runs.append(other.start(pair[1]))
    other.reaches("b:holding", "b starts")
    service.runs.append(other.start(host))
    other.reaches("b:holding a:waiting", "b starts")
    run = writer(service, host)
    with frozen(host.user / service.volume):
        note(state=CLOSED, frozen=True)
        service.fleet.ask("PUT", f"/v1/node/{host.id}/fence", {"Force": True})
        until(lambda: "killed the command: another host has taken" in service.errors(), service.errors)
    note(state=CLOSED)
    until(lambda: service.volstore("node", "fence", "--off", host.id).returncode == 0, host.text)
    note()
    service.reaches("a:holding", "starts", "starts")
    assert run.poll() is None
    assert "standby: this node was fenced" not in other.errors()
