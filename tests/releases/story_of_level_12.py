"""The chapters of story.py for feature level 12."""


async def tell(do):
    await do("adopt-level", level=12)
