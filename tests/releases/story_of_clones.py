"""The chapter of story.py in which a host resets, and a clone of it boots."""

from story import node, uuid

NODE = uuid(0xC10E)


async def tell(do):
    await do("describe-node", node=node(NODE), manages=True)
    await do("introduce-boot", node_id=NODE, boot_id="first", address="10.0.0.11")
    reset = {"node_id": NODE, "boot_id": "second", "address": "10.0.0.11"}
    await do("introduce-boot", **reset)
    await do("introduce-boot", **reset, waited=do.state.boots.get(NODE).question)
    clone = {"node_id": NODE, "boot_id": "clone", "address": "10.0.0.12"}
    await do("introduce-boot", **clone)
    await do("introduce-boot", **reset, answers=do.state.boots.get(NODE).question)
    await do("note-refused-boot", **clone, is_running=False)
    await do("introduce-boot", node_id=NODE, boot_id="waiting", address="10.0.0.13")
    row = do.state.boots.get(NODE)
    assert (row.boot_id, [other.id for other in row.others]) == ("second", ["first", "clone", "waiting"])
