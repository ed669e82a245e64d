"""What `volstore setup node` says while it waits. tests/process/test_unfinished.py has the same for a server."""

from __future__ import annotations

from types import SimpleNamespace

from volstore.setup import node, services


def test_the_wait_for_a_node_agent_that_was_just_started_gives_no_advice_to_start_it(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(services, "_QUIET_SECONDS", -1)
    settings = SimpleNamespace(socket=tmp_path / "none")
    reasons = iter((node._why_unregistered(settings), ""))
    running = SimpleNamespace(has_ended=lambda service: False)
    services.wait_for(running, SimpleNamespace(name="volstore-node"), lambda: next(reasons))
    assert capsys.readouterr().err == f"Waiting for volstore-node: it doesn't answer at {settings.socket} yet\n"
