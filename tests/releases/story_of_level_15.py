"""The chapter of story.py in which volumes get labels and other names, and a register changes nothing."""

CAPABILITY = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}


def given(id, **fields):
    disk = {"plugin_id": "of-labels", "external_id": id}
    return {"namespace": "default", "id": id, **disk, "requested_capabilities": [CAPABILITY], **fields}


async def tell(do):
    async def label(id, text):
        register = {"volumes": [given(id)]}
        await do("register-with-facts", register=register, facts={("default", id): {"meta": text}})

    await do("register-plugin", id="of-labels")
    for id in ("labelled", "labelled-and-kept", "no-longer-labelled"):
        await label(id, '{"cost centre":"0420","owner":"billing"}')
    await label("no-longer-labelled", "{}")
    await do("deregister-volume", namespace="default", id="labelled-and-kept")
    for _ in range(2):
        await do("put-volumes", volumes=[given("labelled", name="renamed", parameters={"kind": "ssd"})])
    row = do.state.volume("default", "labelled")
    assert (row.name, row.meta["owner"]) == ("renamed", "billing")
    assert row.modify_index < do.state.index
