"""The chapters of story.py for feature level 13."""

from story_of_level_11 import H


async def tell(do):
    await do("adopt-level", level=13)
    await services(do)


async def services(do):
    disk = {"plugin_id": "without-hosts", "access_mode": "single-node-writer", "attachment_mode": "file-system"}
    await do("put-volumes", volumes=[{"id": id, "external_id": id, **disk} for id in ("copy-from", "copy-to")])
    place = {"namespace": "default", "node_id": H, "run_id": "run"}
    await do("join-queue-as-job", **place, volume_id="copy-from", boot_id="boot", others=["copy-to"])
    findings = {"command": "digest", "has_served": True, "misplaced": "beside", "contents": {"content": "sha256:1"}}
    await do("report-findings", **place, volume_id="project", inventory={"state": "stopped"}, findings=findings)
