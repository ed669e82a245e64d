"""`volstore setup node --replicated`, on a model of LVM."""

import asyncio
import itertools
import socket
from types import SimpleNamespace

import click
import pytest

from tests.hosts.plugins.lvm.model import Volume
from tests.hosts.plugins.replicated.model import ADDRESS, MIB
from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import setup as lvm_setup
from volstore.hosts.plugins.lvm.group import POOL
from volstore.hosts.plugins.replicated import host, pool_file, setup
from volstore.protocol.replica_notes import Note
from volstore.setup.services import is_marked
from volstore.terminal.output import Failed


def assert_refused(fresh, said, *arguments, **options):
    with pytest.raises((Failed, click.UsageError), match=said):
        fresh.set_up(*arguments, **options)
    assert (fresh.writes, fresh.machine.etc.exists()) == ([], False)


@pytest.mark.parametrize(
    ("storage", "address", "said"),
    [
        (None, ADDRESS, "needs --replicated"),
        ("", ADDRESS, "no usable name"),
        ("/dev/sdb", ADDRESS, "vgcreate vg0 /dev/sdb"),
        ("50", ADDRESS, "at least 256 MiB"),
        ("1,5GiB", ADDRESS, "not a size"),
        ("900PiB", ADDRESS, "give a smaller size"),
        ("other", ADDRESS, "no volume group other"),
        ("vg", "host-a", "no IP address"),
        ("vg", "127.0.0.1", "other hosts can't"),
        ("vg", "10.0.0.99", "doesn't have 10.0.0.99"),
    ],
)
def test_bad_options_are_refused_before_anything_is_written(fresh, storage, address, said):
    assert_refused(fresh, said, storage, address)


@pytest.mark.parametrize("address", ["100.64.0.1", "fd00::1", "203.0.113.5"])
def test_a_repeated_setup_keeps_the_address_and_changes_nothing(fresh, address):
    before = fresh.set_up("vg", address).settings, list(fresh.writes)
    assert (fresh.set_up("vg", None).settings, fresh.writes) == before
    assert all(map(is_marked, fresh.storage().files()))


def test_the_address_is_that_towards_the_servers_of_the_token_or_of_the_node(fresh):
    assert_refused(fresh, "replicate to 127.0.0.1", "vg", None, token=SimpleNamespace(servers=("127.0.0.1:4646",)))
    fresh.machine.etc.mkdir()
    (fresh.machine.etc / "node.toml").write_text('servers = ["https://127.0.0.1:4646"]\n')
    with pytest.raises(Failed, match=r"replicate to 127\.0\.0\.1"):
        fresh.set_up("vg", None)


def test_a_host_with_another_drbd_is_refused(fresh, tmp_path):
    (tmp_path / "proc-drbd").write_text("version: 9.2.8 (api:2/proto:86-122)\n")
    assert_refused(fresh, "needs 8.4")
    (tmp_path / "multi-user.target.wants").mkdir()
    (tmp_path / "multi-user.target.wants/drbd.service").touch()
    assert_refused(fresh, "systemctl disable")


def test_a_taken_port_is_refused_if_volumes_get_it_soon(monkeypatch, capsys):
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as listener:
        monkeypatch.setattr(host, "PORTS", [listener.getsockname()[1]])
        host.check_ports()
        assert capsys.readouterr().err == ""
    with socket.create_server(("::", 0), family=socket.AF_INET6) as listener:
        monkeypatch.setattr(host, "PORTS", ports := [listener.getsockname()[1]])
        host.check_ports()
        assert f"listens on port {ports[0]}" in capsys.readouterr().err
        monkeypatch.setattr(host, "_FIRST_PORTS", ports)
        with pytest.raises(Failed, match="move that program"):
            host.check_ports()


def test_a_host_that_cannot_run_the_tunnel_is_refused(fresh, monkeypatch):
    monkeypatch.setattr(host.wireguard, "why_unfit", lambda: "the program wg is missing")
    assert_refused(fresh, "needs a tunnel, but the program wg is missing")


