"""Copies go where their service needs them, and people are told what keeps the copies apart."""

import pytest
from msgspec.structs import replace

from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    create,
    creation,
    held,
    host,
    hosts,
    in_plain_text,
    refusal,
    sees,
    work,
)
from volstore.protocol.replicas import IN_STEP
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.lifecycle.commands import CreateVolumes
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.commands import ReplaceCopy
from volstore.registry.core.standbys.commands import JoinQueue, JoinQueueWithOthers
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.nodes.problems import of_hosts
from volstore.registry.health.replicas import cures, problems


def places(machine):
    return {
        row.external_id[4:]: "".join(sorted(one.node_id for one in row.pair.copies)) for row in machine.state.replicas
    }


def first_use(node, ids):
    classes = {("default", id): "p" for id in ids}
    return CreateVolumes(tuple(map(Volume, ids)), classes=classes, if_missing=True, node_id=node)


def stand_by(machine, nodes):
    for node in nodes:
        machine.done(JoinQueueWithOthers(*KEY, node, "boot", "run", ("w",)))


def health(machine):
    return "\n".join(problem.text for problem in problems.of_all(machine.state, machine.clock))


@pytest.mark.parametrize(("level", "second"), [(11, "ac"), (LEVEL, "ab")])
def test_the_volumes_of_a_service_share_their_hosts_even_if_two_hosts_ask_at_once(level, second):
    machine = hosts(level=level)
    for node in "ac":
        machine.done(first_use(node, "vw"))
    work(machine)
    assert places(machine) == {"v": "ab", "w": second}


@pytest.mark.parametrize("node", "ac")
@pytest.mark.parametrize("existing", "vw")
def test_a_later_volume_joins_the_others_whichever_host_asks(node, existing):
    machine = hosts()
    create(machine, existing, "a,b")
    machine.done(first_use(node, "vw"))
    work(machine)
    assert places(machine) == {"v": "ab", "w": "ab"}


def test_a_dead_standby_holds_up_no_further_volume_and_health_gathers_the_copies_later():
    machine = hosts()
    create(machine, on="a,b")
    machine.done(SetNodeStatus("b", "down"))
    machine.done(first_use("a", "vw"))
    work(machine)
    machine.done(SetNodeStatus("b", "ready"))
    stand_by(machine, "ab")
    assert cures.gathering(machine.state, KEY, "a").endswith("run `volstore volume copy replace -- w c b`")
    machine.done(ReplaceCopy("p", "ext-w", "c", "b"))
    assert cures.gathering(machine.state, KEY, "a") == ""


def test_a_replacement_goes_beside_the_other_volumes_of_the_service():
    machine = hosts("abcd")
    create(machine, "v", "a,b")
    create(machine, "w", "a,d")
    stand_by(machine, "a")
    machine.done(ReplaceCopy(*DISK, "b"))
    assert places(machine) == {"v": "ad", "w": "ad"}


@pytest.mark.parametrize(("odd", "why"), [({"sector": 4096}, "sectors of"), ({"address": "fd00::1"}, "both IPv6")])
def test_unlike_hosts_are_never_paired_and_an_older_pair_is_reported(odd, why):
    machine = hosts()
    create(machine, "w", "a,b")
    for report in (host("a", **odd), host("b", sector=512), host("c", sector=512)):
        machine.done(report)
    create(machine)
    assert places(machine)["v"] == "bc"
    for command in (creation("x", "a,b"), first_use("a", "x"), ReplaceCopy(*DISK, "b", "a"), ReplaceCopy(*DISK, "b")):
        assert why in refusal(machine, command)
    assert why in health(machine)
    assert "`volstore volume copy replace -- w a`" in health(machine)
    machine.done(ReplaceCopy("p", "ext-w", "a"))
    assert health(machine) == ""


@pytest.mark.parametrize("text", ["", "a", "a,", "a, a", "a b", "a,b,c"])
def test_a_class_with_malformed_hosts_is_refused_only_for_replicated_volumes(text):
    machine, row = hosts(), VolumeClass(name="c", plugin_id="p", parameters={"hosts": text})
    for plugin_id in ("p", "replicated"):
        assert "two different hosts" in refusal(machine, PutClass(replace(row, plugin_id=plugin_id)))
    machine.done(PutClass(replace(row, plugin_id="another")))
    machine.done(PutClass(replace(row, parameters={"hosts": "a, later"})))
    hosts(level=11).done(PutClass(row))


def test_a_standby_of_a_new_volume_names_the_port_once_both_copies_have_started():
    machine = troubles.new()
    machine.done(JoinQueue(*KEY, "a", "boot", "run"))
    for node in "ab":
        assert "port" not in machine.state.standbys.get(*KEY, "a").obstacle
        sees(machine, node, disk="Inconsistent")
    assert "node doctor on a and b" in machine.state.standbys.get(*KEY, "a").obstacle


def test_the_date_of_a_lag_stays_until_the_copy_is_current_or_replaced():
    replaced, caught_up = troubles.dead_peer(), troubles.catching_up()
    (lag,) = replaced.state.replicas.lags
    assert list(caught_up.state.replicas.lags) == [lag]
    replaced.done(ReplaceCopy(*DISK, "b"))
    for node in "ba":
        ask(caught_up, node, IN_STEP)
    assert [*replaced.state.replicas.lags, *caught_up.state.replicas.lags] == []


def test_nobody_is_told_to_adopt_a_mount_that_was_taken_over():
    machine = troubles.needs_reset()
    machine.done(ReportAttachments("a", "boot", machine.state.index, (), (UnexpectedMount("/mnt", *DISK, "a"),)))
    assert machine.state.attachments.host("a").unexpected
    assert list(of_hosts(machine.state)) == []


def test_a_service_is_not_said_to_start_where_it_lacks_a_volume():
    machine = troubles.connected(held(standby=False))
    create(machine, "w", "a,c")
    troubles.dies(machine, "a", "b")
    assert "can start on b" in health(machine)
    stand_by(machine, "b")
    assert "can start on b" not in health(machine)


@pytest.mark.parametrize("restart", [SetNodeStatus("a", "down"), host("a", healthy=False)])
@pytest.mark.parametrize("link_breaks", [False, True])
def test_a_new_address_does_not_cut_off_a_holder_whose_node_agent_restarts(restart, link_breaks):
    def address():
        return machine.state.replicas.get(DISK).pair.sides("b")[0].address

    machine = troubles.connected(in_plain_text())
    machine.done(restart)
    machine.done(host("b", address="new"))
    assert address() == "address-of-b"
    if link_breaks:
        sees(machine, "b", disk="UpToDate")
    else:
        machine.done(host("a"))
        machine.done(SetNodeStatus("a", "ready"))
    assert address() == "new"
