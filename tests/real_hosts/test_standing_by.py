"""Containers, mounts and units that were refused a volume: they stand by, come back, or are named by health."""

import json

from tests.real_hosts.helpers import FENCE, QUIET, TIMES, WRITER, running, set_up_docker
from tests.real_hosts.lab import until

LIKE_A_QUADLET = f"""\
[Service]
ExecStart=podman run --rm --replace --name pod {QUIET} -v pod:/data bb sleep infinity
ExecStop=podman kill pod
Restart=always
RestartSec=2
"""
RUN = """\
[Unit]
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=/opt/volstore/bin/volstore run {}
Restart=always
RestartSec=1
KillMode=mixed
Delegate=yes
"""


def problems(lab):
    return json.loads(lab.in_hub(f"curl -s {lab.servers[0]}/v1/operator/health"))["Details"]


def says(lab, words):
    return [problem for problem in problems(lab) if words in problem["Text"]]


def test_containers_and_mounts_on_volumes_for_many_writers_stand_by(lab):
    lab.start_server(TIMES)
    a, b = hosts = lab.nodes("a", "b")
    for name in ("db", "files", "pod"):
        lab.register(name, "multi-node-multi-writer")
        lab.api("PUT", f"/v1/volume/csi/{name}/failover", {"Failover": "automatic"})
    for host in hosts:
        host.write("/usr/sbin/fence_lab", FENCE, "755")
        host.write("/etc/systemd/system/pod.service", LIKE_A_QUADLET)
        host.write("/etc/fstab", "files /srv/files volstore _netdev,noauto 0 0\n")
        host.sh("mkdir /srv/files; systemctl daemon-reload")
        set_up_docker(host)
        host.engine("podman")
        host.sh("podman volume create --driver volstore pod")
    for host in hosts:
        lab.volstore("node", "fence-device", "set", host.name, "fence_lab", f"plug={host.name}")
    start = f"docker run -d {QUIET} --restart always --name db --hostname $HOSTNAME --volume-driver volstore"
    start += f" -v db:/data bb {WRITER}"

    def alone():
        return sorted(problem["VolumeID"] for problem in says(lab, "can't fail over"))

    # b's container has run before, as after an earlier failover. Then a gets all three volumes.
    b.sh(f"{start}; docker stop db")
    until(lambda: not any(one["CurrentWriters"] for one in lab.api("GET", "/v1/volumes?type=csi")), "b has let go")
    a.sh(f"{start}; systemctl start srv-files.mount pod")
    until(lambda: alone() == ["db", "files", "pod"], "health says that nothing could take over", 90)
    for command in ("docker start db", "mount /srv/files", "volstore mount --wait 1s files /srv/other"):
        assert "an automatic volume takes writers on one node at a time" in b.run(command).stdout
    b.run("systemctl start pod; systemctl start srv-files.mount")
    until(lambda: not problems(lab), "b's container, unit and mount count as standbys")
    assert (running(b), running(b, "podman")) == ([], [])

    b.sh("systemctl restart volstore-node")
    a.sh("systemctl stop srv-files.mount")
    until(lambda: b.run("mountpoint /srv/files").returncode == 0, "the refused mount follows")

    b.sh("systemctl stop pod")
    a.power_cut()
    log = lab.shared / "db/log"
    until(lambda: log.read_text().endswith("b\n"), "the refused container takes over")
    assert (lab.shared / "a.off").exists()


def test_health_names_a_unit_that_is_refused_or_ends_at_once(lab):
    lab.start_server()
    (a,) = lab.nodes("a")
    for name in ("db", "forks"):
        lab.register(name)
    a.write("/etc/systemd/system/db.service", RUN.format("--volume log:/srv/log db /srv/db -- sleep infinity"))
    a.write("/etc/systemd/system/forks.service", RUN.format("forks /srv/forks -- true"))
    a.sh("systemctl start db forks")

    (refused,) = until(lambda: says(lab, "unit db.service on node a can't start without volume log"), "it is named")
    assert "volstore volume restore" in refused["Text"]
    until(lambda: says(lab, "exited with 0, although its unit expects it to stay"), "the other is named")

    a.sh("systemctl stop forks; volstore run forks /srv/forks -- true")
    lab.register("log")
    until(lambda: not problems(lab) and a.run("mountpoint /srv/log").returncode == 0, "all is well")
