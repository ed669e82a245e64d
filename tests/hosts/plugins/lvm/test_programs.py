"""A lock lasts as long as the programs that were started under it, with real processes."""

import asyncio
import os
import signal
import sys

import pytest

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.linux.filesystem.lock_files import locked, remove_if_free

PLUGIN = """
import asyncio, pathlib, sys
from volstore.hosts.plugins.lvm import programs
from volstore.linux.filesystem.lock_files import locked
async def main(folder):
    async with locked(folder / "ticket") as lock:
        await programs.run("sh", "-c", f"cd {folder}; cat go; echo a line; echo done > result", lock=lock)
asyncio.run(main(pathlib.Path(sys.argv[1])))
"""


async def test_a_program_keeps_the_lock_and_finishes_after_its_plugin_is_killed(tmp_path):
    os.mkfifo(tmp_path / "go")
    plugin = await asyncio.create_subprocess_exec(sys.executable, "-c", PLUGIN, tmp_path)
    with await asyncio.to_thread((tmp_path / "go").open, "w"):
        plugin.send_signal(signal.SIGKILL)
        await plugin.wait()
        assert not remove_if_free(tmp_path / "ticket")
    async with asyncio.timeout(60), locked(tmp_path / "ticket"):
        assert (tmp_path / "result").read_text() == "done\n"
    assert not (tmp_path / "ticket").exists()


async def test_a_failure_has_the_words_of_the_program_and_a_missing_one_its_package(monkeypatch):
    with pytest.raises(Refusal, match="sh failed with exit code 3: no space"):
        await programs.run("sh", "-c", "echo no space >&2; exit 3")
    monkeypatch.setattr("shutil.which", lambda name, path: None)
    with pytest.raises(Refusal, match="install the package xfsprogs"):
        await programs.run("mkfs.xfs")


@pytest.mark.parametrize(
    ("configured", "kept"),
    [
        ("", ""),
        ('global_filter="r|x|"\n', ',"r|x|"'),
        ('global_filter=["a|sd[ab]|","r|.*|"]\n', ',"a|sd[ab]|","r|.*|"'),
    ],
)
async def test_lvm_skips_replicated_disks_by_all_their_paths_and_keeps_the_hosts_filter(
    tmp_path, monkeypatch, configured, kept
):
    async def run(name, command, *arguments, **options):
        return configured if command == "config" else arguments[1]

    monkeypatch.setattr(programs, "run", run)
    monkeypatch.setattr(programs, "_DEVICES", tmp_path)
    (tmp_path / "drbd0").touch()
    assert "global_filter" not in await programs.lvm("vgs"), "a group may lie on the operator's own DRBD device"
    (tmp_path / "drbd7800").touch()
    (tmp_path / "disk/by-label").mkdir(parents=True)
    (tmp_path / 'disk/by-label/a"b').symlink_to("../../drbd7800")
    ours = f'"r%^({tmp_path}/disk/by-label/a.b|{tmp_path}/drbd7800)$%"'
    assert (await programs.lvm("vgs")).endswith(f" devices/global_filter=[{ours}{kept}]")


@pytest.mark.parametrize(("version", "accepts"), [("0.9.0", False), ("1.1.0", True), ("thin_check 1.3.0", True)])
async def test_only_a_thin_check_that_finds_lost_mappings_may_accept_leaks(tmp_path, monkeypatch, version, accepts):
    for name, script in {"thin_check": f"echo {version}", "lvm": 'echo "$@"'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert ("--ignore-non-fatal-errors" in await programs.lvm("lvchange")) == accepts
