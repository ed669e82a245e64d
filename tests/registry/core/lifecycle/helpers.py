"""Helpers that the tests of operations on volumes share."""

from tests.problems import of_registry
from tests.registry.core.lifecycle.fleet import wanted
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume, TakeSnapshots, WantedSnapshot
from volstore.registry.core.volumes.rows import Volume

CREATE, DELETE = CreateVolumes((wanted(),)), DeleteVolume("default", "v", despite_snapshots=True)
SNAPSHOT = TakeSnapshots("default", (WantedSnapshot("v", "s"),))


def refusal(outcome):
    assert outcome.status >= 400, outcome
    return outcome.text


def problems(fleet):
    return [one.kind for one in of_registry(fleet.state, fleet.clock)]


BY_NAME = "${pvc.metadata.namespace}/${pvc.metadata.name}"


def of_class(id="v", **fields):
    return CreateVolumes((Volume(id, **fields),), classes={("default", id): "fast"})


def finish(fleet, command, seconds=0):
    id = fleet.begun(command)
    fleet.work(seconds)
    return fleet.operation(id)
