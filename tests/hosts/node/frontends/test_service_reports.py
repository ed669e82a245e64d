"""What a node agent reports about its services."""

from unittest.mock import AsyncMock

from volstore.hosts.node.frontends.service_reports import ServiceReports
from volstore.protocol.work import Findings, Inventory


async def test_an_inventory_is_sent_without_the_parts_that_it_lacks():
    """The servers would read a null as an empty part, and health would then not know the version of the run."""
    registry = AsyncMock()
    registry.identity.id = "n"
    for inventory, parts in ((Inventory(), set()), (Inventory(findings=Findings()), {"Findings"})):
        await ServiceReports(registry).send_inventory(("default", "v"), "run", inventory)
        assert registry.done.call_args.args[2].keys() & {"Findings", "Remarks"} == parts
