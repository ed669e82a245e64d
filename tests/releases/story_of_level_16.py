"""The chapter of story.py in which a restore is previewed, a lost claim is entered again, and the pause is ended."""

from story import N1, WRITE, allocation, claim, volume

from volstore.registry.core.restores.preview_digest import digest_of


async def tell(do):
    await do("put-volumes", volumes=[volume("in-use")])
    await do("put-allocations", allocations=[allocation(0x160, N1)])
    digest = digest_of(do.state, keep_access=True)
    await do.restore("restore-as-previewed", keep_access=True, digest=digest)
    await do.refused("pause-failover", paused=False)
    await do("use-volume-after-restore", **claim("in-use", 0x160, mode=WRITE))
    await do.resume()
