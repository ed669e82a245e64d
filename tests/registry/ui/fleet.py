"""A company's volumes, as the console is to show them: hundreds, long names, broken plugins, and hostile texts."""

import asyncio
import random
import sys
from typing import Any

import aiohttp

PLUGINS = {"aws-ebs0": ("ebs.csi.aws.com", "v1.31.0"), "ceph-rbd": ("rbd.csi.ceph.com", "v3.11.0")}
BROKEN = "org.democratic-csi.truenas-nfs-datacenter-frankfurt"
NODES = 24
MOST_USED = 320
HOSTILE = "<img src=x onerror=\"document.title='owned'\">'\"`${7*7}{{7*7}}</script><script>alert(1)</script>"
"""Input that would run, or break a page, unless it is treated as text."""
HOSTILE_ID = "<img/src=x/onerror=alert(1)>".replace("/", "&") + "'\"$(id)"
SERVICES = ("orders", "billing", "search", "sessions", "inventory", "mail", "metrics", "ledger", "media", "identity")
KINDS = ("postgres-primary", "postgres-replica", "kafka", "redis", "elasticsearch-data", "uploads", "wal-archive")
_GIB = 1 << 30


def node_id(number: int) -> str:
    return f"{0x4C1E0000 + number * 7919:08x}-7b1d-4c55-9e0a-{number:012x}"


def allocation_id(number: int) -> str:
    return f"{0xA1900000 + number * 104729:08x}-03c7-4e9a-8d21-{number:012x}"


def nodes() -> list[dict[str, Any]]:
    found = []
    for number in range(NODES):
        healthy = dict.fromkeys(PLUGINS, number % 11 != 10) | {BROKEN: False}
        instances = {
            name: {
                "Healthy": healthy[name],
                "HealthDescription": "healthy" if healthy[name] else "dial unix /csi/csi.sock: connection refused",
                "Provider": PLUGINS.get(name, ("truenas.democratic-csi.org", "v1.9.3"))[0],
                "ProviderVersion": PLUGINS.get(name, ("", "v1.9.3"))[1],
                "NodeInfo": {"ID": f"i-{number:017x}", "MaxVolumes": 25},
            }
            for name in (*PLUGINS, BROKEN)
            if name != BROKEN or number < 6
        }
        found.append(
            {
                "ID": node_id(number),
                "Name": f"worker-{number + 1:02d}.{('fra1', 'fra2', 'ams1')[number % 3]}.example.net",
                "Datacenter": ("fra1", "fra2", "ams1")[number % 3],
                "Status": "ready",
                "CSINodePlugins": instances,
            }
        )
    return found


def volumes(count: int = 320) -> list[dict[str, Any]]:
    draw = random.Random(7)
    found = []
    for number in range(count):
        service, kind = SERVICES[number % len(SERVICES)], KINDS[number // len(SERVICES) % len(KINDS)]
        shared = kind in ("uploads", "wal-archive")
        found.append(
            {
                "ID": f"{service}-{kind}-{number:03d}",
                "Name": f"{service} {kind.replace('-', ' ')}",
                "Namespace": ("default", "default", "platform", "data")[number % 4],
                "ExternalID": f"vol-{draw.getrandbits(68):017x}",
                "PluginID": BROKEN if number % 29 == 28 else "ceph-rbd" if number % 3 == 0 else "aws-ebs0",
                "RequestedCapabilities": [
                    {
                        "AccessMode": "multi-node-multi-writer" if shared else "single-node-writer",
                        "AttachmentMode": "file-system",
                    }
                ],
                "RequestedCapacityMin": draw.choice((10, 20, 50, 100, 200, 500, 2000)) * _GIB,
                "MountOptions": {"FSType": "ext4", "MountFlags": ["noatime"]},
                "Parameters": {"type": "gp3", "iops": "6000"},
                "Context": {"storage.kubernetes.io/csiProvisionerIdentity": "1718199999-8081-ebs.csi.aws.com"},
                "Secrets": {"token": "hush"},
            }
        )
    return found


def hostile_volume() -> dict[str, Any]:
    return {
        "ID": HOSTILE_ID,
        "Name": HOSTILE,
        "ExternalID": HOSTILE,
        "PluginID": "aws-ebs0",
        "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        "Parameters": {HOSTILE: HOSTILE},
        "Context": {HOSTILE: HOSTILE},
        "MountOptions": {"FSType": HOSTILE},
    }


def allocation(number: int, volume: dict[str, Any]) -> dict[str, Any]:
    return {
        "ID": allocation_id(number),
        "Name": f"{volume['Name'].split()[0]}.db[{number % 3}]",
        "Namespace": volume.get("Namespace", "default"),
        "NodeID": node_id(number % NODES),
        "NodeName": nodes()[number % NODES]["Name"],
        "JobID": volume["ID"].rpartition("-")[0],
        "TaskGroup": "db",
        "ClientStatus": "running",
        "DesiredStatus": "run",
    }


async def fill(session: aiohttp.ClientSession, url: str, count: int = 320) -> None:
    """Report nodes, register volumes, and have three of five used, up to `MOST_USED`."""

    async def put(path: str, body: Any) -> Any:
        async with session.put(f"{url}/v1/{path}", json=body) as response:
            assert response.status == 200, (path, await response.text())
            return await response.json(content_type=None)

    for name in ("platform", "data"):
        await put(f"namespace/{name}", {"Description": f"What the {name} team runs"})
    for node in nodes():
        await put(f"node/{node['ID']}", node)
    made = volumes(count)
    for start in range(0, count, 1000):
        await put("volumes", {"Volumes": made[start : start + 1000]})
    await put("volumes", {"Volumes": [hostile_volume()]})
    used = [(n, one) for n, one in enumerate(made) if n % 5 < 3 and one["PluginID"] != BROKEN][:MOST_USED]
    for start in range(0, len(used), 100):
        part = [allocation(number, one) for number, one in used[start : start + 100]]
        await put("allocations", {"Allocations": part})
    for number, one in used:
        body = {"AllocationID": allocation_id(number), "NodeID": node_id(number % NODES), "Mode": "write"}
        await put(f"volume/csi/{one['ID']}/claim?namespace={one['Namespace']}", body)
    shared = [one for _, one in used if one["RequestedCapabilities"][0]["AccessMode"] == "multi-node-multi-writer"]
    for place, one in enumerate(shared[:8]):
        readers = [allocation(1000 + 3 * place + number, one) for number in range(3)]
        await put("allocations", {"Allocations": readers})
        for reader in readers:
            body = {"AllocationID": reader["ID"], "NodeID": reader["NodeID"], "Mode": "read"}
            await put(f"volume/csi/{one['ID']}/claim?namespace={one['Namespace']}", body)


async def _main(url: str) -> None:
    async with aiohttp.ClientSession() as session:
        await fill(session, url)


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[1]))
