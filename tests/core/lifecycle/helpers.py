"""Helpers that the tests of operations on volumes share."""

from __future__ import annotations

from tests.core.lifecycle.fleet import wanted
from tests.problems import of_registry
from volstore.core.legacy.commands import DeleteVolumeV1
from volstore.core.lifecycle.commands import CreateVolumes, TakeSnapshots, WantedSnapshot

CREATE, DELETE = CreateVolumes((wanted(),)), DeleteVolumeV1("default", "v")
SNAPSHOT = TakeSnapshots("default", (WantedSnapshot("v", "s"),))


def refusal(outcome):
    assert outcome.status >= 400, outcome
    return outcome.text


def problems(fleet):
    return [one.kind for one in of_registry(fleet.state, fleet.clock)]
