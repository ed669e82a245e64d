"""The chapters of story.py for feature level 12."""

import json

import story_of_moving_copies
from story_of_level_11 import H


async def tell(do):
    await do("adopt-level", level=12)
    await registered_plugins(do)
    await services(do)
    await notifications(do)
    await target_is_read_again(do)
    await backup_options(do)
    await other_clusters_backups(do)
    await story_of_moving_copies.tell(do)


async def services(do):
    disk = {"plugin_id": "without-hosts", "access_mode": "single-node-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{"id": id, "external_id": id, **disk} for id in ("project", "project-log")])
    place = {"namespace": "default", "volume_id": "project", "node_id": H, "run_id": "run"}
    await do("join-queue-v2", **place, boot_id="boot", others=["project-log"])
    await do("set-service-state", namespace="default", id="project", state="stopped")
    await do("forget-service-volume", namespace="default", id="project-log")
    await do("join-queue-v2", **place, boot_id="boot", others=[])
    inventory = {"images": {"app:1": "sha256:1"}, "state": "stopped", "named_volume": "project"}
    await do("report-inventory", **place, inventory=inventory)


async def registered_plugins(do):
    for id in ("without-hosts", "mistyped"):
        await do("register-plugin", id=id)
    modes = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{"id": "only-listed", "external_id": "e", "plugin_id": "without-hosts", **modes}])
    await do("deregister-plugin", id="mistyped")
    await do.refused("deregister-plugin", id="mistyped")


async def target_is_read_again(do):
    """Level 11 has ended with a recovery, after which the list of backups isn't trusted."""
    (folder,) = (row.folder for row in do.state.volume_backups.repositories if row.backups)
    backup = {"id": "2" * 64, "time": 1, "source": {"volume": "saved"}, "size": 1, "files": 1, "consistent": True}
    report = json.dumps({"repositories": [{"folder": folder, "volume": "saved", "backups": [backup]}]})
    await do("run-backups")
    (job,) = do.state.lifecycle.running_jobs()
    await do("report-call", id=job.id, attempt=job.attempt, code="OK", result={"context": {"report": report}})


async def backup_options(do):
    await do("tune-backups", namespace="default", off=True, thinning="4 weekly, 12 monthly", bandwidth=1 << 20)
    facts = {"backup_thinning": "7 daily", "backup_exclude": "/cache, *.tmp"}
    await do("set-facts", namespace="default", id="saved", values=facts)
    await do("check-backups", namespace="default", id="saved")
    (job,) = do.state.lifecycle.running_jobs()
    report = json.dumps({"gone": ["2" * 64]})
    await do("report-call", id=job.id, attempt=job.attempt, code="OK", result={"context": {"report": report}})
    await do("accept-lost-backups", namespace="default", id="saved")


async def other_clusters_backups(do):
    async def report(**fields):
        (job,) = do.state.lifecycle.running_jobs()
        result = {"context": {"report": json.dumps(fields)}}
        await do("report-call", id=job.id, attempt=job.attempt, code="OK", result=result)

    owner = {"cluster": "0123abcd", "since": 9, "plugin_id": "p", "external_id": "e", "born": 5}
    backup = {"id": "f" * 64, "time": 1, "source": {"volume": "theirs"}, "size": 1, "files": 1, "consistent": True}
    found = {"folder": "theirs-0a", "volume": "theirs", "backups": [backup], "owners": [owner], "repaired": ["f" * 64]}
    await do("read-backups", namespace="default", id="theirs")
    await report(repositories=[found])
    await do.refused("delete-backups", namespace="default", id="theirs")
    await do("delete-others-backups", namespace="default", id="theirs", cluster="0123abcd")
    await report()  # The target is append-only, so the backup stays.
    await do("set-up-backups-with-mode", namespace="default", address="/backups", read_only=False)
    await report(repositories=[found])
    await do("run-backups")


async def notifications(do):
    await do("set-receivers", url="http://127.0.0.1:1/topic", alive_url="http://127.0.0.1:1/alive")
    await do("record-told", told={"channel": "program", "index": 1, "problems": {"volume-full/db": "db is full"}})
    await do("set-receivers", off=True)  # A server that opens this data must not write to its log by itself.
