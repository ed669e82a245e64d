"""A lab of two hosts with real Docker and podman."""

import pytest

from tests.real_hosts.lab import until

ENGINES = ("docker", "podman")
QUIET = "--pull=never --network=none --stop-timeout=0"


@pytest.fixture(scope="module")
def lab(module_lab):
    module_lab.start_server()
    for host in module_lab.nodes("alpha", "beta"):
        for engine in ENGINES:
            host.engine(engine)
    classes = {"default": {}, "scratch": {"DeleteOnRemove": True, "KeepDeleted": "0"}, "fast": {"Prefix": "fast-"}}
    for name, fields in classes.items():
        module_lab.api("PUT", f"/v1/class/{name}", {"Name": name, "PluginID": "dir", **fields})
    return module_lab


def volumes(lab):
    return {volume["ID"]: volume for volume in lab.api("GET", "/v1/volumes?type=csi")}


def until_nothing_is_left(lab, seconds=60):
    until(lambda: not any(one["CurrentWriters"] for one in volumes(lab).values()), "no claim is left", seconds)
    for host in lab.hosts:
        until(lambda host=host: "/var/lib/volstore/csi/" not in host.sh("cat /proc/mounts"), "no mount is left")
        assert host.sh("for e in docker podman; do $e volume ls -q --filter driver=local; done") == ""


def kill_agent(host):
    host.sh("systemctl kill --kill-whom=main -s KILL volstore-node")
