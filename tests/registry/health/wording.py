"""Shows the stored texts of the state machine as people see them."""

from msgspec.structs import replace

from tests.registry.core.attachments.helpers import end, fleet, managed, report, take
from tests.registry.core.machine import allocation
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.health.wording import for_people


def shown(machine, command):
    outcome = machine.do(command)
    assert outcome.status == 409
    text = for_people(machine.state, outcome.text, "default")
    assert for_people(machine.state, text, "default").count("(up)") == text.count("(up)")
    return text


def claim(allocation_id, volume_id="v"):
    return ClaimVolume("default", volume_id, allocation_id, WRITE)


def holding(id="n9", *, attaches=False):
    """The node `id`, called web-9, has mounted v."""
    machine, put = fleet(attaches=attaches), managed(id, attaches=attaches)
    machine.done(replace(put, node=replace(put.node, name="web-9")))
    machine.done(PutAllocationsAnywhere((allocation("a9", node_id=id),)))
    assert take(machine, "a9")[0] == 200
    if attaches:
        end(machine)
    report(machine, id, "a9", staged=True)
    return machine
