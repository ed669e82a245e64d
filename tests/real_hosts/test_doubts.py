"""Neither a stop that no server heard nor a device that calls a running host off leads to a fence."""

import time

from tests.real_hosts.helpers import FENCE, SERVICE, TIMES
from tests.real_hosts.lab import until

ALWAYS_OFF = '#!/bin/sh\ngrep -q "^action=status" && exit 2\nexit 0\n'


def test_a_healthy_host_keeps_its_power_and_its_volume(lab):
    lab.start_server(TIMES)
    a, b = hosts = lab.nodes("a", "b")
    lab.register("db")
    for host in hosts:
        host.write("/usr/sbin/fence_lab", FENCE, "755")
        host.write("/usr/sbin/fence_wrong", ALWAYS_OFF, "755")
        host.write("/etc/systemd/system/db.service", SERVICE)
    ids = {node["Name"]: node["ID"] for node in lab.api("GET", "/v1/nodes")}

    def set_device(name, program):
        lab.api("PUT", f"/v1/node/{ids[name]}/fence-device", {"Program": program, "Options": {"plug": name}})

    def queue():
        return " ".join(f"{row['NodeName']}:{row['State']}" for row in lab.api("GET", "/v1/standbys"))

    def health():
        return b.run("volstore operator health").stdout

    def device(name):
        return lab.api("GET", f"/v1/node/{ids[name]}/fence-device")

    def checks(name):
        return [check["Result"] for check in device(name)["Checks"]]

    def processes_of_the_node_agent():
        return a.run("cat /sys/fs/cgroup/system.slice/volstore-node.service/cgroup.procs 2>/dev/null").stdout.split()

    for name in ids:
        set_device(name, "fence_lab")
    lab.api("PUT", "/v1/volume/csi/db/failover", {"Failover": "automatic"})
    for host, expected in ((a, "a:holding"), (b, "a:holding b:waiting")):
        host.sh("systemctl start db")
        until(lambda expected=expected: queue() == expected, expected)

    # The node agent is stopped, started and stopped again while the server is away.
    lab.kill_server()
    a.sh("systemctl restart volstore-node; systemctl stop volstore-node")
    until(lambda: len(processes_of_the_node_agent()) == 1, "only the last messenger is left")
    lab.start_server(TIMES)
    until(lambda: "only its node agent has stopped" in health(), "health explains it")
    until(lambda: not processes_of_the_node_agent(), "the messenger has ended")
    time.sleep(3)  # The node is down by now, so a fence would begin at once.
    assert (lab.api("GET", "/v1/fences"), queue()) == ([], "a:holding b:waiting")
    a.sh("systemctl start volstore-node")
    until(lambda: "No problems" in health(), "the node agent is back")

    # The host is cut off just after a wrong device's first check.
    set_device("a", "fence_wrong")
    until(lambda: checks("a") == ["off"], "the server has the device's check")
    until(lambda: "although it was heard" in device("a")["Problem"], "the server has had a heartbeat on time")
    a.link(False)
    until(lambda: "isn't fenced, and its services wait: its fence device isn't used" in health(), "health says why")
    assert (lab.api("GET", "/v1/fences"), queue()) == ([], "a:holding b:waiting")
