"""A library that lacks a private name stops the program at its start, with the reason."""

import subprocess
import sys

import grpclib.client
import pytest
import re2

from volstore.common import libraries
from volstore.node import daemon
from volstore.node.settings import load


async def test_the_installed_libraries_have_all_names():
    assert (libraries.check_server(), libraries.check_node_agent()) == (None, None)


def test_a_server_does_not_start_on_an_aiohttp_without_a_name(tmp_path):
    program = (
        "import sys, aiohttp.web, volstore.cli\n"
        "del aiohttp.web.RequestHandler._request_count\n"
        "sys.exit(volstore.cli.main())"
    )
    flags = ["--data-dir", tmp_path / "data", "--http-addr", "127.0.0.1:1", "--raft-addr", "127.0.0.1:2"]
    ended = subprocess.run([sys.executable, "-c", program, "agent", *flags], capture_output=True, text=True, timeout=90)
    assert ended.returncode == 1
    assert "lacks _request_count, which volstore uses: install the version of aiohttp" in ended.stderr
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
