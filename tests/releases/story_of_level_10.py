"""The chapters of story.py for feature level 10: facts, the bin, reverts, services, groups of devices and tickets."""

from story import HOUR, hashed, node, uuid, volume
from story_of_level_9 import MIB, ONE_WRITER, PLUGIN, create, describe, disk, named, snapshot_id, take, work

D, E, F, GONE = map(uuid, range(0xA1, 0xA5))


async def tell(do):
    await do("adopt-level", level=10)
    await describe(do, D, E, F)
    for chapter in (facts, the_bin, kept_volumes, reverts, services, devices, tickets, joining):
        await chapter(do)


async def facts(do):
    values = {"subdirectory": "data", "directory_owner": "999", "protected": "true"}
    register = {"volumes": [volume("with-facts", PLUGIN)]}
    await do("register-with-facts", register=register, facts={("default", "with-facts"): values})
    await do.refused("delete-volume-v2", **named("with-facts"))
    await do("set-facts", **named("with-facts"), values={"protected": "false", "failover": "manual"})


async def the_bin(do):
    row = {"name": "binned", "namespaces": ["*"], "plugin_id": PLUGIN, "capabilities": ONE_WRITER, "default_size": MIB}
    await do("put-class-v2", row=row | {"keep_deleted": 10 * 365 * 24 * HOUR})
    disks = {}
    for id in ("comes-back", "destroyed", "in-the-bin"):
        await do("create-at-first-use", **named(id), node_id=D, class_name="binned")
        await work(do)
        disks[id] = disk(do, id)["external_id"]
        await do("delete-volume-v2", **named(id))
    await do("restore-volume", **named("comes-back"), external_id=disks["comes-back"], new_id="came-back")
    await do("empty-bin", **named("destroyed"), external_id=disks["destroyed"])
    await work(do)


async def kept_volumes(do):
    for id, ending in (("kept", None), ("kept-and-deleted", "delete-kept"), ("kept-and-forgotten", "forget-kept")):
        await create(do, id)
        await work(do)
        external_id = disk(do, id)["external_id"]
        await do("deregister-volume", **named(id))
        await do.refused("create-at-first-use", **named(id), node_id=D, class_name="binned")
        if ending:
            await do(ending, **named(id), external_id=external_id)
            await work(do)


async def reverts(do):
    await create(do, "reverted", "binned")
    await work(do)
    for name in ("monday", "lost-with-its-storage"):
        await take(do, "reverted", name)
        await work(do)
    await do("forget-snapshot", namespace="default", plugin_id=PLUGIN, id=snapshot_id(do, "lost-with-its-storage"))
    await do("revert-volume", **named("reverted"), snapshot="monday", snapshots_survive=True)
    await work(do)
    external_id = disk(do, "reverted")["external_id"]
    born = do.state.lifecycle.disks.get((PLUGIN, external_id)).born
    await do("note-disk", **named("reverted"), external_id=external_id, born=born, capacity=2 * MIB)


async def services(do):
    for id in ("service", "service-log"):
        await create(do, id)
        await work(do)
    place = {"namespace": "default", "volume_id": "service"}
    for node_id in (D, E):
        await do("join-queue-v2", **place, node_id=node_id, boot_id="boot", run_id="run", others=["service-log"])
    await do("report-service", **place, node_id=D, event="failed", text="it has exited with 1")
    use = {"namespace": "default", "volume_id": "service", "awaits_failover": False, "user": "web", "why": "taken"}
    await do("report-refused-uses", node_id=F, boot_id="boot", uses=[use])
    for node_id in (D, E):
        await do("leave-queue", **place, node_id=node_id, run_id="run")


async def devices(do):
    for group, plug in ((0, "1"), (1, "2"), (2, "3")):
        switch = {"program": "fence_apc", "options": {"ip": "pdu.example", "plug": plug}}
        await do("set-fence-device", node_id=F, switch=switch, group=group)
    await do.attempt("request-power-off", node_id=F, reason="its storage hangs")
    await do("request-power-off", node_id=F, on=False)
    await do("distrust-fence-device", node_id=F, revision=do.state.failover.devices.get(F).revision, wrong="it lives")
    for why, on, agent in (("it is a server", True, "stopped"), ("", False, "running")):
        await do("note-quorum-brake", node_id=F, why=why)
        await do("await-boot", node_ids=[F], on=on)
        await do("report-agent", node_id=F, agent=agent)


async def tickets(do):
    for node_id in (D, E):
        await do("draw-ticket", node_id=node_id, id="ticket", group="uuid-of-the-group", group_name="san")
    await do("return-ticket", node_id=D, id="ticket")


async def joining(do):
    token = {"accessor_id": uuid(0xA5), "secret_hash": hashed("without controller")}
    await do("put-join-token-v2", **token, role="node", ttl=10 * 365 * 24 * HOUR, without=["controller"])
    report = node(GONE, "own")
    for role in ("node_plugins", "controller_plugins"):
        report[role]["own"]["provider"] = "dir.csi.volstore"
    report["controller_plugins"]["own"]["controller_info"]["supports_create_delete"] = True
    await do("describe-node", node=report, manages=True)
    await do.report("report-host", GONE)
    await do("add-storage-class", plugin_id="own")
    await do("remove-node", id=GONE, by_itself=True)
