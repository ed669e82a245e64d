"""The node agent's files name their version, and those of a newer agent stay untouched."""

import json
from contextlib import closing

import pytest

from volstore.hosts.node.host.state_dir import StateDirOwner, WrongStateDir, check
from volstore.hosts.node.reconcile.record import Record
from volstore.hosts.node.reconcile.record_store import RecordStore, RecordStoreError
from volstore.linux.mounts.mountinfo import MountTable

RECORD = Record(plugin_id="p", external_id="e", block=False, boot_id="b")


def test_a_record_names_its_version_and_a_newer_one_stops_the_agent(tmp_path):
    with closing(RecordStore(tmp_path)) as store:
        store.write(RECORD)
        (file,) = tmp_path.iterdir()
        assert json.loads(file.read_text())["version"] == 1
        assert store.load() == {RECORD.key: RECORD}

        file.write_text('{"version": 2, "layout": "another"}')
        (tmp_path / "0.json").write_text("{")
        with pytest.raises(RecordStoreError, match=r"version 2, .* a newer node agent wrote it"):
            store.load()
    assert {one.name for one in tmp_path.iterdir()} == {file.name, "0.json"}


def test_a_newer_state_directory_gets_no_new_identity(tmp_path):
    here, file = StateDirOwner(machine="m", base_dir="/b"), tmp_path / "place.json"
    check(tmp_path, here, MountTable([]))
    assert json.loads(file.read_text())["version"] == 1

    file.write_text('{"version": 2}')
    with pytest.raises(WrongStateDir, match=r"version 2, .* a newer node agent wrote it"):
        check(tmp_path, here, MountTable([]))
    assert file.read_text() == '{"version": 2}'
