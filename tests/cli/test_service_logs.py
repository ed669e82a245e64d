"""`volstore service logs` chooses the journal, or names the holder. tests/real_hosts has a real journal."""

import shlex

import pytest

from tests.registry.core.standbys import with_inventories
from volstore.setup import run_unit


@pytest.fixture
def journals(monkeypatch, tmp_path):
    """The calls of journalctl on a host whose units lie in `tmp_path`, and wait as standbys."""
    calls = []
    monkeypatch.setattr(run_unit, "UNITS", tmp_path)
    monkeypatch.setattr(run_unit, "output_of", lambda *_: "StatusText=standby: db is on node \x1b[2Jb")
    monkeypatch.setattr(run_unit.subprocess, "call", lambda command: calls.append(shlex.join(command)) or 0)
    return calls


@pytest.mark.parametrize(
    ("words", "unit", "more"),
    [
        (["db"], "db", ""),
        (["-f", "db"], "db", " --follow"),
        (["--namespace", "shop", "db"], "shop:db", ""),
        (["--", "-* x"], r"-\x2a\x20x", ""),
    ],
)
async def test_a_host_with_the_unit_shows_its_journal_without_a_server(cli, journals, tmp_path, words, unit, more):
    (tmp_path / f"volstore-run-{unit}.service").touch()
    done = await cli("service", "logs", "--address", "http://127.0.0.1:1", *words)
    assert (done.code, journals) == (0, [f"journalctl {shlex.quote(f'--unit=volstore-run-{unit}.service')}{more}"])
    assert r"db is on node \x1b[2Jb" in done.stderr


@pytest.mark.parametrize(
    ("volume", "code", "words"),
    [("v", 1, "Node a has the service: run `"), ("typo", 1, "no service has the volume typo"), ("", 2, "empty")],
)
async def test_a_host_without_the_unit_names_the_holder(cli, registries, journals, volume, code, words):
    registry, url = await registries()
    registry._machine.load(list(with_inventories("ab").state.capture().chunks()))()
    done = await cli("service", "logs", "--address", url, volume)
    assert (done.code, words in done.stderr, journals) == (code, True, []), done
