"""`volstore setup node --lvm`, on a model of LVM."""

import click
import pytest

from volstore.hosts.plugins.lvm.controller import LOCAL_KEY, SHARED_KEY
from volstore.hosts.plugins.lvm.setup import from_options
from volstore.setup.machine import Machine
from volstore.setup.services import MARK
from volstore.terminal.output import Failed


def checked(tmp_path, name="vg", *, shared):
    (storage,) = from_options(Machine(tmp_path / "node"), [name], shared=shared)
    storage.check()
    return storage


@pytest.mark.parametrize("names", [[], ["/dev/sda"], ["-vg"], ["a b"], ["v" * 49], [""]])
def test_bad_options_are_refused(names):
    with pytest.raises(click.UsageError):
        from_options(Machine(None), names, shared=True)


def test_a_missing_group_is_refused_with_those_that_exist(model, tmp_path):
    with pytest.raises(
        Failed, match=r"no volume group san \(it has vg\).*vgcreate --metadatasize 16m san DISK` on one host"
    ):
        checked(tmp_path, "san", shared=True)


@pytest.mark.parametrize(
    ("shared", "segments", "said"),
    [
        (True, {SHARED_KEY: "uuid-2"}, "these hosts don't share its disks"),
        (True, {LOCAL_KEY: "pool"}, "of its own"),
        (False, {SHARED_KEY: "uuid-2"}, "this one isn't shared"),
    ],
)
def test_a_group_that_disagrees_with_another_nodes_is_refused(model, tmp_path, shared, segments, said):
    with pytest.raises(Failed, match=said):
        checked(tmp_path, shared=shared).prepare({"other": segments})
    assert (model.writes, (tmp_path / "node").exists()) == ([], False)


def test_setup_writes_one_file_that_its_removal_finds_and_leaves_the_group_to_the_plugin(model, tmp_path):
    storage = checked(tmp_path, shared=True)
    assert not storage.prepare({"other": {SHARED_KEY: "uuid-1"}})
    assert [file.read_text() for file in storage.files()] == [f"OPTIONS=--shared\n{MARK}"]
    assert model.writes == []
    assert checked(tmp_path, shared=False).prepare({})


@pytest.mark.parametrize(("place", "warns"), [("host3/rport-3:0-1/sdb", True), ("ata1/sdb", False)])
def test_a_hosts_own_group_on_a_storage_network_gets_a_warning_also_through_multipath(
    model, tmp_path, monkeypatch, capsys, place, warns
):
    (tmp_path / place).mkdir(parents=True)
    (tmp_path / "block/dm-3/slaves/sdb").mkdir(parents=True)
    (tmp_path / "block/sdb").symlink_to(tmp_path / place)
    monkeypatch.setattr("volstore.hosts.plugins.lvm.setup._BLOCK_DEVICES", tmp_path / "block")
    model.disk = "/dev/dm-3"
    checked(tmp_path, shared=False)
    assert ("is reached over a storage network" in capsys.readouterr().err) == warns
