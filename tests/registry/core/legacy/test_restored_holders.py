"""The restore of level 10 forgets who has the volumes, so the hosts must say that first."""

from tests.registry.core.attachments.sharing import (
    SHARED,
    WRITER,
    disk,
    fleet,
    release,
    report,
    use,
)
from tests.registry.core.legacy.machine import restored
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.rows import TargetState, UnexpectedMount, VolumeState
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.health.restores.waits import set_up_waits


def test_after_a_backup_was_restored_hosts_say_first_what_they_have() -> None:
    machine = fleet(disk("v", WRITER), disk("files", SHARED, external_id="other"), level=10)
    backup = b"".join(machine.fsm.capture().chunks())
    assert use(machine, "v", "web-m1") == ""
    restored(machine, backup)
    assert "node m1 has it, though" in use(machine, "v", "web-m2")
    assert use(machine, "files", "web-m2") == ""  # anybody may write it
    same = machine.restored()
    assert "node m1 has it, though" in use(same, "v", "web-n1")
    told = (UnexpectedMount("/x", "p", "ext", "web-m1"),)
    for one in (machine, same):
        one.done(ReportAttachments("m2", "boot", one.state.index))
        one.done(ReportAttachments("m1", "boot", one.state.index, (), told))
        assert "node m1 has it, though" in use(one, "v", "web-m2")
        assert use(one, "v", "web-m1") == ""
        release(one, "v", "web-m1")
        report(one, "m1")
        assert use(one, "v", "web-m2") == ""


def test_hosts_stay_fenced_as_they_are_whatever_a_backup_says() -> None:
    """Otherwise one that has volumes again would pass for off, and its disks would go to others."""
    machine = fleet(disk("v", WRITER), level=10)
    nothing = b"".join(machine.fsm.capture().chunks())
    assert use(machine, "v", "web-m1") == ""
    before = b"".join(machine.fsm.capture().chunks())
    machine.done(SetNodeStatus("m1", "down"))
    machine.done(FenceNode("m1", True, "burnt"))
    during = b"".join(machine.fsm.capture().chunks())
    for backup in (before, nothing):
        restored(machine, backup)
        row = machine.state.attachments.host("m1")
        assert row is not None
        assert (row.fenced, row.reason, len(row.revoked)) == (True, "burnt", 1)
        assert not machine.volume("v").in_use
    assert "hasn't said yet what it has" in machine.do(FenceNode("m1", False)).text
    report(machine, "m1")
    machine.done(FenceNode("m1", False))
    machine.done(SetNodeStatus("m1", "ready"))
    restored(machine, during)
    row = machine.state.attachments.host("m1")
    assert row is not None
    assert not row.fenced
    assert row.revoked == ()
    assert "node m1 hasn't said yet what it has" in use(machine, "v", "web-m2")
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_a_volume_that_a_backup_lists_is_set_up_once_no_other_host_has_it() -> None:
    machine = fleet(disk("v", WRITER), level=10)
    assert use(machine, "v", "web-m1") == ""
    backup = b"".join(machine.fsm.capture().chunks())
    release(machine, "v", "web-m1")
    report(machine, "m1")
    assert use(machine, "v", "web-m2") == ""
    restored(machine, backup)
    row = machine.state.attachments.get(("p", "ext", "m1"))
    assert row is not None
    assert "node m2 has it: release this claim" in set_up_waits(machine.state, row)
    there = (VolumeState("p", "ext", True, (TargetState("web-m2", "published"),)),)
    machine.done(ReportAttachments("m2", "boot", machine.state.index, there))
    assert "node m2 has it: release this claim" in set_up_waits(machine.state, row)
    report(machine, "m2")
    assert set_up_waits(machine.state, row) == ""
