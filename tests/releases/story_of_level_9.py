"""The chapters of story.py for feature level 9: classes, operations, snapshots, standbys, fences, joining and restores.

The server's own leader works beside the story: it runs schedules, chooses checkers and reviews fences. Where the leader
may have been quicker, the story uses `do.attempt`, which takes any outcome.
"""

from story import HOUR, POLICY, READY_TO_FREE, WRITE, allocation, claim, hashed, node, uuid, volume

A, B, C = map(uuid, range(0x91, 0x94))
PLUGIN = "made"
MIB = 2**20
ONE_WRITER = [{"access_mode": "single-node-writer", "attachment_mode": "file-system"}]


async def tell(do):
    await do("adopt-level", level=9)
    for chapter in (hosts, creates, snapshots, deletes, restores, standbys, fences, attaches, joining):
        await chapter(do)


async def describe(do, *node_ids):
    able = ("create_delete", "create_delete_snapshot", "clone", "expand")
    for node_id in node_ids:
        attributes = {"volstore.fence_dir": "/usr/sbin", "volstore.roots": "1", f"csi.{PLUGIN}.controller_calls": "4"}
        report = node(node_id, PLUGIN, attributes=attributes)
        report["controller_plugins"][PLUGIN]["controller_info"] |= {f"supports_{name}": True for name in able}
        report["node_plugins"][PLUGIN]["node_info"]["supports_expand"] = True
        await do.let_mount(node_id)  # Otherwise its controller would get no secrets.
        await do("describe-node", node=report, manages=True)
        await do.report("report-host", node_id)


async def hosts(do):
    await describe(do, A, B, C)
    await do("store-allocations-v2", allocations=[allocation(0x91, A), allocation(0x92, B), allocation(0x93, C)])


async def wait(do, seconds):
    await do("advance-time", base=do.state.log_time, elapsed=seconds * 10**9)


def running(do):
    return [operation for operation in do.state.lifecycle.unfinished() if operation.state == "assigned"]


async def answer(do, code="OK", *, ready=True, unanswered=False):
    """As the controller that got the first call. Its IDs follow from the names, as a repeated call needs it."""
    operation = running(do)[0]
    source = do.state.volume(operation.namespace, operation.volume_id)
    size = operation.volume.requested_capacity_min if operation.volume else source.capacity if source else 0
    result = {"id": f"id-{operation.csi_name}", "size": size, "ready": ready, "needs_node": True, "created": 1}
    outcome = {"code": code, "message": "" if code == "OK" else "the driver says no", "unanswered": unanswered}
    await do("report-call", id=operation.id, attempt=operation.attempt, result=result, **outcome)


async def work(do):
    """Answer every call, also those that wait for a pause to end."""
    for _ in range(200):
        if running(do):
            await answer(do)
        elif do.state.lifecycle.unfinished():
            await wait(do, 300)
        else:
            return
    raise AssertionError(do.state.lifecycle.unfinished())


def wanted(id, size=MIB, **fields):
    own = {"name": id, "plugin_id": PLUGIN, "requested_capabilities": ONE_WRITER}
    return {"id": id, "requested_capacity_min": size, **own, **fields}


async def create(do, id, class_name="", **fields):
    if class_name:
        return await do("create-volumes", volumes=[{"id": id, **fields}], classes={("default", id): class_name})
    return await do("create-volumes", volumes=[wanted(id, **fields)])


def named(id):
    return {"namespace": "default", "id": id}


def disk(do, id):
    return {"plugin_id": PLUGIN, "external_id": do.state.volume("default", id).external_id}


async def mount(do, id, node_id, **fields):
    number = int(node_id[:8], 16)
    await do("use-volume-v2", **claim(id, number, mode=WRITE, path="/srv/data", **ONE_WRITER[0], **fields))
    target = {"allocation_id": uuid(0x100 + number), "state": "published"}
    await do.report("report-host", node_id, {**disk(do, id), "staged": True, "targets": [target]})


async def unmount(do, id, node_id):
    await do("release-claim", **claim(id, int(node_id[:8], 16), state=READY_TO_FREE))
    await do.report("report-host", node_id)


