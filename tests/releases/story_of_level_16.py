"""The chapter of story.py in which a restore is previewed, a lost claim is entered again, and the pause is ended."""

from story import N1, WRITE, allocation, claim, volume

from volstore.registry.core.plans.traces import trace
from volstore.registry.core.restores.preview_digest import digest_of


async def plan(do):
    await do("register-plugin", id="planned")
    disk = {"plugin_id": "planned", "access_mode": "single-node-writer", "attachment_mode": "file-system"}
    first = {"id": "planned", "external_id": "planned", "secrets": {"key": "planned"}, **disk}
    await do("apply-plan", steps=[{"volume": first, "facts": {"backup_pause": "5s"}, "arrives": True}], read={})
    move = {"volume": first | {"id": "moved"}, "facts": {}, "arrives": True, "former": ("default", "planned")}
    await do.refused("apply-plan", steps=[move], read={("volume", "default", "planned"): b"outdated"})
    subject = "volume", "default", "planned"
    await do("apply-plan", steps=[move], read={subject: trace(do.state, subject)})


async def tell(do):
    await plan(do)
    await do("put-volumes", volumes=[volume("in-use")])
    await do("put-allocations", allocations=[allocation(0x160, N1)])
    digest = digest_of(do.state, keep_access=True)
    await do.restore("restore-as-previewed", keep_access=True, digest=digest)
    await do.refused("pause-failover", paused=False)
    await do("use-volume-after-restore", **claim("in-use", 0x160, mode=WRITE))
    await do.resume()
