"""The chapters of story.py for feature level 12."""

import json


async def tell(do):
    await do("adopt-level", level=12)
    await registered_plugins(do)
    await notifications(do)
    await backup_options(do)


async def registered_plugins(do):
    for id in ("without-hosts", "mistyped"):
        await do("register-plugin", id=id)
    modes = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{"id": "only-listed", "external_id": "e", "plugin_id": "without-hosts", **modes}])
    await do("deregister-plugin", id="mistyped")
    await do.refused("deregister-plugin", id="mistyped")


async def backup_options(do):
    await do("tune-backups", namespace="default", off=True, thinning="4 weekly, 12 monthly", bandwidth=1 << 20)
    facts = {"backup_thinning": "7 daily", "backup_exclude": "/cache, *.tmp"}
    await do("set-facts", namespace="default", id="saved", values=facts)
    await do("check-backups", namespace="default", id="saved")
    (job,) = do.state.lifecycle.running_jobs()
    report = json.dumps({"gone": ["2" * 64]})
    await do("report-call", id=job.id, attempt=job.attempt, code="OK", result={"context": {"report": report}})
    await do("accept-lost-backups", namespace="default", id="saved")


async def notifications(do):
    await do("set-receivers", url="http://127.0.0.1:1/topic", alive_url="http://127.0.0.1:1/alive")
    await do("record-told", told={"channel": "program", "index": 1, "problems": {"volume-full/db": "db is full"}})
    await do("set-receivers", off=True)  # A server that opens this data must not write to its log by itself.
