"""A life of a registry in which every kind of command is applied.

A server of the recorded release proposes it (`inside.py serve_story`). Commands are named by their tags and fields, so
it depends on no module's place. A new kind of command needs a line here before its release can be recorded.
"""

import asyncio
import hashlib
import json
import time
from pathlib import Path

import inside
import msgspec

SECRETS = {
    "management": "00000000-0000-4000-8000-00000000000a",
    "reader": "00000000-0000-4000-8000-00000000000b",
}
HOUR = 3600 * 10**9
POLICY = 'namespace "default" { capabilities = ["csi-read-volume", "csi-list-volume"] }\nnode { policy = "read" }'
MAY_MOUNT = 'namespace "*" { capabilities = ["csi-mount-volume"] }'
READ, WRITE, RELEASE = range(3)
READY_TO_FREE = 3


def uuid(number):
    return f"{number:08x}-1111-4222-8333-{number:012x}"


def hashed(secret):
    return hashlib.sha256(secret.encode()).digest()


N1, N2, N3, HOST, OTHER_HOST, DISK = map(uuid, range(1, 7))


def built(info, value):
    """`value` as a value of the type: a dictionary becomes a struct where the type has one."""
    types = msgspec.inspect
    if isinstance(info, types.UnionType) and value is not None:
        return built(info.types[0], value)
    if isinstance(info, types.StructType) and isinstance(value, dict):
        fields = {field.name: field.type for field in info.fields}
        return info.cls(**{name: built(fields[name], one) for name, one in value.items()})
    if isinstance(info, types.VarTupleType):
        return tuple(built(info.item_type, one) for one in value)
    if isinstance(info, types.DictType):
        return {key: built(info.value_type, one) for key, one in value.items()}
    return value


class Teller:
    def __init__(self, log, machine):
        self.log, self.machine = log, machine
        self.kinds, self.format = inside.command_kinds(), inside.module_of("Stamped")
        self.rules = inside.module_of("PolicyError").parse_policy(POLICY)
        self.decode_outcome = inside.module_of("decode_outcome").decode_outcome

    @property
    def state(self):
        return self.machine.state

    async def __call__(self, tag, **fields):
        outcome = await self.attempt(tag, **fields)
        assert outcome.status == 200, (tag, outcome)
        return outcome.text

    async def refused(self, tag, **fields):
        """A refusal's status and text are stored, so they must stay as they are too."""
        outcome = await self.attempt(tag, **fields)
        assert outcome.status != 200, tag

    async def attempt(self, tag, **fields):
        command = built(msgspec.inspect.type_info(self.kinds[tag]), fields)
        entry = self.format.encode(self.format.Stamped(time.time_ns(), command))
        answer = await self.log.propose(entry, asyncio.get_running_loop().time() + 60)
        return self.decode_outcome(answer.result)

    def backup(self):
        return b"".join(self.machine.capture().chunks())

    async def restore(self, tag, data=None, **fields):
        """Restore the backup `data`, or else the present state."""
        data = data or self.backup()
        await self("begin-restore", id=tag, size=len(data), digest=hashlib.sha256(data).digest())
        await self("restore-piece", id=tag, number=1, data=data)
        await self(tag, id=tag, **fields)

    async def resume(self):
        """End the pause that follows a restore."""
        await (self("resume-after-restore") if self.state.level >= 16 else self("pause-failover", paused=False))

    async def let_mount(self, node_id):
        rules = inside.module_of("PolicyError").parse_policy(MAY_MOUNT)
        await self("put-acl-policy", name=f"node-{node_id}", description="", text=MAY_MOUNT, rules=rules)

    async def report(self, tag, node_id, *volumes, boot_id="boot"):
        """As a node agent that has read its work."""
        index = self.state.attachments.host(node_id).work_index
        await self(tag, node_id=node_id, boot_id=boot_id, work_index=index, volumes=volumes)

    async def end_operation(self, tag, code="OK", **fields):
        (operation,) = self.state.attachments.calls
        await self(tag, id=operation.id, attempt=operation.attempt, code=code, **fields)


