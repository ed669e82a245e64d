"""Compares the servers' safeguards: encryption, backups, the audit log, revocation and the need for a token.

Each server reads these from its own settings, but they protect the cluster only if every server has them. One server
without encryption has all secrets in clear text, and one without an audit log takes writes that nobody can trace.
"""

from collections.abc import Collection, Iterable, Iterator

from volstore.common.units import format_duration
from volstore.registry.health.servers.status import ServerStatus

SET = "set"
"""This stands for the value of a safeguard that may differ between servers, such as the path of a key file."""


def states_of(servers: Iterable[ServerStatus]) -> dict[str, dict[str, list[str]]]:
    """Group the servers' names by setting, and then by the state of that setting. The state "" means "off"."""
    found: dict[str, dict[str, list[str]]] = {}
    for server in servers:
        states = {
            "encryption_key_file": SET if server.data_key else "",
            "backup_key_file": f"the key {server.backup_key}" if server.backup_key else "",
            "backup_to": server.schedule.to.rstrip("/") if server.schedule else "",
            **server.safeguards,
        }
        for setting, state in states.items():
            found.setdefault(setting, {}).setdefault(state, []).append(server.name)
    return found


def differences(servers: Collection[ServerStatus]) -> Iterator[tuple[str, str]]:
    """Describe each safeguard or setting in which the servers differ, and time-outs that don't fit together, as
    problems for the cluster's health. Each text follows the name of its setting."""
    yield from (("election_timeout_min", text) for text in _hasty(servers))
    others: dict[str, dict[str, list[str]]] = {}
    for server in servers:
        for setting, value in server.settings.items():
            others.setdefault(setting, {}).setdefault(value, []).append(server.name)
    for setting, states in (states_of(servers) | others).items():
        if len(states) > 1:
            why = "decides how the whole cluster behaves" if setting in others else "protects only if all agree"
            sides = (f"{state or 'not set'} on {' and '.join(sorted(names))}" for state, names in states.items())
            yield setting, f"the servers differ in {setting}, which {why}: {'; '.join(sorted(sides))}"


def _hasty(servers: Collection[ServerStatus]) -> Iterator[str]:
    """Name the servers that would start needless elections under the leader with the rarest heartbeats. Each server
    checks the same rule for its own settings when it starts."""
    slowest = max(servers, key=lambda server: server.heartbeat_interval, default=None)
    for server in servers:
        if slowest is not None and 0 < server.election_timeout_min <= 3 * slowest.heartbeat_interval:
            yield (
                f"{server.name} may unseat a healthy leader, as its election_timeout_min of "
                f"{format_duration(server.election_timeout_min)} isn't above 3 heartbeats of {slowest.name}, whose "
                f"heartbeat_interval is {format_duration(slowest.heartbeat_interval)}: give all servers the same values"
            )
