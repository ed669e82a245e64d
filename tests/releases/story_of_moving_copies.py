"""A chapter of story_of_level_12.py, about the replicated volume that level 11 has left."""

from story import node, uuid
from story_of_level_9 import MIB
from story_of_level_11 import tunnel_of

PLUGIN, FIRST, SECOND = "replicated", uuid(0xC1), uuid(0xC2)
DISK = {"plugin_id": PLUGIN, "external_id": "twice"}


async def tell(do):
    """A host gets a new address, a restore names its hosts, a comparison begins, and a working copy begins to leave."""
    said = {"controller_calls": "4", "declares.replicates_on": "192.0.2.9", "declares.default_size": str(4 * MIB)}
    attributes = {f"csi.{PLUGIN}.{name}": value for name, value in said.items()} | {"volstore.stays_apart": "true"}
    report = node(FIRST, PLUGIN, attributes=attributes | tunnel_of(do, "192.0.2.9", SECOND))
    report["controller_plugins"][PLUGIN]["controller_info"]["supports_create_delete"] = True
    pool = {"replicated.csi.volstore/pool": FIRST}
    report["node_plugins"][PLUGIN]["node_info"]["accessible_topology"] = {"segments": pool}
    await do("describe-node", node=report, manages=True)
    where = {"class_name": PLUGIN, "size": 4 * MIB, "hosts": f"{FIRST},{SECOND}"}
    await do("create-from-backup-on-hosts", namespace="default", id="placed", backup="theirs", **where)
    (create,) = (one for one in do.state.lifecycle.unfinished() if one.plugin_id == PLUGIN and not one.is_job)
    await do("report-call", id=create.id, attempt=create.attempt, code="INVALID_ARGUMENT")
    for node_id, request in ((FIRST, "resync"), (SECOND, "in-step"), (FIRST, "in-step")):
        await ask(do, node_id, request)
    if "move-into-tunnel" in do.kinds:
        from volstore.protocol.tunnel import is_inside

        # The leader may have been quicker, so only the result counts.
        await do.attempt("move-into-tunnel", **DISK, epoch=do.state.replicas.get((PLUGIN, "twice")).pair.epoch)
        assert all(is_inside(copy.address) for copy in do.state.replicas.get((PLUGIN, "twice")).pair.copies)
    for copy in do.state.replicas.get((PLUGIN, "twice")).pair.copies:
        await do("report-copy-checks", node_id=copy.node_id, checks=[{"copy_id": copy.id, "mark": 2**34 + 1}])
    await do("compare-copies", **DISK)
    await do("replace-copy", **DISK, node_id=SECOND, new_node_id=SECOND)
    await ask(do, FIRST, "take-over")


async def ask(do, node_id, request):
    pair = do.state.replicas.get((PLUGIN, "twice")).pair
    copy_id = pair.sides(node_id)[0].id
    await do("ask-about-copy", **DISK, node_id=node_id, copy_id=copy_id, epoch=pair.epoch, request=request)
