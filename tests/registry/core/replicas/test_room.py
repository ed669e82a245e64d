"""When copies stay thin, and which new copies fit into a pool."""

from tests.registry.core.replicas.cluster import DISK, GIB, create, held, host, replicated
from volstore.registry.core.replicas import replacing, room
from volstore.registry.core.replicas.commands import ReplaceCopy
from volstore.registry.core.replicas.reports import ReportPool
from volstore.registry.health.replicas.pools import of_pools, warning

MIB = 2**20


def place(machine, new, **mebibytes):
    def taken(row, node_id):
        return mebibytes[node_id] * MIB if node_id in mebibytes else None

    found = replacing.with_room(machine.state, machine.state.replicas.get(DISK), "b", new, taken)
    return found if isinstance(found, str) else found.text


def test_a_new_copy_needs_the_room_of_its_data_or_its_full_size_if_that_is_unknown_or_a_host_is_old():
    machine = held()
    for node in "bc":
        machine.done(ReportPool("p", node, 2000 * MIB, 501 * MIB))
    assert place(machine, "c", a=400) == place(machine, "", a=400) == "c"
    for new in ("c", ""):
        assert "has room for 401 MiB in its pool, and 450 MiB are needed" in place(machine, new, a=450)
    assert place(machine, "b", a=900, b=900) == "b"
    assert "1024 MiB are needed" in place(machine, "c")
    machine.done(host("c", is_old=True))
    assert "1024 MiB are needed" in place(machine, "c", a=1)


def test_a_copy_that_is_on_its_way_has_its_room_already():
    machine = held()
    second = create(machine, "w", on="a,b")
    machine.done(ReplaceCopy(*DISK, "b", "c"))
    assert room.for_new_copy(machine.state, second, "a", "c", lambda row, id: MIB * (id == "a")) == 2 * MIB


def test_only_a_pool_that_has_promised_too_much_is_named():
    machine = replicated()
    machine.done(ReportPool("p", "a", GIB, GIB))
    machine.done(ReportPool("p", "b", 2 * GIB, GIB))
    assert warning(machine.state, machine.volume("v")) == ""
    create(machine, "w", on="a,b")
    assert "take 2048 MiB in a pool of 1024 MiB on a. A full" in warning(machine.state, machine.volume("w"))
    assert [(one.node_id, one.is_notice) for one in of_pools(machine.state)] == [("a", True)]
