"""Two registered volumes that are one disk, modes that change between claims, and nodes with and without an agent."""

import random

import pytest

from tests.registry.core.attachments.sharing import (
    MANAGED,
    ONE_WRITER,
    READERS,
    SHARED,
    WRITER,
    disk,
    fleet,
    release,
    report,
    restored,
    use,
)
from tests.registry.core.machine import allocation
from volstore.registry.api.volumes.early_refusals import listed_refusal
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.attachments.tables import Attachments
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.store.outcomes import Idempotency
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Capability, MountOptions


@pytest.mark.parametrize("second", ["web-m2", "web-n1"])
@pytest.mark.parametrize("first", ["web-m1", "web-n2"])
@pytest.mark.parametrize("names", ["vv", "vw"])
def test_one_disk_is_written_on_one_node_whichever_have_agents_and_whatever_it_is_called(
    first: str, second: str, names: str
) -> None:
    machine = fleet(disk("v", WRITER), disk("w", WRITER))
    assert use(machine, names[0], first) == ""
    refusal = use(machine, names[1], second)
    assert "one node at a time" in refusal
    assert "n2" in refusal or "m1" in refusal


@pytest.mark.parametrize("access", ["single-node-single-writer", "multi-node-single-writer"])
def test_one_writer_is_one_whatever_the_disk_is_called(access: str) -> None:
    machine = fleet(disk("v", Capability(access, "file-system")), disk("w", Capability(access, "file-system")))
    assert use(machine, "v", "web-m1") == ""
    assert "takes one writer" in use(machine, "w", "db-m1")
    assert use(machine, "w", "db-m1", READ) == ""


def test_a_shared_disk_may_be_written_under_both_its_names_everywhere() -> None:
    machine = fleet(disk("v", SHARED), disk("w", SHARED))
    for by in ("web-m1", "web-n1", "web-m2"):
        assert use(machine, "v", by) == ""
        assert use(machine, "w", by.replace("web", "db")) == ""


@pytest.mark.parametrize(("first", "second"), [("web-m1", "db-m1"), ("web-m1", "web-m2"), ("web-n1", "web-m2")])
def test_a_disk_is_used_in_one_mode_whatever_it_is_called(first: str, second: str) -> None:
    machine = fleet(disk("v", READERS), disk("w", SHARED))
    assert use(machine, "v", first, READ) == ""
    assert "used as multi-node-reader-only file-system, not as multi-node-multi-writer" in use(machine, "w", second)


def test_a_free_volume_changes_its_mode_once_every_node_has_given_it_up() -> None:
    machine = fleet(disk("v", READERS, SHARED))
    assert use(machine, "v", "web-m1", READ) == ""
    report(machine, "m1", "web-m1", staged=True)
    release(machine, "v", "web-m1")
    report(machine, "m1", staged=True)
    assert not machine.volume("v").in_use
    for by in ("web-m1", "web-m2", "web-n1"):
        assert "its disk is used as multi-node-reader-only" in use(machine, "v", by)
    assert use(machine, "v", "web-m2", READ) == ""
    release(machine, "v", "web-m2")
    for id in MANAGED:
        report(machine, id)
    assert use(machine, "v", "web-m2") == ""


def test_the_next_node_writes_once_the_last_writers_node_has_unstaged() -> None:
    machine = fleet(disk("v", ONE_WRITER))
    assert use(machine, "v", "web-m1") == ""
    release(machine, "v", "web-m1")
    report(machine, "m1", staged=True)
    assert "may not be on the disk yet" in use(machine, "v", "web-m2")
    assert use(machine, "v", "web-m2", READ) == ""
    report(machine, "m1")
    assert use(machine, "v", "db-m2") == ""


def test_options_and_context_that_changed_wait_until_the_old_mount_is_gone() -> None:
    machine = fleet(disk("v", WRITER, mount_options=MountOptions("ext4"), context={"share": "a"}))
    assert use(machine, "v", "web-m1") == ""
    release(machine, "v", "web-m1")
    report(machine, "m1", staged=True)
    machine.done(RegisterVolumes((disk("v", WRITER, mount_options=MountOptions("xfs"), context={"share": "a"}),)))
    assert "mounted there with other options" in use(machine, "v", "db-m1")
    machine.done(RegisterVolumes((disk("v", WRITER, mount_options=MountOptions("ext4"), context={"share": "b"}),)))
    assert "context that the volume had before" in use(machine, "v", "db-m1")
    report(machine, "m1")
    assert use(machine, "v", "db-m1") == ""


def test_a_disk_is_shared_on_a_node_only_by_volumes_with_its_secrets() -> None:
    machine = fleet(disk("v", SHARED, secrets={"k": "s"}), disk("w", SHARED), disk("x", SHARED, secrets={"k": "s"}))
    assert use(machine, "v", "web-m1") == ""
    assert "with other secrets" in use(machine, "w", "db-m1")
    machine.register(disk("y", SHARED, secrets={"k": "wrong"}))
    assert "with other secrets" in use(machine, "y", "db-m1")
    assert use(machine, "x", "db-m1") == ""


