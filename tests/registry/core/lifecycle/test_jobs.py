"""Jobs share the queue of operations, but go to the node that their kind chooses."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet
from volstore.registry.api.lifecycle.operations import named_view
from volstore.registry.api.lifecycle.work import assigned, result_of
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    DeleteVolume,
    ExpandVolume,
    RenewLease,
    ReportCall,
)
from volstore.registry.core.lifecycle.queue import operations
from volstore.registry.core.lifecycle.queue.kinds import KINDS, JobKind, NodeChoice
from volstore.registry.core.lifecycle.rows import DONE, JobOperation
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.volume_backups import jobs
from volstore.registry.health.volumes import operations as problems


@pytest.fixture
def fleet():
    """Its plugin takes one call at a time, and the job goes to the first of `fleet.fit` that is ready."""

    def choose(state, job):
        return next((id for id in made.fit if state.node(id).status == "ready"), "")

    def succeeded(state, job, result):
        made.results.append(result.context)
        operations.end(state, job, DONE)

    made = Fleet(calls=1)
    made.fit, made.results = ["n2", "n1"], []
    made.create()
    made.pass_(1)
    JobKind(
        "count",
        runs_on=NodeChoice(choose, "a fit node"),
        succeeded=succeeded,
        doing=lambda job: "counting",
    )
    yield made
    del KINDS["count"]


def begin(fleet):
    """Do what the applier of the job's own command would do."""
    fleet.state.advance(fleet.clock)
    on_disk = {"plugin_id": "p", "namespace": "default", "volume_id": "v", "external_id": fleet.volume("v").external_id}
    return jobs.begin(fleet.state, JobOperation(kind="count", call="count", parameters={"what": "files"}, **on_disk))


def step(fleet, id):
    return named_view(fleet.state, fleet.operation(id)).step


def test_a_job_goes_to_the_node_of_its_kind_and_brings_its_result_back(fleet):
    id = begin(fleet)
    (work,) = assigned(fleet.state, "n2")
    assert (work.kind, work.long, work.args["parameters"]) == ("count", True, {"what": "files"})
    assert step(fleet, id).startswith("counting, by node ")
    fleet.done(RenewLease(id, 1))
    fleet.done(ReportCall(id, 1, "OK", result=result_of({"job": {"files": "7"}})))
    assert (fleet.operation(id).state, fleet.results) == ("done", [{"files": "7"}])


def test_a_job_holds_up_only_the_delete_and_the_other_jobs_of_its_disk(fleet):
    first, second = begin(fleet), begin(fleet)
    assert step(fleet, second) == f"waiting for operation {first} (count) on the same disk"
    expansion = fleet.begun(ExpandVolume("default", "v", 20))
    assert [operation.id for operation in fleet.assigned()] == [first, expansion]
    assert f"operation {first} (count) isn't finished" in fleet.do(DeleteVolume("default", "v")).text
    fleet.done(ReportCall(first, 1, "OK"))
    assert [operation.id for operation in fleet.assigned()] == [second, expansion]


@pytest.mark.parametrize(("loss", "heir"), [("error", "n2"), ("lease", "n2"), ("node", "n1")])
def test_a_lost_attempt_is_repeated(fleet, loss, heir):
    id = begin(fleet)
    if loss == "error":
        fleet.fail(id, "INTERNAL")
    elif loss == "node":
        fleet.done(SetNodeStatus("n2", "down"))
    for _ in range(200):
        if fleet.operation(id).attempt == 1:
            fleet.pass_(1)
    assert (fleet.operation(id).attempt, fleet.operation(id).executor) == (2, heir)


def test_a_job_without_a_node_is_refused_or_waits_in_plain_sight(fleet):
    id = begin(fleet)
    fleet.fit = []
    assert jobs.no_node_refusal(fleet.state, fleet.operation(id)).text == "this needs a fit node, and there is none"
    fleet.fail(id, "ABORTED")
    for _ in range(13):
        fleet.pass_(10)
    assert step(fleet, id) == "counting: waiting for a fit node"
    ((_, text, *_),) = problems.of_all(fleet.state)
    assert "waits for a fit node" in text
    fleet.fit = ["n1"]
    fleet.up("n1")
    assert fleet.operation(id).executor == "n1"


@pytest.mark.parametrize(("how", "state"), [("refusal", "failed"), ("cancel", "cancelled")])
def test_a_job_ends_without_a_clean_up(fleet, how, state):
    id = begin(fleet)
    if how == "refusal":
        fleet.fail(id, "FAILED_PRECONDITION")
        assert fleet.operation(id).error == "count of volume v: no"
    else:
        fleet.done(CancelVolumeOperation(id))
        assert fleet.do(RenewLease(id, 1)).status == 409
        fleet.fail(id, "CANCELLED", unanswered=True)
    assert (fleet.operation(id).state, fleet.state.lifecycle.unfinished()) == (state, [])


def test_a_job_goes_on_through_a_restore(fleet):
    backup, id = fleet.backup(), begin(fleet)
    fleet.restore(backup)
    fleet.done(ReportCall(id, 1, "OK"))
    assert fleet.operation(id).state == "done"
