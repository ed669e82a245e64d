"""End to end: what goes wrong on a node shows in health, in the metrics and at its volume."""

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.helpers import one_host, two_hosts
from volstore.linux import syscalls

pytestmark = needs_root


def texts(fleet, kind):
    return [one["Text"] for one in fleet.ask("GET", "/v1/operator/health")["Details"] if one["Kind"] == kind]


def shows(fleet, kind, gauge):
    """The text of the only problem of this kind, once all three places show it. A node's error may be missing from the
    report that it sends during its next try."""

    def everywhere():
        at_volume = [one["Kind"] for one in fleet.ask("GET", "/v1/volume/csi/db1/problems")]
        gauges = {one["Name"].replace(".", "_"): one["Value"] for one in fleet.ask("GET", "/v1/metrics")["Gauges"]}
        return kind in at_volume and gauges[gauge] == 1 and texts(fleet, kind)

    (text,) = until(everywhere, f"the volume, the metrics and health have {kind}")
    return text


def test_a_volume_that_does_not_come_back_is_a_problem_until_it_does(fleet) -> None:
    one = one_host(fleet)
    one.mount()
    one.kill_agent()
    for point in reversed(one.target_mounts()):
        syscalls.unmount(point, detach=True)
    fleet.faults(Fault(call="NodePublishVolume", kind="fails", times=1000))
    one.start_agent()
    assert "volume db1 is claimed but not mounted on node h1 (" in shows(
        fleet, "mount-missing", "volstore_host_mounts_missing"
    )
    fleet.faults()
    until(lambda: not fleet.ask("GET", "/v1/volume/csi/db1/problems"), one.text)


def test_a_fence_is_suggested_only_once_the_holder_is_down(fleet) -> None:
    one, two = two_hosts(fleet)
    one.mount()
    refusal = two.run("mount", "--wait", "0s", "db1", str(two.user / "db1"))[2]
    assert f"node h1 ({one.id}, up)" in refusal
    assert "fence" not in refusal
    one.kill_agent()
    assert shows(fleet, "node-down", "volstore_host_down_with_volumes") == "node h1 is down and keeps volume db1"
    assert f"`volstore node fence -- {one.name}`" in fleet.ask("GET", "/v1/operator/health")["Causes"][0]["Cure"]


def test_a_dead_plugin_is_a_problem(fleet) -> None:
    one_host(fleet).kill_driver()
    assert "healthy on 0 of 1 node" in shows(fleet, "plugin-unhealthy", "volstore_plugins_unhealthy")
