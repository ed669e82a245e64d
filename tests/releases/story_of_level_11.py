"""The chapters of story.py for feature level 11: backups, replicas, a service's standing, and declared restores.

The namespace's schedule of backups is off for most of the story, so that the time of day doesn't change the story.
"""

import base64
import itertools
import json

from msgspec.structs import replace
from story import HOUR, node, uuid
from story_of_level_9 import MIB, ONE_WRITER, create, named, running, work

G, H = map(uuid, range(0xB1, 0xB3))
PLUGIN = "local"
_numbers = itertools.count(1)


async def tell(do):
    await do("adopt-level", level=11)
    for chapter in (others, backups, replicas):
        await chapter(do)


async def others(do):
    await create(do, "stands")
    await work(do)
    place = {"namespace": "default", "volume_id": "stands", "node_id": uuid(0xA1), "run_id": "run"}
    await do("join-queue-v2", **place, boot_id="boot", others=[])
    await do("report-standing", **place, standing={"unready": "it is starting", "addresses": ["192.0.2.1"]})
    await do("leave-queue", **place)
    await do("make-room", namespace="default", most_bytes=2**40)
    await do.refused("begin-job", kind="backup", **named("stands"))  # Every kind of job has a command of its own.
    await do.restore("restore-declared", keep_access=True)
    await do.resume()


async def backups(do):
    for chapter in (hosts, targets, saving, restores):
        await chapter(do)


async def hosts(do):
    """Two hosts that have restic, and storage of their own."""
    for node_id in (G, H):
        report = node(node_id, PLUGIN, attributes={"volstore.restic": "0.18.1", f"csi.{PLUGIN}.controller_calls": "4"})
        report["controller_plugins"][PLUGIN]["controller_info"]["supports_create_delete"] = True
        report["node_plugins"][PLUGIN]["node_info"]["accessible_topology"] = {"segments": {"host": node_id}}
        await do.let_mount(node_id)
        await do("describe-node", node=report, manages=True)
        await do.report("report-host", node_id)


def report_of(job):
    """What a node reports for a job that has succeeded."""
    if job.kind == "backup-setup":
        return {"created": True}
    if job.kind == "backup":
        number, source = next(_numbers), {"volume": job.volume_id, "volume_class": "pausing", "capacity": MIB}
        made = {"id": f"{number:x}" * 64, "time": 1_800_000_000 + number, "source": source, "size": 1000, "files": 2}
        return {"made": made | {"consistent": True}}
    return {"gone": job.parameters.get("forget", "").split()}


async def finish(do):
    """As the nodes, answer all calls and jobs."""
    while running(do):
        job = running(do)[0]
        if job.is_job:
            result = {"context": {"report": json.dumps(report_of(job))}}
        else:
            result = {"id": f"id-{job.csi_name}", "size": MIB, "topologies": [{"segments": {"host": job.executor}}]}
        await do("report-call", id=job.id, attempt=job.attempt, code="OK", result=result)
    assert not do.state.lifecycle.unfinished(), do.state.lifecycle.unfinished()


async def targets(do):
    await do.refused("set-up-backups", namespace="default", address="sftp:host:/backups")
    for namespace in ("prod", "default"):
        await do(
            "set-up-backups",
            namespace=namespace,
            address="/backups",
            new_password="throw-away",
            every=1000 * HOUR,
            keep=2000 * HOUR,
        )
        await finish(do)
        await do("schedule-backups", namespace=namespace, off=True)
    await do("remove-backup-target", namespace="prod")
    await do("run-backups")


async def saving(do):
    row = {"name": "pausing", "namespaces": ["*"], "plugin_id": PLUGIN, "capabilities": ONE_WRITER, "default_size": MIB}
    await do("put-class-v3", row=row | {"backup_pause": "10s"})
    await do("create-volumes", volumes=[{"id": "saved"}], classes={("default", "saved"): "pausing"}, node_id=G)
    await finish(do)
    await do("back-up-volume", **named("saved"))
    (job,) = running(do)
    await do("report-progress", id=job.id, attempt=job.attempt, done_bytes=500, total_bytes=1000)
    await do("yield-backup", **named("saved"), for_good=True)  # A backup that a user has asked for goes on.
    await finish(do)
    await do("back-up-volume", **named("saved"))
    await finish(do)
    await do("check-backups", **named("saved"))
    await finish(do)
    await do("delete-backups", **named("saved"), which="1" * 8)
    await finish(do)


