"""Setup changes a server's settings however an editor has saved them."""

import tomllib
from unittest import mock

import pytest

from tests.saved import SAVED
from volstore.setup.machine import Machine
from volstore.setup.notify_program import set_program
from volstore.setup.server import ServerSetup
from volstore.setup.services import Processes

pytestmark = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


def test_the_program_for_notifications_is_replaced(save, tmp_path):
    (file := tmp_path / "volstore.toml").write_bytes(
        save('notify_program = "/bin/false"\nname = "s1"\ndata_dir = "d"\n')
    )
    with mock.patch.object(Processes, "reload"):
        set_program(tmp_path, "/bin/true", ["s1"])
    assert tomllib.loads(file.read_text()) == {"name": "s1", "data_dir": "d", "notify_program": "/bin/true"}


def test_the_first_server_joins_its_own_cluster_from_now_on(save, tmp_path):
    (file := tmp_path / "volstore.toml").write_bytes(save(f'acl_bootstrap_hash = "{"ab" * 32}"\nname = "s1"\n'))
    ServerSetup(Machine(tmp_path), mock.Mock(), "s1")._bootstrap(mock.Mock(http_advertise="a:1"), mock.Mock())
    assert tomllib.loads(file.read_text()) == {"name": "s1", "join": ["a:1"]}
