"""Steps through the controller calls that attach and detach a disk."""

from tests.registry.core.attachments.helpers import fleet, release, report, take
from tests.registry.core.machine import Machine
from volstore.registry.core.attachments.commands import ReportOutcome
from volstore.registry.core.attachments.rows import ASSIGNED
from volstore.registry.core.store.levels import LEVEL


def answer(machine: Machine, code: str) -> None:
    (one,) = (one for one in machine.state.attachments.calls if one.state == ASSIGNED)
    machine.done(ReportOutcome(one.id, one.attempt, code))


def detaching(level: int = LEVEL) -> Machine:
    machine = fleet(level=level)
    take(machine, "a1")
    answer(machine, "OK")
    release(machine, "a1")
    report(machine)
    return machine
