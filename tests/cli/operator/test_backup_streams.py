"""`operator backup save` writes into pipes, and replaces nothing but a regular file."""

import asyncio
import os
import subprocess
import sys

import pytest

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import serve
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.backup.archive import unpack
from volstore.registry.backup.destinations import DestinationError, destination_at


@pytest.mark.parametrize(
    "line", ["save - > got", "save - | cat > got", "save /dev/stdout > got", "save >(cat > got); wait $!"]
)
async def test_a_backup_goes_into_a_stream(line, tmp_path):
    async for api in serve(more=operator_routes(OneNode())):
        (folder := tmp_path / "here").mkdir()
        command = ["bash", "-ec", f'umask 022; "$0" -m volstore operator backup {line}', sys.executable]
        options = {
            "cwd": folder,
            "env": os.environ | {"VOLSTORE_ADDR": api.url},
            "capture_output": True,
            "timeout": 120,
        }
        done = await asyncio.to_thread(subprocess.run, command, **options)
    assert done.returncode == 0, done.stderr
    assert [file.name for file in folder.iterdir()] == ["got"]
    if "cat" not in line:
        assert (folder / "got").stat().st_mode & 0o777 == 0o600
    assert f"index {unpack((folder / 'got').read_bytes())[0].index} ".encode() in done.stdout + done.stderr


def test_a_link_and_a_device_stay_what_they_are(tmp_path):
    (tmp_path / "file").write_text("old")
    for name, target in (("link", "file"), ("dangling", "nothing"), ("null", "/dev/null"), ("full", "/dev/full")):
        (tmp_path / name).symlink_to(target)
    there = destination_at(str(tmp_path))
    there.write("null", b"new")
    for name, why in (("link", "neither a regular"), ("dangling", "neither a regular"), ("full", "No space left")):
        with pytest.raises(DestinationError, match=why):
            there.write(name, b"new")
    assert ([file.name for file in tmp_path.iterdir() if not file.is_symlink()], there.read("file")) == (
        ["file"],
        b"old",
    )


def test_no_backup_goes_to_a_terminal_by_its_name():
    screen, terminal = os.openpty()
    try:
        folder, name = os.path.split(os.ttyname(terminal))
        with pytest.raises(DestinationError, match="terminal"):
            destination_at(folder).write(name, b"secret")
    finally:
        os.close(terminal)
        os.close(screen)


def test_a_closed_standard_output_is_named():
    command = ["bash", "-c", '"$0" -m volstore operator backup save - >&-', sys.executable]
    options = {"env": os.environ | {"VOLSTORE_ADDR": "http://127.0.0.1:1"}, "capture_output": True, "timeout": 120}
    done = subprocess.run(command, check=False, text=True, **options)
    assert (done.returncode, done.stderr) == (1, "Error writing standard output: it is closed\n")
