"""Jobs share the queue of operations, but go to the node that their kind chooses."""

import pytest
from msgspec.structs import replace

from tests.core.lifecycle.fleet import Fleet
from volstore.api.lifecycle.operations import named_view
from volstore.api.lifecycle.work import assigned, result_of
from volstore.core.commands import level_of
from volstore.core.lifecycle import operations, problems
from volstore.core.lifecycle.commands import CancelVolumeOperation, DeleteVolume, ExpandVolume, RenewLease, ReportCall
from volstore.core.lifecycle.jobs import BeginJob
from volstore.core.lifecycle.kinds import KINDS, JobKind, NodeChoice
from volstore.core.lifecycle.rows import DONE
from volstore.core.nodes.commands import SetNodeStatus
from volstore.core.store.levels import LEVEL

JOB = BeginJob("count", "default", "v", {"what": "files"})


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
        level=LEVEL,
        runs_on=NodeChoice(choose, "a fit node"),
        succeeded=succeeded,
        doing=lambda job: "counting",
    )
    yield made
    del KINDS["count"]


def step(fleet, id):
    return named_view(fleet.state, fleet.operation(id)).step


def test_a_job_goes_to_the_node_of_its_kind_and_brings_its_result_back(fleet):
    id = fleet.begun(JOB)
    assert fleet.begun(JOB) == id
    (work,) = assigned(fleet.state, "n2")
    assert (work.kind, work.long, work.args["parameters"]) == ("count", True, {"what": "files"})
    assert step(fleet, id).startswith("counting, by node ")
    fleet.done(RenewLease(id, 1))
    fleet.done(ReportCall(id, 1, "OK", result=result_of({"job": {"files": "7"}})))
    assert (fleet.operation(id).state, fleet.results) == ("done", [{"files": "7"}])


def test_a_job_holds_up_only_the_delete_and_the_other_jobs_of_its_disk(fleet):
    first, second = fleet.begun(JOB), fleet.begun(replace(JOB, parameters={}))
    assert step(fleet, second) == f"waiting for operation {first} (count) on the same disk"
    expansion = fleet.begun(ExpandVolume("default", "v", 20))
    assert [operation.id for operation in fleet.assigned()] == [first, expansion]
    assert f"operation {first} (count) isn't finished" in fleet.do(DeleteVolume("default", "v")).text
    fleet.done(ReportCall(first, 1, "OK"))
    assert [operation.id for operation in fleet.assigned()] == [second, expansion]


@pytest.mark.parametrize(("loss", "heir"), [("error", "n2"), ("lease", "n2"), ("node", "n1")])
def test_a_lost_attempt_is_repeated(fleet, loss, heir):
    id = fleet.begun(JOB)
    if loss == "error":
        fleet.fail(id, "INTERNAL")
    elif loss == "node":
        fleet.done(SetNodeStatus("n2", "down"))
    for _ in range(200):
        if fleet.operation(id).attempt == 1:
            fleet.pass_(1)
    assert (fleet.operation(id).attempt, fleet.operation(id).executor) == (2, heir)


def test_a_job_without_a_node_is_refused_or_waits_in_plain_sight(fleet):
    id = fleet.begun(JOB)
    fleet.fit = []
    assert fleet.do(replace(JOB, parameters={})).text == "the count of volume v needs a fit node, and there is none"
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
    id = fleet.begun(JOB)
    if how == "refusal":
        fleet.fail(id, "FAILED_PRECONDITION")
        assert fleet.operation(id).error == "count of volume v: no"
    else:
        fleet.done(CancelVolumeOperation(id))
        assert fleet.do(RenewLease(id, 1)).status == 409
        fleet.fail(id, "CANCELLED", unanswered=True)
    assert (fleet.operation(id).state, fleet.state.lifecycle.unfinished()) == (state, [])


def test_a_job_goes_on_through_a_restore(fleet):
    backup, id = fleet.backup(), fleet.begun(JOB)
    fleet.restore(backup)
    fleet.done(ReportCall(id, 1, "OK"))
    assert fleet.operation(id).state == "done"


def test_a_job_needs_the_level_of_its_kind_and_no_other_operation_begins_as_one(fleet):
    KINDS["count"].level = LEVEL + 1
    assert level_of(JOB) == LEVEL + 1
    assert fleet.do(BeginJob("delete", "default", "v")).status == 400


def test_a_kind_of_job_that_no_release_has_is_of_the_open_level(fleet):
    """With a closed level, the job could begin during an upgrade, and would stop the servers of the last release."""
    released = {}  # When a release closes its level, enter its kinds of jobs here, each with that level.
    levels = {name: kind.level for name, kind in KINDS.items() if isinstance(kind, JobKind)}
    assert levels == {name: released.get(name, LEVEL) for name in {"count", *levels, *released}}