async def creates(do):
    fast = {
        "name": "fast",
        "namespaces": ["*"],
        "plugin_id": PLUGIN,
        "parameters": {"type": "ssd"},
        "secrets": {"password": "throw-away"},
        "capabilities": ONE_WRITER,
        "mount_options": {"fs_type": "ext4", "mount_flags": ["noatime"]},
        "default_size": MIB,
        "max_size": 8 * MIB,
        "owner": "999",
        "mode": "0770",
        "prefix": "fast-",
    }
    await do("put-class", row=fast)
    await do("put-class", row=fast | {"secrets": {}, "delete_on_remove": True}, keep_secrets=True)
    await do("put-class", row=fast | {"name": "gone", "prefix": ""})
    await do("delete-class", name="gone")

    await create(do, "classy", "fast")
    await create(do, "classy", "fast")  # joins the create that runs
    await do("renew-operation", id=running(do)[0].id, attempt=running(do)[0].attempt)
    await answer(do, "UNAVAILABLE")
    await work(do)
    await do.refused("delete-class", name="fast")
    await do.refused("create-volumes", volumes=[wanted("twice"), wanted("twice")])
    await create(do, "plain", secrets={"key": "throw-away"})
    await work(do)
    await create(do, "too-large")
    await answer(do, "OUT_OF_RANGE")
    await create(do, "unanswered")
    await answer(do, "DEADLINE_EXCEEDED", unanswered=True)
    await do("cancel-volume-operation", id=do.state.lifecycle.creating("default", "unanswered").id)
    await work(do)
    await create(do, "regretted")
    await do("delete-volume", **named("regretted"))  # cancels the create, whose disk is then cleaned up
    await work(do)
    await create(do, "clone", clone_id=disk(do, "plain")["external_id"])
    await work(do)

    await mount(do, "classy", A)
    await do("expand-volume", **named("classy"), low=2 * MIB)
    await work(do)
    for error in ("no space", ""):
        await do("report-expansion", node_id=A, **disk(do, "classy"), capacity=2 * MIB, error=error)
    await do("report-conditions", node_id=A, conditions=[{**disk(do, "classy"), "node_id": A, "message": "slow"}])
    await do.refused("delete-volume", **named("classy"))
    await unmount(do, "classy", A)
    await do("put-and-expand-volumes", volumes=[wanted("plain", 3 * MIB, **disk(do, "plain"))], keep_secrets=True)
    await work(do)
    await do("put-volumes", volumes=[volume("by-hand", PLUGIN)], failover={("default", "by-hand"): "manual"})

    question = {"call": "ListVolumes", "plugin_id": PLUGIN, "node_id": A, "args": b"{}"}
    await do("answer-question", id=await do("ask-plugins", questions=[question]), code="OK", answer=b"{}")


def snapshot_id(do, name):
    return do.state.lifecycle.snapshot_named(PLUGIN, "default", name).id


async def take(do, id, name):
    await do("take-snapshots", namespace="default", wanted=[{"volume_id": id, "name": name}])


async def snapshots(do):
    await take(do, "classy", "slow")
    await answer(do, ready=False)
    await work(do)
    await take(do, "plain", "refused")
    await answer(do, "INVALID_ARGUMENT")
    await take(do, "plain", "gone")
    await work(do)
    await create(do, "copy", snapshot_id=snapshot_id(do, "gone"), size=3 * MIB)
    await do.refused("delete-snapshot", namespace="default", plugin_id=PLUGIN, id=snapshot_id(do, "gone"))
    await work(do)
    for id in (snapshot_id(do, "gone"), "taken-elsewhere"):
        await do("delete-snapshot", namespace="default", plugin_id=PLUGIN, id=id)
        await work(do)

    await do("set-schedule", namespace="default", volume_id="plain", schedule={"every": HOUR, "keep": 2 * HOUR})
    for _ in range(4):
        await wait(do, 3600)
        await do("run-schedules")
        await work(do)
    for schedule in ({"every": 0, "keep": 0}, None):
        await do("set-schedule", namespace="default", volume_id="plain", schedule=schedule)
    await work(do)


async def destroy(do, id, **fields):
    """Have the driver delete a volume's disk. From level 16 on, the disk first goes to the bin."""
    if do.state.volume("default", id) is not None or do.state.level < 16:
        await do("delete-volume", **named(id), **fields)
    if do.state.level >= 16:
        await do("empty-bin", **named(id), **fields)


async def deletes(do):
    await destroy(do, "clone")
    await answer(do, "FAILED_PRECONDITION")
    await work(do)
    await destroy(do, "clone", secrets={"key": "other"})
    await work(do)
    await do("delete-volume", **named("clone"))  # repeated after its end
    await create(do, "clone")
    await work(do)

    await take(do, "copy", "outlasts")
    await work(do)
    await do.attempt("delete-volume", **named("copy"))
    await work(do)

    await create(do, "forgotten", "fast")
    await work(do)
    await take(do, "forgotten", "of-the-forgotten")
    await work(do)
    kept = disk(do, "forgotten")
    for again in ("forgotten", "other-name"):
        await do("deregister-volume", **named("forgotten"))
        await do("put-volumes", volumes=[volume(again, secrets={"password": "throw-away"}, **kept)])
    await do("deregister-volume", **named("other-name"))
    await do.attempt("create-volumes", volumes=[{"id": "forgotten"}], classes={("default", "forgotten"): "fast"})
    await work(do)


async def restores(do):
    """After the backup, a disk is made, one is deleted, a snapshot is taken, and a create still runs."""
    await create(do, "deleted-later")
    await work(do)
    await create(do, "under-way")
    backup = do.backup()
    await work(do)
    await create(do, "made-later", "fast")
    await destroy(do, "deleted-later")
    await take(do, "plain", "taken-later")
    await work(do)
    await mount(do, "made-later", A)
    await create(do, "still-runs")
    for how in ({"keep_access": True}, {"foreign": True}, {"foreign": True, "hosts_checked": True}):
        await do.restore("restore-state", backup, **how)
        await do.attempt("create-volumes", volumes=[wanted("too-early")])
    await do("note-recovery-v2")
    await describe(do, A, B, C)
    await do("confirm-hosts")
    await work(do)
    await do.resume()


