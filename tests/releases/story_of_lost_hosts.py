"""A chapter of story.py for level 13, about the replicated volume that the earlier levels have left."""

from story_of_moving_copies import FIRST


async def tell(do):
    """The host of the volume's only good copy is lost for good."""
    await do("adopt-level", level=13)
    await do("set-node-status", id=FIRST, status="down")
    await do("fence-host-v2", node_id=FIRST, on=True)
    await do("remove-lost-node", id=FIRST)
