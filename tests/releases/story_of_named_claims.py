"""The chapter of story.py in which programs claim a volume under their own names."""

VOLUME = {"namespace": "default", "id": "held-by-name"}


async def tell(do):
    await do("register-plugin", id="of-holders")
    modes = {"access_mode": "multi-node-single-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{**VOLUME, "external_id": "held", "plugin_id": "of-holders", **modes}])
    first = int(await do("claim-by-name", **VOLUME, holder="billing", mode=1))
    await do.refused("claim-by-name", **VOLUME, holder="billing", mode=1)
    second = int(await do("claim-by-name", **VOLUME, holder="billing", mode=1, take_over=True))
    await do.refused("release-by-name", **VOLUME, holder="billing", number=first)
    for force in (False, True):
        number = int(await do("claim-by-name", **VOLUME, holder="report", mode=0, **modes))
        await do("release-by-name", **VOLUME, holder="report", number=number, force=force)
    await do.refused("release-claim", **VOLUME, allocation_id=f"billing/{second}", state=3)
    assert list(do.state.volume(*VOLUME.values()).write_claims) == [f"billing/{second}"]