def place(node_id, **fields):
    return {"namespace": "default", "volume_id": "served", "node_id": node_id, "run_id": "run", **fields}


async def standbys(do):
    await create(do, "served")
    await work(do)
    await do("set-volume-failover", **named("served"), failover="automatic")
    await do.refused("join-queue", **place(A, boot_id="boot"))  # The node has no fence device yet.
    for node_id in (A, B, C):
        options = {"ip": f"bmc-{node_id[:8]}.example", "password": "throw-away"}
        await do("put-fence-device", node_id=node_id, program="fence_ipmilan", options=options)
        await do("join-queue", **place(node_id, boot_id="boot"))
    await mount(do, "served", A)
    await do("move-volume", **named("served"), node_id=C)
    await unmount(do, "served", A)
    await mount(do, "served", C)
    await do("update-drain-v2", id=C, drain={"deadline": HOUR})
    await unmount(do, "served", C)
    await do("update-drain-v2", id=C, drain=None, eligible=True)
    for node_id in (B, C):
        await do("leave-queue", **place(node_id))
    await mount(do, "served", A)
    await do("join-queue", **place(B, boot_id="boot"))


def last_fence(do):
    return list(do.state.failover.fences)[-1]


async def begin_fence(do):
    await do.attempt("begin-fence", node_id=A, node_index=do.state.node(A).modify_index, executor=B)


async def end_attempt(do, result, **fields):
    await do("report-fence", id=last_fence(do).id, attempt=last_fence(do).attempt, result=result, **fields)


async def fences(do):
    await do("assign-fence-checkers", node_id=A, checkers=[B, C])
    revision = do.state.failover.devices.get(A).revision
    for result in ("failed", "off", "on"):
        await do("report-fence-check", checker=B, node_id=A, revision=revision, result=result, message="no route")

    await do("set-node-status", id=A, status="down")
    await begin_fence(do)
    await end_attempt(do, "failed", message="no route")
    await do("set-node-status", id=A, status="ready")  # It was only away, so the fence is cancelled.
    await wait(do, 600)
    await do.attempt("review-fence", id=last_fence(do).id)

    await do("pause-failover", paused=True, reason="maintenance")
    await do("set-node-status", id=A, status="down")
    await do.refused("begin-fence", node_id=A, node_index=do.state.node(A).modify_index, executor=B)
    await do("pause-failover", paused=False)
    await begin_fence(do)
    await end_attempt(do, "off")
    await mount(do, "served", B)
    await do("set-node-status", id=A, status="ready")
    await do.refused("review-fence", id=last_fence(do).id)
    await do.report("report-host", A, boot_id="next")
    await do.attempt("review-fence", id=last_fence(do).id)

    await do("leave-queue", **place(B))
    await do("set-node-status", id=B, status="down")
    await do("fence-host-v2", node_id=B, on=True, reason="powered off", force=True)
    await do("delete-fence-device", node_id=C)
    await do.attempt("delete-node", id=B)
    await describe(do, B)
    await do("fence-host-v2", node_id=B, on=False)
    await do.attempt("leave-queue", **place(A))
    await do("set-volume-failover", **named("served"), failover="")


async def attaches(do):
    host = uuid(0x94)
    await do("describe-node", node=node(host, "attaching", attaches=True), manages=True)
    await do.report("report-host", host)
    await do("put-volumes", volumes=[volume("attached", "attaching")])
    await do("store-allocations-v2", allocations=[allocation(0x94, host)])
    await do("use-volume-v2", **claim("attached", 0x94, mode=WRITE, share=True))
    await do.end_operation("finish-attempt", publish_context={"device": "/dev/xvdd"})
    await do("release-claim", **claim("attached", 0x94, state=READY_TO_FREE))
    await do.report("report-host", host)
    await do.end_operation("finish-attempt")


async def joining(do):
    for number, role in ((0x95, "server"), (0x96, "node")):
        token = {"accessor_id": uuid(number), "secret_hash": hashed(role)}
        await do("put-join-token", **token, role=role, ttl=10 * 365 * 24 * HOUR)
    for secret in ("first", "first", "second"):
        await do("join-server", name="s2", accessor_id=uuid(0x97), secret_hash=hashed(secret))
    policy = {"text": POLICY, "rules": do.rules}
    joiner = {"name": "n9", "node_id": uuid(0x99), "node_secret_hash": hashed("n9"), "accessor_id": uuid(0x98)}
    for _ in range(2):
        await do("join-node", **joiner, secret_hash=hashed("token of n9"), own=policy, reader=policy)
    await do.refused("join-node", **joiner, secret_hash=hashed("another machine"), own=policy, reader=policy)
