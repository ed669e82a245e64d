"""The chapters of story.py for feature level 14."""

from story_of_level_11 import H


async def tell(do):
    await do("adopt-level", level=14)
    await compare_and_set(do)
    await remarks(do)
    await do("remember-answer")
    await do.refused("remember-answer", status=409, text="volume in use", reason="taken")


async def compare_and_set(do):
    disk = {"plugin_id": "without-hosts", "access_mode": "single-node-writer", "attachment_mode": "file-system"}
    register = {"volumes": [{"id": "compared", "external_id": "compared", **disk}]}
    await do("if-unchanged", write=register, read_at={("default", "compared"): 0})
    await do.refused("if-unchanged", write=register, read_at={("default", "compared"): 0})
    await do.refused("if-unchanged", write=register, read_at={("default", "compared"): 1})


async def remarks(do):
    place = {"namespace": "default", "node_id": H, "run_id": "run", "volume_id": "project", "inventory": {}}
    await do("accept-service-data", namespace="default", id="copy-from", findings=["began empty at 1: copy-to"])
    remarks = {"scripts": "digest", "finding": "hidden /data", "lies_in": "docker volume 1", "disarmed": ["dump"]}
    await do("report-remarks", **place, findings={"command": "digest", "misplaced": "beside"}, remarks=remarks)
    assert do.state.standbys.service(("default", "project")).stranded  # A report of an unknown run gets 200 too.