def node(id, plugin="p", *, attaches=False, **fields):
    seen = {"plugin_id": plugin, "healthy": True, "provider": "ebs", "provider_version": "1.2"}
    controller = {**seen, "controller_info": {"supports_attach_detach": attaches}}
    return {
        "id": id,
        "name": f"node-{id[:8]}",
        "datacenter": "dc1",
        "node_plugins": {plugin: {**seen, "node_info": {"id": f"i-{id[:8]}", "max_volumes": 20}}},
        "controller_plugins": {plugin: controller},
        **fields,
    }


def volume(id, plugin="p", mode="single-node-writer", **fields):
    modes = {"access_mode": mode, "attachment_mode": "file-system"}
    return {"id": id, "name": id, "external_id": f"ext-{id}", "plugin_id": plugin, **modes, **fields}


def allocation(number, node_id, status="running", **more):
    id = uuid(0x100 + number)
    stub = {"ID": id, "NodeID": node_id, "JobID": "web", "ClientStatus": status, "DesiredStatus": "run", **more}
    fields = {"node_id": node_id, "job_id": "web", "client_status": status, "desired_status": "run"}
    return {"id": id, **fields, "stub": {**stub, "Namespace": "default"}}


def claim(id, number, **fields):
    return {"namespace": "default", "id": id, "allocation_id": uuid(0x100 + number), **fields}


def claim_key(id, number, node_id):
    return {"namespace": "default", "volume_id": id, "allocation_id": uuid(0x100 + number), "node_id": node_id}


async def tell(log, machine):
    do = Teller(log, machine)
    await do("put-namespace", name="prod", description="für alle")
    await do("put-node", node=node(N1))
    await log.snapshot_now()
    await first_level(do)
    if "only-if" in do.kinds:
        import story_of_conditions

        await story_of_conditions.tell(do)
    if "take-claim" in do.kinds:
        await restores(do)
    if inside.feature_level() >= 16:
        import story_of_level_16

        await story_of_level_16.tell(do)
    if "create-volumes" in do.kinds:
        import story_of_level_9  # It imports this module.

        await story_of_level_9.tell(do)
    if "set-facts" in do.kinds:
        import story_of_level_10

        await story_of_level_10.tell(do)
    if "back-up-volume" in do.kinds:
        import story_of_level_11

        await story_of_level_11.tell(do)
    if inside.feature_level() >= 12:
        import story_of_level_12

        await story_of_level_12.tell(do)
    if inside.feature_level() >= 13:
        import story_of_level_13

        await story_of_level_13.tell(do)
    if "revert-to-kept" in do.kinds:
        import story_of_recoveries

        await story_of_recoveries.tell(do)
    if "remove-lost-node" in do.kinds:
        import story_of_lost_hosts

        await story_of_lost_hosts.tell(do)
    if inside.feature_level() >= 14:
        import story_of_level_14

        await story_of_level_14.tell(do)
    if "introduce-boot" in do.kinds:
        import story_of_clones

        await story_of_clones.tell(do)
    if "claim-by-name" in do.kinds:
        import story_of_named_claims

        await story_of_named_claims.tell(do)
    if inside.feature_level() >= 15:
        import story_of_level_15

        await story_of_level_15.tell(do)
    if "take-claim" in do.kinds:
        for chapter in (access, claims, nodes, attachments, host_volumes):
            await chapter(do)
    say_that_it_is_told()


def say_that_it_is_told():
    """The recorder waits for this file."""
    Path("telling").write_text(json.dumps(SECRETS))
    Path("telling").rename("told")


