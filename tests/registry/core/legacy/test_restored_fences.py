"""The restore of level 10 remembers the disks of a silent host."""

import pytest

from tests.registry.core.attachments.helpers import fleet, managed, take
from tests.registry.core.restores.helpers import FENCE, LIFT, answer, tell
from tests.registry.core.store.helpers import begin_restore
from volstore.registry.core.legacy.commands import RestoreBackupV2
from volstore.registry.core.nodes.commands import DeleteNode


@pytest.mark.parametrize("fenced", [True, False])
@pytest.mark.parametrize("known", [True, False])
def test_a_restore_does_not_forget_what_a_silent_host_has(known: bool, fenced: bool) -> None:
    machine = fleet(level=10)
    if not known:
        machine.done(DeleteNode("n1"))
    begin_restore(machine)
    machine.done(managed("n1"))
    assert take(machine, "a1") == (200, "")
    answer(machine, "OK")
    if fenced:
        machine.done(FENCE)
    same = machine.restored()
    for member in (machine, same):
        member.done(RestoreBackupV2("r"))
    assert machine.fsm.digest() == same.fsm.digest() == machine.restored().fsm.digest()
    tell(machine, "n2")
    assert "volstore node fence n1" in take(machine, "a2")[1]
    if not fenced:
        machine.done(FENCE)
    assert answer(machine, "OK") == ("detach", "n1", "n2")
    assert take(machine, "a2") == (200, "")
    assert machine.do(LIFT).status == 409
