"""Which settings a joining server gets from its cluster."""

from types import SimpleNamespace

import pytest

from tests.registry.server.config.helpers import configured
from volstore.agent.settings import BY_NAME, TABLE
from volstore.formats.toml import toml
from volstore.registry.health.servers.safeguards import differences
from volstore.registry.server.config.safeguards import HANDED_ON, NOT_HANDED_ON, SET_BY_SETUP, handover

_UNLIKE_ANY_DEFAULT = {
    "http_names": ["registry.example", "other.example"],
    "audit_file": "audit.jsonl",
    "backup_to": "/backups",
    "follow_moves": "false",
    "max_connections_per_client": "0",
    "remove_dead_after": "72h",
    "backup_keep": "0",
}


def test_every_setting_says_whether_it_is_handed_on():
    """Add a new setting to one of these lists. It belongs in HANDED_ON unless servers may differ in it."""
    assert sorted((*HANDED_ON, *SET_BY_SETUP, *NOT_HANDED_ON)) == sorted(BY_NAME)


def changed(setting):
    if setting in _UNLIKE_ANY_DEFAULT:
        return _UNLIKE_ANY_DEFAULT[setting]
    default = TABLE.defaults()[setting].value
    if isinstance(default, bool):
        return str(not default).lower()
    return f"{round(default * 1500)}ms" if BY_NAME[setting].metavar == "DURATION" else str(default * 2)


def test_a_joining_server_reads_back_every_value_that_is_handed_on(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    keys = {"VOLSTORE_ENCRYPTION_KEYS": "some"}
    member = configured(environ=keys, **{setting: changed(setting) for setting in HANDED_ON})
    sent = handover(member).settings
    assert sorted(sent) == sorted(HANDED_ON)
    joined = configured(environ=keys, file=toml("A new server", sent).decode())
    assert [setting for setting in HANDED_ON if getattr(joined, setting) != getattr(member, setting)] == []


@pytest.mark.parametrize(
    ("more", "times"),
    [
        ({}, (0.25, 1.5, 3)),
        ({"election_timeout_max": "1s"}, (0.05, 0.3, 1)),
        ({"heartbeat_interval": "50ms"}, (0.05, 0.3, 0.6)),
    ],
)
def test_the_multiplier_gives_way_to_any_time_that_is_set_also_on_a_server_that_joins(more, times):
    member = configured(raft_multiplier="5", **more)
    sent = handover(member).settings
    for config in (member, configured(file=toml("A new server", sent).decode())):
        assert (config.heartbeat_interval, config.election_timeout_min, config.election_timeout_max) == times
    assert ("election_timeout_min" in sent) == bool(more)


def test_health_names_a_server_whose_election_time_out_is_too_short_for_another_servers_heartbeats():
    def server(name, heartbeat, election):
        keyless = {"data_key": "", "backup_key": "", "schedule": None, "safeguards": {}, "settings": {}}
        return SimpleNamespace(name=name, heartbeat_interval=heartbeat, election_timeout_min=election, **keyless)

    usual, patient, older = server("s2", 0.05, 0.3), server("s3", 0.05, 3), server("s4", 0, 0)
    assert list(differences([usual, patient, older])) == []
    ((_, problem),) = differences([server("s1", 0.5, 3), usual, patient, older])
    assert problem.startswith("s2 may unseat a healthy leader, as its election_timeout_min of 300ms")