async def first_level(do):
    await do("bootstrap-acl", accessor_id=uuid(0xA), secret_hash=hashed(SECRETS["management"]))
    for name in ("reader", "gone"):
        await do("put-acl-policy", name=name, description="reads", text=POLICY, rules=do.rules)
        await do("put-namespace", name=name)
    await do("delete-acl-policy", name="gone")
    await do("delete-namespace", name="gone")
    for id, secret in ((uuid(0xB), SECRETS["reader"]), (uuid(0xC), "gone")):
        await do("put-acl-token", accessor_id=id, secret_hash=hashed(secret), kind="client", policies=["reader"])
    await do("delete-acl-token", accessor_id=uuid(0xC))

    for id in (N2, N3):
        await do("put-node", node=node(id))
    rich = volume(
        "rich",
        mount_options={"fs_type": "ext4", "mount_flags": ["noatime"]},
        secrets={"password": "throw-away"},
        parameters={"type": "gp3"},
        context={"zone": "ü"},
        requested_capacity_min=2**30,
        requested_capacity_max=2**31,
    )
    shared = volume("shared", mode="multi-node-multi-writer")
    await do("register-volumes", namespace="default", volumes=[rich, shared, volume("gone"), volume("free")])
    await do("register-volumes", namespace="prod", volumes=[volume("other")])
    await do("deregister-volume", namespace="default", id="gone")
    await do("put-allocations", allocations=[allocation(1, N1), allocation(2, N2), allocation(3, N3)])
    await do("claim-volume", **claim("rich", 1, mode=WRITE))
    for number in (2, 3):
        await do("claim-volume", **claim("shared", number, mode=READ))
    await do("put-allocations", allocations=[allocation(2, N2, "complete")])
    await do("detach-volume", namespace="default", id="shared", node_id=N2)
    await do("delete-allocation", id=uuid(0x103))
    await do("set-node-status", id=N3, status="down")
    await do("delete-node", id=N3)
    await do("put-allocations", allocations=[allocation(4, N3)])
    await do("claim-volume", **claim("shared", 4, mode=READ))
    await do("delete-allocation", id=uuid(0x104))
    await do("sweep-claims", claims=[claim_key("shared", 4, N3)])
    await do.restore("abandon-restore")
    await do.restore("commit-restore")


async def restores(do):
    await do("advance-time", base=0, elapsed=0, wall=time.time_ns())
    await do("advance-time", base=do.state.log_time, elapsed=10**9)
    await do("note-leader", name="s1", term=1, members=["s1"])
    await do("bound-history", bounds={"changes": 50, "seconds": 3650 * 86400, "total": 10_000})
    for tag in ("adopt-restore", "replace-state", "replace-registry"):
        await do.restore(tag)
    await do.restore("restore-backup", keep_access=True)
    await do.restore("restore-elsewhere", hosts_checked=True)
    await do("note-recovery")
    await do("confirm-hosts")


async def access(do):
    job = {"namespace": "default", "job_id": "web"}
    await do("put-job-policy", name="job", description="", text=POLICY, rules=do.rules, job_acl=job)
    await do("store-namespace", name="full", meta={"team": "db"}, node_pools={"default": "default"})
    for number, name in ((0x20, "readers"), (0x21, "gone")):
        await do("put-acl-role", id=uuid(number), name=name, policies=["reader"], new=True)
        method = {"kind": "JWT", "locality": "local", "max_ttl": 24 * HOUR, "key": bytes(32)}
        await do("put-auth-method", name=name, config={"audiences": ["volstore"]}, **method)
        rule = {"method": "readers", "bind_type": "role", "bind_name": "readers"}
        await do("put-binding-rule", id=uuid(number + 0x10), new=True, **rule)
    await do("delete-acl-role", id=uuid(0x21))
    await do("delete-binding-rule", id=uuid(0x31))
    await do("delete-auth-method", name="gone")
    roles = [{"name": "readers"}]
    await do("grant-acl-token", accessor_id=uuid(0xD), secret_hash=hashed("d"), kind="client", roles=roles)
    await do("offer-session", accessor_id=uuid(0xD), secret_hash=hashed("once"))
    await do("open-session", one_time_hash=hashed("once"), accessor_id=uuid(0xE), secret_hash=hashed("e"), lasts=HOUR)
    method = {"method": "readers", "method_index": do.state.access.methods.get("readers").modify_index, "rules": []}
    token = {"accessor_id": uuid(0xF), "secret_hash": hashed("f"), "name": "login", "roles": [uuid(0x20)]}
    await do("log-in", subject="ci", **method, **token)
    before = do.state.access.cluster_keys.modify_index
    await do("put-cluster-keys", holders=[], current=0, if_modify_index=before)


