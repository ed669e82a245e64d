"""The lines that `volstore node replace` prints give a fresh host what the lost host had."""

import shlex
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from volstore.cli.nodes import successors
from volstore.cli.setup import node as setup_node
from volstore.cli.setup import server as setup_server
from volstore.client import HttpError
from volstore.hosts.plugins.dir.plugin import FOLDER_KEY
from volstore.hosts.plugins.lvm.controller import LOCAL_KEY, SHARED_KEY
from volstore.hosts.plugins.replicated.settings import Settings
from volstore.protocol.plugin_properties import Properties, attribute_prefix, socket_attribute
from volstore.protocol.replicas import RESETS
from volstore.setup import run_unit
from volstore.terminal import node_socket


def plugin(id, folder, key="", **declared):
    seen = {"Provider": f"{folder}.csi.volstore", "NodeInfo": {"AccessibleTopology": {"Segments": {key: "x"}}}}
    return id, seen, Properties(**declared).texts(attribute_prefix(id))


def replicated(storage, address="10.0.0.7"):
    return plugin("replicated", "replicated", storage=storage, replicates_on=address)


def node(name, plugins, **attributes):
    for _, _, declared in plugins:
        attributes |= declared
    instances = {id: seen for id, seen, _ in plugins}
    return {"Name": name, "Attributes": attributes, "CSINodePlugins": instances, "CSIControllerPlugins": None}


def successor(lost, other=None):
    """The lost node is None if the cluster has forgotten it."""

    def get(path, **parameters):
        if path == "/v1/nodes":
            return [{"ID": "b", "Name": "b", "Status": "ready"}]
        if path.endswith("fence-device"):
            raise HttpError(404, "no device")
        if path.startswith("/v1/plugin/"):
            return {"Nodes": ["a", "b"] if other else ["a"]}
        members = {"Members": [{"Addr": "10.0.0.2"}, {"Addr": "db.example"}, {"Addr": "203.0.113.9"}]}
        return {"/v1/node/a": lost, "/v1/node/b": other, "/v1/agent/members": members}.get(path, [])

    client = SimpleNamespace(get=get)
    return successors.of_node(client, "a", "a") if lost else successors.of_unlisted_node(client, "a", was_node=True)


@pytest.mark.parametrize(
    ("plugins", "options", "remark"),
    [
        ([replicated("50GiB")], "--replicated 50GiB", ""),
        ([replicated("vg0")], "--replicated vg0", "needs the volume group vg0"),
        ([replicated("1GiB", "10.99.0.1")], "--replicated 1GiB --replicate-on 10.99.0.1", "the address 10.99.0.1"),
        ([replicated("1GiB", "203.0.113.7")], "--replicated 1GiB", ""),
        ([plugin("dir", "dir"), plugin("lvm-vg1", "lvm", LOCAL_KEY)], "--plugin dir --lvm vg1", "volume group vg1"),
        ([plugin("lvm-san", "lvm", SHARED_KEY)], "--lvm san --shared", "volume group san"),
        ([plugin("nfs", "dir", FOLDER_KEY, storage="nas:/x")], "--nfs nas:/x", ""),
        ([plugin("old", "dir", FOLDER_KEY, storage="[fd00::1]:/x")], "--nfs 'old=[fd00::1]:/x'", ""),
        ([plugin("shared", "dir", FOLDER_KEY, storage="/a:/$(b)")], "--shared-dir '/a:/$(b)'", "the shared folder"),
        ([("ebs", {"Provider": "ebs"}, {socket_attribute("ebs"): "/s"})], "--plugin ebs=/s", "Start the driver"),
        ([replicated("")], "--replicated STORAGE", "in place of STORAGE"),
        ([plugin("nfs", "dir", FOLDER_KEY)], "--nfs STORAGE", "in place of STORAGE"),
    ],
)
def test_each_kind_of_storage_comes_back_as_options_that_setup_takes(plugins, options, remark):
    found = successor(node("a", plugins))
    assert shlex.join(found.options) == options
    assert [remark in each for each in found.remarks] == [True] * bool(remark)
    for command in (setup_node, setup_server):
        command.make_context("setup", list(found.options))


def test_a_host_that_has_reported_less_gets_the_storage_of_another_host_and_its_own_reset():
    found = successor(node("a", [replicated("")], **{RESETS: "true"}), node("b", [replicated("20GiB")]))
    assert found.options == ["--replicated", "20GiB", "--reset-on-failure"]
    assert found.remarks[0].endswith("so the line has that of b.")


@pytest.mark.parametrize(("address", "more"), [("10.0.0.8", []), ("10.99.0.2", ["--replicate-on", "ADDRESS"])])
def test_a_forgotten_node_gets_the_storage_of_another_host_but_not_its_address(address, more):
    found = successor(None, node("b", [replicated("20GiB", address)]))
    assert found.options == ["--replicated", "20GiB", *more]
    assert (found.remarks[0].endswith("so the line has that of b."), len(found.remarks)) == (True, 1 + bool(more))


def test_a_shared_group_beside_an_own_group_gets_a_command_of_its_own():
    found = successor(node("a", [plugin("lvm-san", "lvm", SHARED_KEY), plugin("lvm-vg1", "lvm", LOCAL_KEY)]))
    assert found.options == ["--lvm", "vg1"]
    assert found.steps == ["Then, on a:\n  volstore setup node --lvm san --shared"]


def test_a_pool_file_is_given_by_its_present_size(tmp_path):
    file = tmp_path / "pool"
    settings = Settings(address="", group="volstore", pool="", file=str(file))
    assert settings.option() == ""
    for size, option in ((640 * 2**20, "640MiB"), (2**31, "2GiB")):
        with file.open("ab") as opened:
            opened.truncate(size)
        assert settings.option() == option


def test_the_install_line_gives_a_shell_the_arguments_and_the_directory_of_the_unit(tmp_path, monkeypatch):
    monkeypatch.setattr(run_unit, "UNITS", tmp_path)
    assert run_unit.install_line("team", "db") == ""
    (directory := tmp_path / "100% it's").mkdir()
    words = ["db", "/srv/db", "--", "sh", "-c", "echo \"$A\" 5%\n\t\\x41 'ü' \\", "", "$$ %%", ";", "a\u2028b"]
    unit, service = run_unit.RunUnit("team", "db"), SimpleNamespace(stop_seconds=1, on_stop="", has_containers=True)
    unit.file.write_text(unit.text(service, ["/opt/vol store", "run", *words], directory))
    line = run_unit.install_line("team", "db")
    assert line.isprintable()
    script = f'volstore() {{ printf "%s\\0" "$PWD" "$@"; }}; {line}'
    typed = subprocess.check_output(["bash", "-c", script], text=True, timeout=20).split("\0")
    assert typed == [str(directory), "service", "install", *words, ""]


def test_a_server_without_a_node_is_not_told_to_start_a_node_agent(tmp_path, monkeypatch):
    monkeypatch.setattr(node_socket, "_SETTINGS", tmp_path)
    monkeypatch.setattr(node_socket, "DEFAULT_SOCKET", path := Path(tmp_path, "node.sock"))
    for file, advice in (("volstore.toml", "repeat `volstore setup server`"), ("node.toml", "systemctl start")):
        (tmp_path / file).touch()
        with pytest.raises(node_socket.NoAgent, match=advice):
            node_socket.answer(path, {"Do": "status"})
