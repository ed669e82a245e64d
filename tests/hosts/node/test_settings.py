"""The node agent's settings, from flags, variables and a file."""

import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.csi.world import needs_root, until
from volstore.common.settings import ConfigError
from volstore.hosts.node.settings import load
from volstore.linux import syscalls
from volstore.linux.mounts import mountinfo


def test_a_host_is_described_by_file_variables_and_flags(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text(
        'node_pool = "gpu"\nnode_class = "fast"\nstate_dir = "/srv/state"\n[meta]\nrack = "r1"\nrow = "a"\n'
    )
    settings = load({"meta": ()}, {"VOLSTORE_NODE_NODE_CLASS": "slow"}, str(file))
    assert (settings.node_pool, settings.node_class) == ("gpu", "slow")
    assert settings.meta == {"rack": "r1", "row": "a"}
    assert settings.host_volumes_dir == Path("/srv/host-volumes")
    assert settings.host_volume_plugin_dir == Path("/srv/host-volume-plugins")
    assert load({"meta": ("rack=r2",)}, {}, str(file)).meta == {"rack": "r2"}


def test_input_that_is_no_pair_is_refused() -> None:
    with pytest.raises(ConfigError, match="write it as KEY=VALUE"):
        load({"meta": ("rack",)}, {}, None)


def test_a_controller_gets_as_many_calls_at_once_as_the_file_says(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('plugins = { a = "/a.sock", b = "/b.sock" }\ncontroller_calls = { a = 1 }\n')
    assert [one.controller_calls for one in load({}, {}, str(file)).plugins.values()] == [1, 128]
    for wrong, told in (("a=0", "from 1 to 1000"), ("a=many", "ID=NUMBER"), ("4", "ID=NUMBER"), ("c=1", "no plugin c")):
        with pytest.raises(ConfigError, match=told):
            load({"controller_calls": (wrong,)}, {}, str(file))


def test_a_plugin_needs_one_of_its_services() -> None:
    with pytest.raises(ConfigError, match="name it in one, or in neither"):
        load({"plugins": ["a=/a.sock"], "node_only": ["a"], "controller_only": ["a"]}, {}, None)


def test_a_server_that_speaks_no_http_is_refused() -> None:
    with pytest.raises(ConfigError, match="bad address 'ftp://x': write one like http://"):
        load({"servers": ["10.0.0.1:4646", "ftp://x"]}, {}, None)


def test_a_wrong_setting_is_told_by_the_process_that_becomes_the_agent() -> None:
    command = [sys.executable, "-m", "volstore", "node", "run", "--plugin", "nfs"]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (ran.returncode, ran.stderr) == (2, "Error: plugin 'nfs': write it as ID=/path/of/csi.sock\n")


@pytest.fixture
def short_path() -> Iterator[Path]:
    """A base of mounts must be short, and pytest's directories aren't in a whole run."""
    with tempfile.TemporaryDirectory(prefix="vs-", dir="/tmp") as directory:
        yield Path(directory)


@needs_root
def test_an_idle_agent_is_small(short_path: Path) -> None:
    socket, said = short_path / "node.sock", short_path / "said"
    places = ("--state-dir", short_path / "state", "--base-dir", short_path / "csi", "--socket", socket)
    command = [sys.executable, "-m", "volstore", "node", "run", *map(str, places), "--address", "http://127.0.0.1:1"]
    with said.open("w") as stderr, subprocess.Popen(command, stderr=stderr) as agent:
        try:
            until(lambda: socket.exists() or agent.poll() is not None, "it serves")
            assert agent.poll() is None, said.read_text()
            status = Path(f"/proc/{agent.pid}/status").read_text()
        finally:
            agent.terminate()
            agent.wait()
            if mountinfo.read().at(str(short_path / "csi")):
                syscalls.unmount(str(short_path / "csi"), detach=True)
    (resident,) = re.findall(r"VmRSS:\s+(\d+) kB", status)
    assert int(resident) < 64 * 1024


def test_a_bare_host_has_the_usual_port_as_for_the_command_line() -> None:
    settings = load({"servers": ["s1", "s2:5646", "https://s3/"]}, {}, None)
    assert settings.servers == ("https://s1:4646", "https://s2:5646", "https://s3:443")


def test_an_empty_value_counts_as_not_given(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('datacenter = ""\nservers = []\nnode_pool = "gpu"\n')
    settings = load({"node_pool": ""}, {"VOLSTORE_NODE_NODE_POOL": ""}, str(file))
    assert (settings.datacenter, settings.servers, settings.node_pool) == ("dc1", ("http://127.0.0.1:4646",), "gpu")


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ('stat_dir = "/x"', "unknown key 'stat_dir' .*did you mean state_dir"),
        ('servers = "s1"', "expected a list of strings"),
        ("name = 1", "expected a string, got an integer"),
        ('log_format = "json"', "--log-format is a flag only"),
    ],
)
def test_a_wrong_file_is_refused(tmp_path, text, told):
    file = tmp_path / "node.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=told):
        load({}, {}, str(file))


def test_the_nodes_secret_takes_plain_http_to_another_machine_only_if_the_address_says_so():
    def servers(**flags):
        return load({"servers": ("s1", "localhost", "http://s2:4646"), **flags}, {}, None).servers

    assert servers() == servers(token_file="token") == ("https://s1:4646", "http://localhost:4646", "http://s2:4646")
    for flags in ({"ca_file": "ca.pem"}, {"cert_file": "me.pem", "key_file": "key.pem"}):
        assert servers(**flags) == ("https://s1:4646", "https://localhost:4646", "http://s2:4646")
