"""Engines, node agents and the server are killed under containers. ROUNDS=100 makes it a long run."""

import os
import random
import subprocess
import time

from tests.real_hosts.engines import ENGINES, QUIET, kill_agent, lab, until_nothing_is_left

__all__ = ["lab"]


def test_kills_leave_no_claim_no_mount_and_no_local_volume(lab):
    a, b = lab.hosts
    for name in ("rounds", "docker", "podman"):
        lab.register(name)
        for host in lab.hosts:
            host.sh(f"podman volume create --driver volstore {name}")
    # Docker makes a local volume if the node agent dies while Docker asks about a name for the first time.
    b.sh("docker volume create --driver volstore rounds")
    # No Unmount ever comes for these two. Their holds run out during the rounds.
    a.sh(f"docker run -d {QUIET} --name lost -v docker:/data bb sleep 999; podman volume mount podman")
    a.sh("systemctl kill --kill-whom=main -s KILL docker; systemctl restart docker")

    chance, acknowledged = random.Random(1), []
    for number in range(int(os.environ.get("ROUNDS", "6"))):
        engine, victim = ENGINES[number % 2], ("agent", "server", "engine")[number % 3]
        script = f"{engine} run --rm {QUIET} -v rounds:/data bb sh -c 'echo {number} >> /data/log; echo written'"
        with subprocess.Popen(
            b.command(script), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as running:
            time.sleep(chance.uniform(0, 0.6))  # the moment of the kill
            if victim == "agent":
                b.sh("systemctl start volstore-node")
                kill_agent(b)
            elif victim == "server":
                lab.kill_server()
                lab.start_server()
            else:
                b.sh("systemctl kill --kill-whom=main -s KILL docker; systemctl reset-failed; systemctl restart docker")
            if "written" in running.communicate(timeout=150)[0].splitlines():
                acknowledged.append(str(number))

    assert acknowledged
    assert set(acknowledged) <= set((lab.shared / "rounds/log").read_text().split())
    until_nothing_is_left(lab, 120)
    assert a.sh(f"docker run --rm {QUIET} -v rounds:/data bb cat /data/log") == (lab.shared / "rounds/log").read_text()
