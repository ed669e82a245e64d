"""The chapters of story.py for what feature level 13 has added to backups and to the bin."""

import json

from story_of_level_9 import MIB, named, running
from story_of_level_11 import H, finish


async def tell(do):
    await do("adopt-level", level=13)
    await recovery(do)
    await undone_revert(do)


async def recovery(do):
    """Level 12 has left the backup of another cluster's volume in the list."""
    await do("create-from-backup", **named("theirs"), backup="theirs", class_name="pausing", node_id=H)
    settings = {"backup_exclude": "/cache", "inherited_backup_thinning": "7 daily"}
    disk = {"id": "recovered", "size": MIB, "topologies": [{"segments": {"host": H}}]}
    for result in (disk, {"context": {"report": json.dumps({"settings": settings})}}):
        (job,) = running(do)
        await do("report-call", id=job.id, attempt=job.attempt, code="OK", result=result)


async def undone_revert(do):
    await do("revert-to-backup", **named("theirs"), backup="theirs")
    await finish(do)
    await do("revert-to-kept", **named("theirs"), external_id="recovered")
    await do.refused("revert-to-kept", **named("theirs"), external_id="recovered")
