"""volstore-seal.service starts Python only if there may be something to seal."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest

from volstore.hosts.node.holds.hold_store import RUN, Hold, HoldKey, HoldStore
from volstore.hosts.node.settings import TABLE
from volstore.linux.mounts.mount_points import UNIT_DIRECTORIES

UNIT = Path(__file__).parents[2] / "deploy/systemd/volstore-seal.service"


def seals(root):
    line = re.search("ExecStart=(.*)", UNIT.read_text().replace("\\\n", " "))[1]
    line = line.replace("/opt/volstore/bin/volstore", "echo").replace(" /", f" {root}/")
    return subprocess.check_output(shlex.split(line), env={}, cwd="/") == b"node seal\n"


@pytest.mark.parametrize(
    ("file", "text", "has_work"),
    [
        ("/etc/fstab", "/dev/sda /var/lib/volstore ext4 rw\n# db /srv/db volstore rw\n", False),
        ("/etc/fstab", "db\t/srv/db\tvolstore\n", True),
        *((f"{directory}/srv.mount", "[Mount]\nType=volstore\n", True) for directory in UNIT_DIRECTORIES),
        ("/etc/volstore/node.toml", '# Written by volstore setup.\nca_file = "/etc/volstore/ca.pem"\n', False),
        ("/etc/volstore/node.toml", 'state_dir = "/srv/state"\n', True),
    ],
)
def test_mounts_and_another_state_directory_are_work(tmp_path, file, text, has_work):
    (path := Path(f"{tmp_path}{file}")).parent.mkdir(parents=True)
    path.write_text(text)
    assert seals(tmp_path) == has_work


@pytest.mark.parametrize("has_containers", [False, True])
def test_only_a_hold_with_containers_is_work(tmp_path, has_containers):
    store = HoldStore(Path(f"{tmp_path}{TABLE.defaults()['state_dir'].value}/holds"))
    store.load()
    places = {"target": "/t", "directory": "/t/data", "origin": ("8:0", "/")}
    key = HoldKey(RUN, "1", "default", "db")
    store.write(Hold(key=key, boot_id="b", allocation_id="a", has_containers=has_containers, **places))
    assert seals(tmp_path) == has_containers
