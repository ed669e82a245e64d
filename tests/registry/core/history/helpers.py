"""Helpers that the tests of incidents share."""

from tests.registry.core.standbys import KEY
from volstore.registry.health.incidents import incidents_of


def told(machine):
    return list(incidents_of(machine.state, KEY, 0))[::-1]