async def restores(do):
    await do.refused("create-from-backup", **named("saved"), backup="saved")
    await do("create-from-backup", **named("from-backup"), backup="saved", node_id=H)
    await finish(do)
    await do("revert-to-backup", **named("saved"), backup="saved")
    await finish(do)
    await do("move-by-copy", **named("saved"), node_id=H)
    await finish(do)


def tunnel_of(do, address, *peers):
    """The attributes of a host whose tunnel works. New copies need them since feature level 15."""
    if "move-into-tunnel" not in do.kinds:
        return {}
    from volstore.protocol import tunnel

    own = {tunnel.KEY: base64.b64encode(address.encode().ljust(32)).decode(), tunnel.ENDPOINT: address}
    return own | {tunnel.proof_attribute(peer): tunnel.WORKS for peer in peers}


async def replicas(do):
    """A replicated volume whose second copy is lost and replaced. Rows stay in all tables of copies."""
    plugin, first, second = "replicated", uuid(0xC1), uuid(0xC2)
    disk = {"plugin_id": plugin, "external_id": "twice"}

    def pair():
        return do.state.replicas.get((plugin, "twice")).pair

    def copy_on(node_id):
        return disk | {"copy_id": pair().sides(node_id)[0].id}

    async def ask(node_id, *requests):
        for request in requests:
            await do("ask-about-copy", **copy_on(node_id), node_id=node_id, epoch=pair().epoch, request=request)

    for node_id, address in ((first, "192.0.2.1"), (second, "192.0.2.2")):
        said = {"controller_calls": "4", "declares.replicates_on": address, "declares.default_size": str(4 * MIB)}
        attributes = {f"csi.{plugin}.{name}": value for name, value in said.items()}
        report = node(node_id, plugin, attributes=attributes | tunnel_of(do, address, first, second))
        report["controller_plugins"][plugin]["controller_info"]["supports_create_delete"] = True
        pool = {"replicated.csi.volstore/pool": node_id}
        report["node_plugins"][plugin]["node_info"]["accessible_topology"] = {"segments": pool}
        await do.let_mount(node_id)
        await do("describe-node", node=report, manages=True)
        await do.report("report-host", node_id)
        await do("report-pool", plugin_id=plugin, node_id=node_id, size=100 * MIB, free=90 * MIB)
    await do("add-storage-class", plugin_id=plugin)
    id = await do("create-volumes", volumes=[{"id": "twice"}], classes={("default", "twice"): plugin})
    made = {"id": "twice", "size": 4 * MIB, "context": {"content": "ext4"}, "secret": "throw-away"}
    await do("report-new-disk", id=id, attempt=1, result=made)
    await ask(first, "in-step")
    await ask(second, "in-step", "detached")
    await do("report-copies", node_id=second, copies=[copy_on(second) | {"fault": "disk-lost"}])
    await ask(first, "take-over", "formatted", "parted", "let-go")
    await do("replace-copy", **disk, node_id=second)
    await do("report-copies", node_id=first, copies=[copy_on(first) | {"disk": "Consistent"}])
    await do("use-copy", **disk, node_id=first, epoch=pair().epoch)
    await do.refused("recall-pair", **disk, node_id=first, since=1, pair=pair())
    if "move-into-tunnel" in do.kinds:
        await do.refused("move-into-tunnel", **disk, epoch=pair().epoch - 1)
    await work(do)
    # From here on, the leader may begin to read the backup target. Level 12 answers that job, which `work` would fail.
    await do("note-recovery-v2")
    stored = pair()
    if "move-into-tunnel" in do.kinds:  # The hosts recall a pair outside the tunnel, which level 12's chapter moves.
        plain = tuple(replace(copy, address=f"192.0.2.{number}") for number, copy in enumerate(stored.copies, 1))
        stored = replace(stored, copies=plain, epoch=stored.epoch + 1)
    for node_id in (first, second):
        await do("recall-pair", **disk, node_id=node_id, since=do.state.unbroken_since, pair=stored)
    for host in list(do.state.attachments.hosts):
        await do.report("report-host", host.id)
    await do("confirm-hosts")
    await do.resume()
