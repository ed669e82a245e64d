"""The report of a node whose controller takes several calls at once."""

from msgspec.structs import replace

from tests.registry.core.attachments.helpers import managed


def report(id, calls, **flags):
    command = managed(id)
    seen = command.node.controller_plugins["p"]
    seen = replace(seen, controller_info=replace(seen.controller_info, **flags))
    attributes = {"csi.p.controller_calls": str(calls)} if calls else {}
    return replace(command, node=replace(command.node, controller_plugins={"p": seen}, attributes=attributes))