def test_a_claimant_that_holds_a_disk_in_another_namespace_is_not_named() -> None:
    machine = fleet(disk("v", WRITER), disk("hidden", WRITER, namespace="other"))
    machine.done(PutAllocationsAnywhere((allocation("secret-job", node_id="n1", job_id="hush", namespace="other"),)))
    machine.done(ClaimVolume("other", "hidden", "secret-job", WRITE))
    refusal = use(machine, "v", "web-m1")
    assert (
        refusal == "volume max claim reached: its disk is used as single-node-writer file-system in another namespace"
    )


def test_new_secrets_are_work_for_the_nodes_that_have_the_disk() -> None:
    machine = fleet(disk("v", WRITER, secrets={"k": "old"}))
    assert use(machine, "v", "web-m1") == ""
    machine.done(RegisterVolumes((disk("v", WRITER, secrets={"k": "new"}),)))
    host = machine.state.attachments.host("m1")
    assert host is not None
    assert host.work_index == machine.state.index


def test_the_second_claim_of_a_node_names_a_plain_path_too() -> None:
    machine = fleet(disk("v", SHARED))
    assert use(machine, "v", "web-m1", path="/srv/a") == ""
    for wrong in ("/srv/../a", "/srv/\n", "/srv/\u202e"):
        assert "must have no .." in use(machine, "v", "db-m1", path=wrong)


@pytest.mark.parametrize("letter", ["\U0001fae8", "\U0003fffd"])
def test_valid_paths_do_not_depend_on_the_unicode_that_a_members_python_knows(letter: str) -> None:
    """The first letter came with Unicode 15 (Python 3.12), the second is still to come."""
    assert use(fleet(disk("v", SHARED)), "v", "web-m1", path=f"/srv/{letter}") == ""


def test_a_volume_stays_registered_while_a_node_has_a_claim_of_it() -> None:
    machine = fleet(disk("v", SHARED), disk("w", SHARED))
    assert use(machine, "v", "web-m1") == ""
    assert use(machine, "w", "db-m1") == ""
    refusal = listed_refusal(machine.state, machine.volume("w"))
    assert refusal is not None
    assert "node m1 has it" in refusal.text
    release(machine, "w", "db-m1")
    report(machine, "m1", "web-m1", staged=True)
    assert listed_refusal(machine.state, machine.volume("w")) is None


def test_a_host_that_never_came_back_after_a_restore_is_fenced() -> None:
    machine = fleet(disk("v", WRITER))
    restored(machine, b"".join(machine.fsm.capture().chunks()))
    machine.done(SetNodeStatus("m1", "down"))
    assert "volstore node fence m1" in use(machine, "v", "web-m2")
    machine.done(FenceNode("m1", True, "burnt"))
    assert use(machine, "v", "web-m2") == ""


def test_which_host_a_refusal_names_is_the_same_on_a_member_that_began_from_a_snapshot() -> None:
    machine = fleet(disk("v", WRITER))
    told = (UnexpectedMount("/x", "p", "ext", "lost"),)
    for id in reversed(MANAGED):
        machine.done(ReportAttachments(id, "boot", machine.state.index, (), told))
    ask = ClaimVolume("default", "v", "web-n1", WRITE)
    key, same = Idempotency("me", "key", b"request"), machine.restored()
    assert "has it, though" in machine.do(ask, key=key).text
    same.do(ask, key=key)
    assert machine.fsm.digest() == same.fsm.digest()  # outcomes under a key are part of the state


@pytest.mark.parametrize("seed", range(10))
def test_a_claim_that_skips_other_nodes_attachments_is_decided_as_one_that_looks_at_all(seed, monkeypatch):
    def story():
        draw, modes = random.Random(seed), (READERS, WRITER, ONE_WRITER, SHARED)
        machine, said = fleet(disk("a", *modes), disk("b", *modes)), []
        for step in range(100):
            id, node_id, act = draw.choice("ab"), draw.choice(MANAGED), draw.random()
            by = f"{draw.choice(('web', 'db'))}-{node_id}"
            if act < 0.4:
                said.append(use(machine, id, by, draw.choice((READ, WRITE)), draw.choice(modes).access_mode))
            elif act < 0.8:
                machine.do(ReleaseClaim("default", id, by, 3))
            else:
                machine.do(ReportAttachments(node_id, "boot", machine.state.index, ()))
            if step == 50:
                machine = machine.restored()
        return said, machine.fsm.digest()

    skipping = story()
    monkeypatch.setattr(Attachments, "all_in_modes", lambda *_: False)
    assert story() == skipping
    assert "" in skipping[0]
    assert any(skipping[0])
