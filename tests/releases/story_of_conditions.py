"""The chapter of story.py in which writes apply only to the object that their sender has read."""


async def tell(do):
    make = do.kinds["store-namespace"](name="conditional")
    await do("only-if", write=make, expected={"CreateIndex": 0})
    await do.refused("only-if", write=make, expected={"CreateIndex": 0})
    index, remove = do.state.namespace("conditional").create_index, do.kinds["delete-namespace"](name="conditional")
    await do.refused("only-if", write=remove, expected={"CreateIndex": index - 1})
    await do("only-if", write=remove, expected={"CreateIndex": index})
