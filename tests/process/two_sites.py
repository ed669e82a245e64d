"""Real servers from `volstore setup` in two sites, and what an owner does with them."""

from contextlib import contextmanager, suppress
from dataclasses import replace

from tests.process.sites import a_site
from tests.waiting import wait_until
from volstore.client import ClientError, SyncClient
from volstore.setup.services import Processes, Service

FIRST, SECOND = ("s1", "s2", "s3"), ("s4", "s5")
RESUME = ("operator", "failover", "resume", "--after-restore", "--yes")


@contextmanager
def two_sites(first=FIRST, second=SECOND, **variables):
    with a_site(**variables) as site:
        site.done(*site.server("s1"))
        for name in first[1:]:
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        for name in second:
            learner = ("--learner", "--datacenter", "dc2")
            assert "is a learner" in site.done(*site.server(name, "--join", site.token("server"), *learner), on=name)
        site.client().put("/v1/plugin/csi/san", {"ID": "san"})
        yield site


def once(site, *names):
    """A client that tries each of these servers once, and learns of no others."""
    address = ",".join(f"https://127.0.0.1:{site.ports[name]}" for name in names)
    return SyncClient(replace(site.client(names[0]).connection, address=address), patience=0)


def register(client, id):
    capabilities = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
    volume = {"ID": id, "Name": id, "ExternalID": id, "PluginID": "san", "RequestedCapabilities": capabilities}
    client.put(f"/v1/volume/csi/{id}", {"Volumes": [volume]})


def volumes(client):
    return {volume["ID"] for volume in client.get("/v1/volumes", type="csi")}


def claimed_number(client, id):
    with client.claim_as(id, "billing") as claim:
        return claim.number


def boot(site, *names):
    """Start servers as a reboot does, without setup's checks."""
    for name in names:
        folder = site.folder / name
        Processes(folder).start(Service("volstore", ("agent", "--config", str(folder / "volstore.toml")), None))


def refusal(site, name):
    try:
        once(site, name).get("/v1/volumes", type="csi", stale="true")
    except ClientError as error:
        return str(error)
    return ""


def voters(site, name):
    return {one["Name"] for one in site.client(name).get("/v1/operator/raft/configuration")["Servers"] if one["Voter"]}


def survivors(site, name):
    with suppress(ClientError):
        return once(site, name).get("/v1/operator/raft/promotion")["Voters"]
    return []


def kill(site, *names):
    for name in names:
        site.kill(name)


def take_over(site, on, *more):
    """The survivors notice only after an election time-out that their leader is gone."""
    said = []
    wait_until(lambda: said.append(site.run("operator", "promote", "--yes", *more, on=on)) or not said[-1][0])
    assert "this is a takeover" in said[-1][1]
    return said[-1][1]
