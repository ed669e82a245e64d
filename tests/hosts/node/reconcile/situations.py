"""Builds what the reconciler decides from: the work, the record and the mounts of one volume."""

from volstore.hosts.node.reconcile.record import DONE, STARTED, UNDOING, Disk, Progress, Record, Target
from volstore.linux.mounts.mountinfo import Mount
from volstore.protocol.work import ATTACHED, Attachment, Claim

GONE, BEGUN, THERE, GOING = Progress(), Progress(phase=STARTED), Progress(phase=DONE), Progress(phase=UNDOING)
MOUNT = Mount("8:0", "/", "/data", frozenset({"rw"}), "ext4", shared=True)
READ_ONLY, OTHER = MOUNT._replace(options=frozenset({"ro"})), MOUNT._replace(device="8:16")
DISK = Disk(device="8:0", life="1")
BOUND = {"path": "/data", "bound": MOUNT.origin, "sealed": True}


def claim(id="a", **fields):
    return Claim(allocation_id=id, namespace="default", volume_id="v", **fields)


def work(*claims, state=ATTACHED, **fields):
    return Attachment(plugin_id="p", external_id="disk", state=state, claims=list(claims), **fields)


def target(progress=THERE, id="a", *, read_only=False, **fields):
    return Target(
        allocation_id=id, namespace="default", volume_id="v", read_only=read_only, progress=progress, **fields
    )


def record(*targets, stage=THERE, block=False, boot_id="boot", **fields):
    by_id = {each.allocation_id: each for each in targets}
    return Record(plugin_id="p", external_id="disk", block=block, boot_id=boot_id, stage=stage, targets=by_id, **fields)
