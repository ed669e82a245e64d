"""A disk that is registered as two volumes, in a registry without node agents."""

import pytest

from tests.registry.core.machine import Machine, allocation, claim_volume, put_volumes, volume
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.rows import READ, RELEASE, WRITE
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.volumes import writers

ONE, MANY, READERS = "single-node-writer", "multi-node-multi-writer", "multi-node-reader-only"


def with_first_writer(first, second, *, level=LEVEL, namespace="default", disk="disk", node="n2"):
    """Allocation a1 writes to volume d on node n1. Allocation a2 may want volume e."""
    machine = Machine(level)
    machine.report("n1")
    machine.report("n2")
    machine.done(PutNamespace("other"))
    machine.done(put_volumes("default", (volume("d", external_id="disk", access_mode=first),)))
    machine.done(put_volumes(namespace, (volume("e", external_id=disk, access_mode=second),)))
    second_user = allocation("a2", node_id=node, job_id="db", namespace=namespace)
    machine.done(PutAllocationsAnywhere((allocation("a1"), second_user)))
    machine.done(claim_volume("default", "d", "a1", WRITE))
    return machine


@pytest.mark.parametrize(
    ("first", "second", "mode", "status"),
    [
        (ONE, ONE, WRITE, 409),
        (ONE, ONE, READ, 409),
        (ONE, MANY, WRITE, 409),
        (MANY, ONE, WRITE, 409),
        (ONE, READERS, READ, 409),
        ("multi-node-single-writer", "multi-node-single-writer", WRITE, 409),
        ("multi-node-single-writer", "multi-node-single-writer", READ, 200),
        ("multi-node-single-writer", READERS, READ, 200),
        (MANY, READERS, READ, 200),
        (MANY, MANY, WRITE, 200),
    ],
)
def test_the_claims_of_one_name_count_for_the_other(first, second, mode, status):
    machine = with_first_writer(first, second)
    assert machine.do(claim_volume("default", "e", "a2", mode)).status == status
    assert list(writers.of_disks(machine.state)) == []
    machine.done(claim_volume("default", "d", "a1", RELEASE, 3))
    machine.done(claim_volume("default", "e", "a2", mode))


def test_another_disk_is_no_obstacle():
    with_first_writer(ONE, ONE, disk="another").done(claim_volume("default", "e", "a2", WRITE))


@pytest.mark.parametrize(("namespace", "words"), [("default", "volume e"), ("other", "a volume of another namespace")])
def test_two_writers_from_before_the_upgrade_stay_and_are_named(namespace, words):
    machine = with_first_writer(ONE, ONE, level=14, namespace=namespace)
    second = claim_volume(namespace, "e", "a2", WRITE)
    machine.done(second)
    machine.done(AdoptLevel(LEVEL))
    machine.done(second)
    machine.done(claim_volume("default", "d", "a1", WRITE))

    found = list(writers.of_disks(machine.state))
    assert [(problem.namespace, problem.volume_id) for problem in found] == [("default", "d"), (namespace, "e")]
    assert found[0].text == f'the disk "disk" has two writers: it is written as volume d, and as {words}'
    assert list(writers.of_volume(machine.state, machine.volume("d"))) == found[:1]

    machine.done(claim_volume(namespace, "e", "a2", RELEASE, 3))
    assert list(writers.of_disks(machine.state)) == []
    assert machine.do(second).status == 409


@pytest.mark.parametrize(("node", "count"), [("n1", 0), ("n2", 2)])
def test_several_writers_on_one_node_are_no_problem_if_the_mode_allows_them(node, count):
    machine = with_first_writer("single-node-multi-writer", "single-node-multi-writer", level=14, node=node)
    machine.done(claim_volume("default", "e", "a2", WRITE))
    assert len(list(writers.of_disks(machine.state))) == count