async def claims(do):
    both = [
        {"access_mode": mode, "attachment_mode": "file-system"}
        for mode in ("single-node-writer", "multi-node-reader-only")
    ]
    chosen = volume("chosen", mode="", attachment_mode="", requested_capabilities=both)
    await do("merge-volumes", volumes=[chosen, volume("merged", secrets={"k": "v"})])
    await do("update-volumes", volumes=[volume("merged", context={"a": "b"})])
    await do("report-allocations", allocations=[allocation(5, N1), allocation(6, N1)])
    await do("store-allocations", allocations=[allocation(7, N2)])
    await do("take-claim", **claim("merged", 5, mode=WRITE))
    await do("release-claim", **claim("merged", 5, state=READY_TO_FREE))
    await do("use-volume", **claim("chosen", 7, mode=READ, **both[1]))
    await do("take-claim", **claim("shared", 6, mode=WRITE))
    await do("delete-allocation", id=uuid(0x106))
    await do("free-claims", claims=[claim_key("shared", 6, N1)])


async def nodes(do):
    for name in ("gpu", "gone"):
        await do("put-node-pool", pool={"name": name, "description": "a pool", "meta": {"k": "v"}})
    await do("delete-node-pool", name="gone")
    await do("report-node", node=node(N3, node_pool="gpu", attributes={"kernel.name": "linux"}))
    await do("set-eligibility", id=N2, eligible=False)
    await do("update-drain", id=N3, drain={"deadline": HOUR}, meta={"why": "repair"})
    await do("end-drain", id=N3)
    await do("set-node-status", id=N3, status="down")
    for _ in range(3):
        await do("advance-time", base=do.state.log_time, elapsed=HOUR)
    await do("sweep-node", id=N3, if_modify_index=0, down_for=0)


async def attachments(do):
    await do("put-managed-node", node=node(HOST, "q", attaches=True))
    await do("describe-node", node=node(OTHER_HOST, "q", attaches=True), manages=True)
    await do("update-volumes", volumes=[volume("mounted", "q"), volume("fenced", "q")])
    await do("store-allocations", allocations=[allocation(8, HOST), allocation(9, OTHER_HOST)])
    await do.report("report-host", HOST)
    await do.report("report-host", OTHER_HOST)

    await do("use-volume", **claim("fenced", 9, mode=WRITE))
    await do.end_operation("report-outcome", publish_context={"device": "/dev/xvdb"})
    await do("release-claim", **claim("fenced", 9, state=READY_TO_FREE))
    await do.report("report-attachments", OTHER_HOST)
    await do.end_operation("settle-attempt")
    await do("use-volume", **claim("fenced", 9, mode=WRITE))
    await do.end_operation("end-attempt")
    await do("fence-host", node_id=OTHER_HOST, on=True, reason="powered off", force=True)
    await do.end_operation("close-attempt", "PERMISSION_DENIED", message="not yours")
    (detach,) = do.state.attachments.calls
    await do("cancel-operation", id=detach.id)
    await do("fence-node", node_id=OTHER_HOST, on=True, reason="still off", force=True)
    for on in (True, False):
        await do("drain-node", node_id=HOST, on=on)

    await do("use-volume", **claim("mounted", 8, mode=WRITE, path="/srv/data"))
    await do.end_operation("close-attempt", publish_context={"device": "/dev/xvdc"})
    target = {"allocation_id": uuid(0x108), "state": "published"}
    mounted = {"plugin_id": "q", "external_id": "ext-mounted", "staged": True, "targets": [target]}
    await do.report("report-host", HOST, mounted)


async def host_volumes(do):
    for id, name in ((DISK, "disk"), (uuid(7), "gone")):
        await do("put-host-volume", volume={"id": id, "name": name, "node_id": HOST, "capacity_min": 2**20})
        await do("report-host-volume", node_id=HOST, id=id, path=f"/volumes/{id}", capacity=2**20)
    await do("delete-host-volume", id=uuid(7))
    await do("report-host-volume", node_id=HOST, id=uuid(7), removed=True)
    sticky = {"data": {"Type": "host", "Source": "disk", "Sticky": True}}
    for number, group in ((10, "gone"), (11, "db")):
        job = {"TaskGroups": [{"Name": group, "Volumes": sticky}]}
        placed = allocation(number, HOST, HostVolumeIDs=[DISK], TaskGroup=group, Job=job)
        await do("store-allocations", allocations=[placed])
    await do("delete-group-claim", id=next(one.id for one in do.state.host_volumes.claims if one.group == "gone"))
