"""Fences of hosts with volumes that the registry doesn't list, and controllers that know only their own host."""

import pytest

from tests.registry.core.attachments.helpers import fleet, release, row, take, the
from tests.registry.core.attachments.sharing import restored
from tests.registry.core.machine import Machine, fingerprint, node, put_managed_node
from tests.registry.core.restores.helpers import FENCE, LIFT, MOUNT, answer, tell
from tests.registry.server.leader.sweep import abandoned
from volstore.hosts.node.reconcile.paths import Paths, VolumeKey
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.nodes.rows import NodeInfo
from volstore.registry.core.restores.unlisted import may_have_more
from volstore.registry.health.restores.waits import waits


def after_a_restore(*, attaches: bool = False) -> Machine:
    machine = fleet(attaches=attaches)
    restored(machine, b"".join(machine.fsm.capture().chunks()))
    tell(machine, "n2")
    return machine


@pytest.mark.parametrize(("before", "after"), [(True, False), (False, True), (True, True)])
def test_a_fence_frees_an_unlisted_volume_whenever_the_host_reports_it(before: bool, after: bool) -> None:
    machine = after_a_restore()
    if before:
        tell(machine, "n1", MOUNT)
    assert "volstore node fence n1" in take(machine, "a2")[1]
    machine.done(FENCE)
    assert machine.do(LIFT).status == 409
    if after:
        tell(machine, "n1", MOUNT)
    for member in (machine.restored(), machine):
        assert take(member, "a2") == (200, "")
        assert "hasn't reported yet that ext-v is gone" in member.do(LIFT).text
        tell(member, "n1")
        member.done(LIFT)


def test_an_unlisted_volume_is_detached_before_another_node_gets_it() -> None:
    machine = after_a_restore(attaches=True)
    tell(machine, "n1", MOUNT, UnexpectedMount("/y", "p", "not registered"), UnexpectedMount("/z"))
    machine.done(FENCE)
    assert "node n1 gets it detached" in take(machine, "a2")[1]
    assert answer(machine, "OK") == ("detach", "n1", "n2")
    assert take(machine, "a2") == (200, "")


@pytest.mark.parametrize("name", ["", "storage-n2"])
def test_a_fenced_host_cannot_have_a_disk_detached_from_another_one(name: str) -> None:
    machine = fleet()
    machine.done(FENCE)
    assert take(machine, "a2") == (200, "")
    answer(machine, "OK")
    machine.done(put_managed_node(node("n1", node_plugins={"p": fingerprint(node_info=NodeInfo(id=name))})))
    tell(machine, "n1", MOUNT)
    assert not list(machine.state.attachments.calls)


@pytest.mark.parametrize("reported", [True, False])
def test_time_frees_no_unlisted_volume(reported: bool) -> None:
    machine = after_a_restore()
    if reported:
        tell(machine, "n1", MOUNT)
    machine.done(SetNodeStatus("n1", "down"))
    machine.pass_(300)
    assert abandoned(machine.state, 1, 10) == []
    machine.done(FENCE)
    assert not may_have_more(machine.state, "n1")
    assert abandoned(machine.state, 1, 10) == []  # a fenced node stays, so that the operator still sees the fence
    machine.done(DeleteNode("n1"))


def test_a_controller_that_does_not_know_a_node_leaves_the_call_to_that_node() -> None:
    machine = fleet()
    assert take(machine, "a2") == (200, "")
    assert answer(machine, "NOT_FOUND") == ("attach", "n2", "n1")
    assert answer(machine, "OK") == ("attach", "n2", "n2")
    release(machine, "a2")
    tell(machine, "n2")
    assert answer(machine, "NOT_FOUND") == ("detach", "n2", "n1")
    assert answer(machine, "OK") == ("detach", "n2", "n2")
    assert row(machine, "n2") is None


@pytest.mark.parametrize(
    "path", [Paths().staging(VolumeKey("p", "ext-v")), Paths().target(VolumeKey("p", "ext-v"), "a")]
)
@pytest.mark.parametrize("fenced", [False, True])
def test_a_mount_of_which_only_the_path_is_known_holds_up_other_hosts(path: str, fenced: bool) -> None:
    machine = fleet(attaches=False)
    tell(machine, "n1", UnexpectedMount(path))
    assert take(machine, "a2")[0] == 200
    for one in (machine, machine.restored()):
        assert "node n1 has a mount of it" in waits(one.state, the(one, "n2"))
    if fenced:
        machine.done(FENCE)
    else:
        tell(machine, "n1", UnexpectedMount(Paths().staging(VolumeKey("p", "another"))))
    assert waits(machine.state, the(machine, "n2")) == ""
