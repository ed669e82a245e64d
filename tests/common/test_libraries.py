"""A library that lacks a private name stops the program at its start, with the reason."""

import ast
import importlib
import inspect
import re
import subprocess
import sys
from pathlib import Path

import grpclib.client
import pytest
import re2

from volstore.common import libraries
from volstore.hosts.node import daemon
from volstore.hosts.node.settings import load


async def test_the_installed_libraries_have_all_names():
    assert (libraries.check_server(), libraries.check_node_agent()) == (None, None)


def private_names_used(library):
    """The library's private names in the files of volstore that import the library."""
    found = set()
    for path in (root := Path(libraries.__file__).parents[1]).rglob("*.py"):
        if not re.search(rf"^\s*(from|import) {library}\b", source := path.read_text(), re.MULTILINE):
            continue
        module = importlib.import_module(".".join(path.relative_to(root.parent).with_suffix("").parts))
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Attribute) and ast.unparse(node.value) not in ("self", "cls", "super()"):
                found.add(node.attr)
            elif isinstance(node, ast.Call) and ast.unparse(node.func) in ("getattr", "setattr", "hasattr"):
                found.add(getattr(node.args[1], "value", None))
            elif isinstance(node, ast.ClassDef) and node.bases:
                ours = getattr(module, node.name)
                for base in (base for base in ours.__mro__ if base.__module__.partition(".")[0] == library):
                    theirs = {*vars(base), *re.findall(r"self\.(\w+)", inspect.getsource(base))}
                    found |= theirs & {*vars(ours), *re.findall(r"(?:self|super\(\))\.(\w+)", ast.unparse(node))}
    of_python = {"_asdict", "_replace", "_abc_impl"}
    return {name for name in found if isinstance(name, str) and re.match("_[A-Za-z]", name)} - of_python


@pytest.mark.parametrize(
    ("package", "library"), [("aiohttp", "aiohttp"), ("google-re2", "re2"), ("grpclib", "grpclib")]
)
async def test_exactly_the_private_names_in_use_are_checked(package, library, monkeypatch):
    checked = {}
    monkeypatch.setattr(libraries, "_require", lambda name, _, *names: checked.setdefault(name, set()).update(names))
    libraries.check_server()
    libraries.check_node_agent()
    assert checked[package] == private_names_used(library)


def test_a_server_does_not_start_on_an_aiohttp_without_a_name(tmp_path):
    program = (
        "import sys, aiohttp.web, volstore.cli\ndel aiohttp.web.RequestHandler._messages\nsys.exit(volstore.cli.main())"
    )
    flags = ["--data-dir", tmp_path / "data", "--http-addr", "127.0.0.1:1", "--raft-addr", "127.0.0.1:2"]
    ended = subprocess.run([sys.executable, "-c", program, "agent", *flags], capture_output=True, text=True, timeout=90)
    assert ended.returncode == 1
    assert "lacks _messages, which volstore uses: install the version of aiohttp" in ended.stderr
    assert "Traceback" not in ended.stderr


def test_re2_is_checked(monkeypatch):
    monkeypatch.delattr(re2, "_Anchor")
    with pytest.raises(libraries.UnfitLibrary, match=r"google-re2 \S+ lacks _Anchor"):
        libraries.check_server()


async def test_a_node_agent_does_not_start_if_its_check_of_sockets_would_be_skipped(monkeypatch, tmp_path):
    monkeypatch.delattr(grpclib.client.Channel, "_create_connection")
    monkeypatch.setattr(daemon, "_keep_out_of_core_dumps", lambda: None)
    places = {name: str(tmp_path / name) for name in ("state_dir", "base_dir", "socket")}
    with pytest.raises(daemon.CannotRun, match=r"grpclib \S+ lacks _create_connection"):
        await daemon.run(load({"servers": ["http://127.0.0.1:1"], **places}, {}, None))
    assert list(tmp_path.iterdir()) == []
