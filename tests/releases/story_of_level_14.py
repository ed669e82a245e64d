"""The chapters of story.py for feature level 14."""


async def tell(do):
    await do("adopt-level", level=14)
    await compare_and_set(do)
    await do("remember-answer")
    await do.refused("remember-answer", status=409, text="volume in use", reason="taken")


async def compare_and_set(do):
    disk = {"plugin_id": "without-hosts", "access_mode": "single-node-writer", "attachment_mode": "file-system"}
    register = {"volumes": [{"id": "compared", "external_id": "compared", **disk}]}
    await do("if-unchanged", write=register, read_at={("default", "compared"): 0})
