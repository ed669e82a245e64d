"""A reload says whether the server has taken its settings."""

import os
import socket

import aiohttp
import pytest

from tests.process.agents import agents, leader
from tests.process.sites import a_site
from volstore.registry.server import reloading
from volstore.setup.services import Processes


def test_a_reload_fails_for_as_long_as_the_server_refuses_its_settings():
    with a_site() as site:
        site.done(*site.server("s1"))
        pid, file = Processes(site.folder / "s1").running("volstore"), site.folder / "s1/volstore.toml"
        sound = file.read_text()
        for wrong, why in (
            ("zzz = 1", "unknown key 'zzz'"),
            ('tls_crl_file = "/nowhere.pem"', "/nowhere.pem"),
            (f'audit_file = "{site.folder}/audit"', "a running server can't change audit_file: restart it"),
            ('notify_program = "/nowhere"', "notify_program /nowhere is no file that the server's user may run"),
            (f'notify_program = "{file}"', "is no file that the server's user may run"),
        ):
            file.write_text(f"{wrong}\n{sound}")
            code, said = site.run("server", "reload", pid)
            assert (code, "has refused the new settings" in said, why in said) == (1, True, True), said
        file.write_text(f'log_level = "debug"\nmax_connections = 999\n{sound}')
        assert site.run("server", "reload", pid) == (0, "")
        program = site.folder / "tell"
        program.touch(0o700)
        file.write_text(f'notify_program = "{program}"\n{sound}')
        assert site.run("server", "reload", pid) == (0, "")
        program.unlink()  # A program that has gone since must not hold up new certificates.
        assert site.run("server", "reload", pid) == (0, "")


async def test_a_reload_fails_without_a_new_audit_file_and_begins_one_although_it_refuses_the_settings(tmp_path):
    folder, settings = tmp_path / "logs", tmp_path / "settings.toml"
    folder.mkdir()
    settings.write_text("")
    with agents(tmp_path, 1, "--config", str(settings), "--audit-file", str(folder / "audit")) as (node,):
        node.start()
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
        folder.rename(tmp_path / "rotated")
        with pytest.raises(reloading.NotReloaded, match=r"can't open the audit file .*: No such file"):
            reloading.ask(node.process.pid)
        folder.mkdir()
        settings.write_text("ui = false")
        with pytest.raises(reloading.NotReloaded, match="can't change ui"):
            reloading.ask(node.process.pid)
        assert (folder / "audit").exists()


def test_a_process_that_is_no_server_is_not_said_to_be_reloaded():
    with pytest.raises(reloading.NotReloaded, match="is no server of this release"):
        reloading.ask(os.getpid())


def test_an_answer_from_another_process_doesnt_count():
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as other:
        other.bind(reloading._address(2**22 + os.getpid()))
        other.listen()
        with pytest.raises(reloading.NotReloaded, match="another process has taken the socket"):
            reloading.ask(2**22 + os.getpid())


def test_another_user_causes_no_reload(monkeypatch):
    monkeypatch.setattr(reloading, "_peer", lambda connection: (1, os.geteuid() + 1, 0))
    with reloading.listen() as listener, socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as asker:
        asker.connect(listener.getsockname())
        reloading.answer(listener, lambda: pytest.fail("the server was reloaded"))
        assert asker.recv(100).startswith(b"only root")
