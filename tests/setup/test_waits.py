"""What `volstore setup node` says while it waits. test_unfinished.py has the same for a server."""

from types import SimpleNamespace

from volstore.setup import node, services


def test_the_wait_for_a_node_agent_that_was_just_started_gives_no_advice_to_start_it(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(services, "_QUIET_SECONDS", -1)
    settings = SimpleNamespace(socket=tmp_path / "none")
    reasons = iter((node._why_unregistered(settings), ""))
    running = SimpleNamespace(has_ended=lambda service: False)
    services.wait_for(running, SimpleNamespace(name="volstore-node"), lambda: next(reasons))
    assert capsys.readouterr().err == f"Waiting for volstore-node: it doesn't answer at {settings.socket} yet\n"


def test_the_wait_for_a_plugin_and_for_a_server_shows_no_error_and_no_advice(monkeypatch, capsys):
    monkeypatch.setattr(services, "_QUIET_SECONDS", -1)
    plugin = {"ID": "p", "Description": "plugin p can't be used: GetPluginInfo: NOT_SENT: there is no socket at /s"}
    monkeypatch.setattr(node, "_status", lambda settings: {"Plugins": [plugin]})
    silent = node._why_unhealthy(SimpleNamespace(plugins={"p": SimpleNamespace(socket="/s")}), "p")
    reasons = iter((silent, "can't reach s1: refused; is the server running there?", ""))
    running = SimpleNamespace(has_ended=lambda service: False)
    services.wait_for(running, SimpleNamespace(name="it"), lambda: next(reasons))
    said = ["Waiting for it: it doesn't answer at /s yet", "Waiting for it: can't reach s1: refused"]
    assert capsys.readouterr().err.splitlines() == said
