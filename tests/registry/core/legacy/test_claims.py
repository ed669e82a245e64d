"""The claims and the reports of allocations of level 1, where they differ from the current ones."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.registry.core.claimable import held
from tests.registry.core.legacy.machine import Machine, claimable, release, take
from tests.registry.core.machine import allocation
from volstore.registry.core.claims.rows import READ, RELEASE, WRITE, Allocation
from volstore.registry.core.legacy.commands import PutAllocationsV1


def test_a_release_forgets_the_claim_and_may_be_repeated() -> None:
    machine = claimable()
    take(machine, "web1", WRITE)
    for _ in range(2):
        index = machine.state.index
        release(machine, "web1")
        assert held(machine) == ([], [], [])
        assert machine.volume("v").modify_index == index + 1


def test_a_release_of_nothing_notes_nothing() -> None:
    machine = claimable()
    release(machine, "web1", 1)
    take(machine, "nobody", RELEASE, state=1)
    assert held(machine) == ([], [], [])


@pytest.mark.parametrize("mode", ["single-node-writer", "multi-node-single-writer", "multi-node-multi-writer"])
def test_writers_of_one_job_share_a_volume_and_those_of_another_wait(mode: str) -> None:
    machine = claimable(mode)
    assert take(machine, "web1", WRITE)[0] == 200
    assert take(machine, "web2", WRITE)[0] == 200
    status, text = take(machine, "db1", WRITE)
    assert (status, text.split(":")[0]) == (409, "volume max claim reached")
    assert held(machine) == ([], ["web1", "web2"], [])
    release(machine, "web1")
    release(machine, "web2")
    assert take(machine, "db1", WRITE)[0] == 200


def test_the_same_job_of_another_namespace_is_another_job() -> None:
    machine = claimable("multi-node-single-writer", allocation("other", namespace="other"))
    assert take(machine, "web1", WRITE)[0] == 200
    assert take(machine, "other", WRITE)[0] == 409


@pytest.mark.parametrize(
    ("changes", "status", "text"),
    [
        ({"id": ""}, 400, "missing volume ID"),
        ({"id": "none"}, 404, "volume not found: none"),
        ({"namespace": "other"}, 404, "volume not found: v"),
        ({"allocation_id": ""}, 400, "validation: missing allocation id"),
        ({"allocation_id": "none"}, 404, "Unknown allocation: none"),
        ({"allocation_id": "x" * 999}, 404, f"Unknown allocation: {'x' * 256}…"),
        ({"node_id": "n2"}, 400, 'validation: allocation web1 is on node "n1", not on "n2"'),
        ({"mode": 3}, 400, "validation: unknown claim mode 3"),
        ({"mode": -1}, 400, "validation: unknown claim mode -1"),
        ({"state": 3}, 400, "validation: claim state 3 is for releases"),
        ({"mode": RELEASE, "state": 4}, 400, "validation: unknown claim state 4"),
        ({"mode": RELEASE, "state": -1}, 400, "validation: unknown claim state -1"),
        ({"mode": RELEASE, "id": "none"}, 404, "volume not found: none"),
        ({"mode": RELEASE, "node_id": "n2"}, 400, 'validation: allocation web1 is on node "n1", not on "n2"'),
    ],
)
def test_a_claim_that_makes_no_sense_is_refused_and_changes_nothing(
    changes: dict[str, Any], status: int, text: str
) -> None:
    machine = claimable()
    before = machine.volume("v")
    found = take(machine, **{"allocation_id": "web1", **changes})
    assert (found[0], found[1][: len(text)]) == (status, text)
    assert machine.volume("v") is before


def put(machine: Machine, *allocations: Allocation) -> tuple[int, str]:
    outcome = machine.do(PutAllocationsV1(allocations))
    return outcome.status, outcome.text


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        (
            {"id": "", "node_id": "", "job_id": "", "client_status": "", "desired_status": ""},
            "validation: missing allocation id, missing node id, missing job id, missing client status, "
            "missing desired status",
        ),
        ({"job_id": ""}, "validation: missing job id"),
        ({"id": "a b"}, 'validation: allocation id "a b" has the character " "'),
        ({"node_id": "n/1"}, 'validation: node id "n/1" has the character "/"'),
        (
            {"client_status": "done"},
            'validation: unknown client status "done", one of: pending, running, complete, failed, lost, unknown',
        ),
        ({"desired_status": "go"}, 'validation: unknown desired status "go", one of: run, stop, evict'),
    ],
)
def test_a_malformed_report_is_refused_with_all_that_came_with_it(changes: dict[str, object], text: str) -> None:
    machine = Machine()
    status, found = put(machine, allocation("good"), replace(allocation(), **changes))
    assert (status, found[: len(text)]) == (400, text)
    assert list(machine.state.allocations()) == []


@pytest.mark.parametrize("mode", [READ, WRITE])
def test_a_volume_for_one_node_is_refused_to_the_same_job_on_another_node(mode: int) -> None:
    machine = claimable("single-node-writer")
    machine.done(PutAllocationsV1((allocation("web3", node_id="n2"),)))
    assert take(machine, "web1", WRITE) == take(machine, "web2", mode) == (200, "")
    assert "for one node at a time" in take(machine, "web3", mode)[1]
