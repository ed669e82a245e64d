"""Host volumes on a real host: made, kept, reported and removed by the real node agent."""

from pathlib import Path
from typing import Any

import pytest

from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import needs_root, until
from volstore.client import Connection, HttpError, SyncClient
from volstore.linux import syscalls

pytestmark = needs_root

PLUGIN = """#!/bin/sh
set -eu
case "$1" in
  fingerprint) echo '{"version": "1.2.3"}' ;;
  create)
    case "$DHV_PARAMETERS" in *broken*) echo '{"error": "no disk is left"}'; exit 3 ;; esac
    mkdir -p "$DHV_VOLUMES_DIR/made-$DHV_VOLUME_NAME"
    printf '{"path": "%s", "bytes": %s}' "$DHV_VOLUMES_DIR/made-$DHV_VOLUME_NAME" "$DHV_CAPACITY_MIN_BYTES" ;;
  delete) rmdir "$DHV_CREATED_PATH" ;;
esac
"""


def host_with(fleet: Fleet, *flags: str) -> Host:
    host = fleet.host("h1")
    programs = host.root / "host-volume-plugins"
    programs.mkdir(parents=True, mode=0o755)
    (programs / "zfs").write_text(PLUGIN)
    (programs / "zfs").chmod(0o755)
    (programs / "loose").write_text(PLUGIN)
    (programs / "loose").chmod(0o777)
    host.start_agent(*flags)
    until(lambda: fleet.node(host.id).get("Attributes"), host.text)
    return host


def make(fleet: Fleet, **volume: Any) -> dict[str, Any]:
    answer = SyncClient(Connection(fleet.servers[0].url), timeout=60).request(
        "PUT", "/v1/volume/host/create", {}, {"Volume": volume}
    )
    return dict(answer["Volume"])


def ready(fleet: Fleet, id: str) -> dict[str, Any]:
    def look() -> Any:
        found = fleet.ask("GET", f"/v1/volume/host/{id}")
        return found if found and found["State"] == "ready" else None

    return until(look, lambda: str(fleet.ask("GET", f"/v1/volume/host/{id}")))  # type: ignore[no-any-return]


def unavailable(fleet: Fleet) -> list[dict[str, Any]]:
    details = fleet.ask("GET", "/v1/operator/health")["Details"]
    return [one for one in details if one["Kind"] == "host-volume-unavailable"]


def test_a_directory_is_made_kept_and_removed(fleet: Fleet) -> None:
    host = host_with(fleet, "--node-pool", "fast", "--meta", "rack=r1")
    node = fleet.node(host.id)
    assert (node["NodePool"], node["Meta"]) == ("fast", {"rack": "r1"})
    constraint = {"LTarget": "${meta.rack}", "RTarget": "r1", "Operand": "="}
    made = make(fleet, Name="data", Constraints=[constraint], Parameters={"mode": "0750"})
    path = Path(ready(fleet, made["ID"])["HostPath"])
    assert (path.parent, path.stat().st_mode & 0o7777) == (host.root / "host-volumes", 0o750)
    (path / "kept").write_text("precious")
    host.kill_agent()
    host.start_agent("--node-pool", "fast")
    until(lambda: "registered" in host.text() or fleet.node(host.id).get("Meta") == {}, host.text)
    assert ready(fleet, made["ID"])["HostPath"] == str(path)
    assert (path / "kept").read_text() == "precious"
    path.chmod(0o700)
    make(fleet, ID=made["ID"], Name="data", RequestedCapacityMaxBytes=10**9)
    ready(fleet, made["ID"])
    assert path.stat().st_mode & 0o7777 == 0o700  # a change leaves alone what its user did
    with pytest.raises(HttpError, match='mkdir takes "mode"'):
        make(fleet, Name="more", Parameters={"size": "5"})
    fleet.ask("DELETE", f"/v1/volume/host/{made['ID']}")
    until(lambda: not path.exists(), host.text)
    assert list(path.parent.iterdir()) == []


def test_a_program_makes_volumes_as_for_nomads_clients(fleet: Fleet) -> None:
    host = host_with(fleet)
    attributes = fleet.node(host.id)["Attributes"]
    assert attributes["plugins.host_volume.zfs.version"] == "1.2.3"
    assert "plugins.host_volume.loose.version" not in attributes  # others could have written it
    assert "loose must be root's, and writable by nobody else" in host.text()
    made = make(fleet, Name="data", PluginID="zfs", RequestedCapacityMinBytes=5000)
    found = ready(fleet, made["ID"])
    assert (found["CapacityBytes"], Path(found["HostPath"]).name) == (5000, "made-data")
    with pytest.raises(HttpError, match="zfs create ended with 3: no disk is left"):
        make(fleet, Name="other", PluginID="zfs", Parameters={"is": "broken"})
    assert [volume["Name"] for volume in fleet.ask("GET", "/v1/volumes", type="host")] == ["data"]
    fleet.ask("DELETE", f"/v1/volume/host/{made['ID']}")
    until(lambda: not Path(found["HostPath"]).exists(), host.text)


MOUNTING = """#!/bin/sh
set -eu
path="$DHV_VOLUMES_DIR/${DHV_VOLUME_NAME:-}"
case "$1" in
  fingerprint) echo '{"version": "1"}' ;;
  create)
    [ ! -e "$DHV_PLUGIN_DIR/../broken" ] || { echo '{"error": "the disk is late"}'; exit 1; }
    mkdir -p "$path" "$path.disk"
    grep -q " $path " /proc/self/mountinfo || mount --bind "$path.disk" "$path"
    printf '{"path": "%s"}' "$path" ;;
esac
"""


def test_a_programs_volume_is_ready_after_a_reboot_only_once_it_is_mounted_again(fleet: Fleet) -> None:
    host = host_with(fleet)
    (host.root / "host-volume-plugins/zfs").write_text(MOUNTING)
    id = make(fleet, Name="data", PluginID="zfs")["ID"]
    path = Path(ready(fleet, id)["HostPath"])
    (path / "kept").write_text("precious")
    host.kill_agent()
    syscalls.unmount(str(path))
    (broken := host.root / "broken").touch()
    host.start_agent()
    until(lambda: "the disk is late" in host.text(), host.text)
    until(lambda: fleet.ask("GET", f"/v1/volume/host/{id}")["State"] == "unavailable", host.text)
    (problem,) = unavailable(fleet)
    assert (problem["NodeID"], problem["VolumeID"]) == (host.id, "")
    assert problem["Text"].startswith(
        f"host volume data ({id}) is unavailable on node h1: keep its services from {path}"
    )
    gauges = {one["Name"].replace(".", "_"): one["Value"] for one in fleet.ask("GET", "/v1/metrics")["Gauges"]}
    assert gauges["volstore_host_volumes_unavailable"] == 1
    assert "the disk is late" in host.run("node", "wait", "--wait", "1s")[2]
    broken.unlink()
    ready(fleet, id)
    assert not unavailable(fleet)
    assert (path / "kept").read_text() == "precious"
