"""Neither the program nor its children import from the folder in which it was started."""

import re
import subprocess
import sys
from pathlib import Path

import aiohttp

import volstore
from tests.process.agents import add_plugin, agents, get

PACKAGE = Path(volstore.__file__).parent


def test_every_child_is_started_with_a_safe_path():
    starts = [
        (path.name, flag)
        for path in PACKAGE.rglob("*.py")
        for flag in re.findall(r'sys\.executable,\s*"([^"]*)"', path.read_text())
    ]
    assert len(starts) >= 9
    assert [start for start in starts if start[1] not in ("-P", "-I")] == []


async def test_a_server_builds_an_earlier_state_in_a_folder_with_modules_of_the_same_names(tmp_path):
    folder = tmp_path / "work"
    folder.mkdir()
    for name in ("cluster", "msgspec", "click", "json"):
        (folder / f"{name}.py").write_text("raise SystemExit('imported from the current folder')")
    with agents(tmp_path, 1) as (server,):
        server.program, server.tree = ["-m", "volstore"], folder
        server.start()
        async with aiohttp.ClientSession() as session:
            await add_plugin(session, server.url)
            index = (await get(session, f"{server.url}/v1/operator/node"))[1]["fsm_index"]
            async with session.get(f"{server.url}/v1/operator/snapshot?as_of={index}") as answer:
                assert answer.status == 200, await answer.text()


def test_the_children_of_a_program_that_lies_in_the_current_folder_find_it_there(tmp_path):
    (tmp_path / "volstore").mkdir()
    (tmp_path / "volstore/__init__.py").touch()
    (tmp_path / "volstore/__main__.py").write_text((PACKAGE / "__main__.py").read_text())
    child = [sys.executable, "-P", "-c", "import volstore; print(volstore.__file__)"]
    (tmp_path / "volstore/cli.py").write_text(f"import subprocess\ndef main(): subprocess.run({child!r})")
    ran = subprocess.run([sys.executable, "-m", "volstore"], cwd=tmp_path, capture_output=True, timeout=60, check=True)
    assert ran.stdout.decode().strip() == str(tmp_path / "volstore/__init__.py")
