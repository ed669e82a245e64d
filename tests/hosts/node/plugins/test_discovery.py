"""Plugins that the agent finds in a directory."""

import os
import socket
import stat
import tempfile
from pathlib import Path

import pytest

from tests.hosts.csi.fleet import Fleet
from tests.hosts.csi.world import needs_root, until
from volstore.hosts.csi.calls import CallFailed, Driver
from volstore.hosts.node.plugins.plugins import Discovery, Plugins
from volstore.hosts.node.settings import PluginSettings, load


async def test_only_sockets_that_nobody_else_could_put_there_are_taken() -> None:
    with tempfile.TemporaryDirectory(prefix="vs-", dir="/tmp") as name:
        directory = Path(name) / "plugins"
        settings = load({"plugin_dir": str(directory), "plugins": ["given=/x.sock"], "unverified": ["nfs"]}, {}, None)
        assert settings.plugin_dir is not None
        plugins = Plugins(settings.plugins, lambda id: None)
        discovery = Discovery(settings.plugin_dir, plugins)
        discovery.look()  # the directory may come later
        for id in ("nfs", "given", "open", "no id", "long" * 30):
            (directory / id).mkdir(mode=0o755, parents=True)
            os.mknod(directory / id / "csi.sock", stat.S_IFSOCK)
        (directory / "file").touch()
        (directory / "open").chmod(0o775)
        directory.chmod(0o777)
        discovery.look()
        assert [one.id for one in plugins.all()] == ["given"]
        directory.chmod(0o755)
        discovery.look()
        assert {one.id: one.settings for one in plugins.all()} == {
            "given": PluginSettings("/x.sock"),
            "nfs": PluginSettings(f"{directory}/nfs/csi.sock", verify_mounts=False),
        }


@needs_root
def test_a_plugin_that_comes_later_is_reported(fleet: Fleet) -> None:
    host = fleet.host("h1")
    (folder := fleet.root / "late").mkdir(mode=0o755)
    host.start_driver()
    host.start_agent("--plugin-dir", str(fleet.root))
    until(lambda: fleet.node(host.id), host.text)
    (folder / "csi.sock").symlink_to(host.driver_settings.socket)
    until(lambda: (fleet.node(host.id)["CSINodePlugins"] or {}).get("late", {}).get("Healthy"), host.text)


@needs_root
@pytest.mark.parametrize("theirs", [".", "csi.sock"])
async def test_a_user_cannot_lead_calls_to_another_driver(theirs: str) -> None:
    with tempfile.TemporaryDirectory(prefix="vs-", dir="/tmp") as name, socket.socket(socket.AF_UNIX) as other:
        other.bind(f"{name}/other.sock")
        other.listen()
        (folder := Path(name) / "nfs").mkdir()
        folder.chmod(0o1777)
        (folder / "csi.sock").symlink_to(f"{name}/other.sock")
        os.lchown(folder / theirs, 65534, 65534)
        with pytest.raises(CallFailed, match="others than root"):
            await Driver(f"{folder}/csi.sock").call("Probe", {}, timeout_seconds=10)