def test_a_host_of_an_earlier_release_can_change_its_storage_without_the_tunnel(fresh, monkeypatch):
    before = fresh.set_up().settings
    monkeypatch.setattr(host.wireguard, "why_unfit", lambda: "the kernel has no IPv6")
    monkeypatch.setattr(host, "_is_taken", lambda port: pytest.fail("such a kernel has no sockets of IPv6"))
    assert fresh.set_up().settings == before


def test_the_two_plugins_never_share_a_group(fresh):
    assert_refused(fresh, "can't share", group_names=["vg"])
    fresh.volumes[POOL] = Volume(MIB, ["volstore"], "thin-pool")
    assert_refused(fresh, "is set up with --lvm")
    fresh.volumes.clear()
    with pytest.raises(Failed, match="is set up with --replicated"):
        lvm_setup.LvmStorage(fresh.set_up().machine, "vg", shared=False).check()


def test_a_setup_that_was_killed_after_any_command_can_be_repeated(fresh):
    for commands in itertools.count(1):
        fresh.dies_after, fresh.tags, fresh.volumes = commands, [], {}
        try:
            fresh.set_up()
            break
        except Failed:
            fresh.dies_after = None
        made = fresh.set_up().volumes[POOL]
        assert (made.when_full, made.is_skipped) == ("error", True)
    assert commands > 4


def test_the_address_changes_under_copies_and_the_storage_does_not(fresh):
    assert fresh.set_up("vg", "10.0.0.12").set_up().settings.address == ADDRESS
    asyncio.run(fresh.provide(may_create=True))
    before = fresh.settings.pool, list(fresh.writes)
    assert fresh.set_up(None, "10.0.0.12").settings.address == "10.0.0.12"
    assert (fresh.settings.pool, fresh.writes) == before
    with pytest.raises(Failed, match="can't change while it has copies"):
        fresh.set_up("256MiB", None)


def test_the_file_is_allocated_and_grows_with_its_data_and_never_shrinks(tmp_path):
    (file := tmp_path / "file").write_bytes(b"data")
    pool_file.allocate(file, 2 * MIB)
    assert (file.stat().st_blocks * 512 >= 2 * MIB, file.read_bytes()[:5]) == (True, b"data\0")
    with pytest.raises(Refusal, match=r"can't shrink.*2MiB"):
        pool_file.check_size(file, MIB)


def test_a_larger_file_alone_restarts_nothing(fresh, monkeypatch):
    async def make_pool(storage):
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("ab") as sparse:
            sparse.truncate(storage._size)
        return "pool"

    def restarts(size, address):
        storage = fresh.storage(size, address)
        return storage.prepare({}), storage.has_only_grown

    file = fresh.machine.lib / "replicated.img"
    monkeypatch.setattr(setup.ReplicatedStorage, "_make_pool", make_pool)
    assert restarts("256MiB", ADDRESS) == (False, False)
    assert restarts("300MiB", ADDRESS) == (False, True)
    assert restarts("300MiB", ADDRESS) == restarts("400MiB", "10.9.9.9") == (True, False)


def test_a_removal_stops_the_devices_and_keeps_the_data(fresh, tmp_path, monkeypatch):
    assert setup.stopping_steps(fresh.machine) == []
    asyncio.run(fresh.set_up().provide(may_create=True))
    fresh.note()
    monkeypatch.setattr(Note, "device", tmp_path)
    fresh.ran.clear()
    step, of_tunnel = setup.stopping_steps(fresh.machine)
    step.do()
    of_tunnel.do()
    assert (fresh.ran[0], list(fresh.mapper.iterdir()), len(fresh.volumes)) == ("drbdsetup", [], 3)


def test_setup_can_be_repeated_on_a_host_that_has_lost_its_address(fresh, monkeypatch):
    fresh.set_up()
    monkeypatch.setattr(host.routes, "has_address", lambda address: False)
    assert fresh.set_up("vg", None).settings.address == ADDRESS


def test_a_rehearsal_never_changes_the_kernel(fresh):
    assert_refused(fresh, "needs --replicated", None, None, reset_on_failure=True)
    assert_refused(fresh, "can't work with --dir", reset_on_failure=True)
