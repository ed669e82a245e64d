"""The chapters of story.py for feature level 12."""


async def tell(do):
    await do("adopt-level", level=12)
    await registered_plugins(do)


async def registered_plugins(do):
    for id in ("without-hosts", "mistyped"):
        await do("register-plugin", id=id)
    modes = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{"id": "only-listed", "external_id": "e", "plugin_id": "without-hosts", **modes}])
    await do("deregister-plugin", id="mistyped")
    await do.refused("deregister-plugin", id="mistyped")
