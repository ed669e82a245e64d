"""Claims as `volstore mount` takes them: shared by readers, and taken back after a release."""

from tests.registry.core.attachments.helpers import fleet, release, report, take, the
from tests.registry.core.machine import Machine, drain_node, volume
from volstore.registry.core.attachments.rows import ATTACHED
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import READ, WRITE
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Capability

RESUME = ClaimVolume("default", "v", "a1", WRITE, resume=True)


def released() -> Machine:
    machine = fleet(attaches=False)
    take(machine, "a1")
    report(machine, "n1", "a1", staged=True)
    release(machine, "a1")
    return machine


def test_a_release_is_taken_back_and_a_late_report_ends_nothing() -> None:
    machine = released()
    index = machine.state.index
    assert take(machine, "a1")[0] == 409
    machine.done(RESUME)
    report(machine, index=index)
    found = machine.state.volume("default", "v")
    assert found is not None
    assert (list(found.write_claims), found.past_claims) == (["a1"], {})
    assert (the(machine).state, the(machine).live) == (ATTACHED, True)
    assert take(machine, "a2")[0] == 409


def test_a_release_stays_in_another_mode_and_on_a_drained_node() -> None:
    machine = released()
    assert machine.do(ClaimVolume("default", "v", "a1", READ, resume=True)).status == 409
    machine.done(drain_node("n1", True))
    assert machine.do(RESUME).status == 409
    assert not the(machine).live


def test_readers_that_share_get_the_mode_for_many_nodes() -> None:
    machine = fleet(attaches=False)
    modes = tuple(Capability(mode, "file-system") for mode in ("single-node-writer", "multi-node-reader-only"))
    machine.done(RegisterVolumes((volume("w", access_mode="", attachment_mode="", requested_capabilities=modes),)))
    for id in ("a1", "a2"):
        machine.done(ClaimVolume("default", "w", id, READ, share=True))
    assert "until its last claim is released" in machine.do(ClaimVolume("default", "w", "c1", WRITE, share=True)).text
    machine.done(ClaimVolume("default", "v", "a1", READ, share=True))
    assert the(machine).access_mode == "single-node-writer"
