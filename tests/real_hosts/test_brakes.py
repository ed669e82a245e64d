"""A cold start, fences in a row, and groups of fence devices, on hosts that each have two power supplies."""

import time

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.switches import power_switch
from volstore.drill.hosts import fence

TIMES = 'min_heartbeat_ttl = "5s"\nheartbeat_grace = "6s"\n'
LONGER_THAN_A_FAILOVER = 15
OUTLET = f"""\
#!/bin/sh
eval "$(grep -E '^(action|plug)=')"
cd /srv/shared
host=${{plug%-*}}
[ -e $plug.dead ] && echo "no answer from $plug" >&2 && exit 1
[ "$action" = status ] && [ -e $plug.off ] && exit 2
[ "$action" = off ] || exit 0
[ -e $plug.stuck ] || touch $plug.off
[ -e $host-left.off ] && [ -e $host-right.off ] || exit 0
printf 'action=off\\nplug=%s\\n' $host | /opt/volstore/bin/python -m {fence.__name__} power.sock
"""
"""A host loses power once both of its outlets are off. A file `PLUG.dead` makes a device fail, and a file `PLUG.stuck`
makes a device report success without switching."""
SERVICE = """\
[Unit]
After=volstore-node.service

[Service]
ExecStart=/opt/volstore/bin/volstore run db /srv/db -- sh -c 'while :; do echo %H >> /srv/db/log; sleep 0.5; done'
Restart=always

[Install]
WantedBy=multi-user.target
"""


@pytest.mark.timeout(900)
def test_the_brakes_hold_until_resume_and_all_outlets_of_a_group_must_confirm(lab):
    lab.start_server(TIMES)
    a, b, c = hosts = lab.nodes("a", "b", "c")
    lab.register("db")
    log = lab.shared / "db/log"

    def health():
        return " ".join(c.run("volstore operator health").stdout.split())

    def writers():
        names = log.read_text().split() if log.exists() else []
        return [name for name, before in zip(names, ["", *names], strict=False) if name != before]

    def join_queue(host):
        host.sh("systemctl enable --now db")
        until(lambda: host.name in [row["NodeName"] for row in lab.api("GET", "/v1/standbys")], "it is in the queue")

    for host in hosts:
        host.write("/usr/sbin/fence_outlet", OUTLET, "755")
        host.write("/etc/systemd/system/db.service", SERVICE)
    for host in hosts:
        lab.volstore("node", "fence-device", "set", host.name, "fence_outlet", f"plug={host.name}-bmc")
        for side in ("left", "right"):
            lab.volstore(
                "node", "fence-device", "add", "--group=2", host.name, "fence_outlet", f"plug={host.name}-{side}"
            )
    lab.volstore("volume", "failover", "db", "automatic")

    with power_switch(lab, before_off={}) as switched_off:
        join_queue(a)
        until(lambda: writers() == ["a"], "a writes")
        b.sh("systemctl enable db")

        # The site loses power. The holder doesn't come back, and nor does its management controller.
        for host in hosts:
            host.power_cut()
        lab.kill_server()
        for name in "ab":
            (lab.shared / f"{name}-bmc.dead").touch()
        for host in (b, c):
            host.boot(wait=False)
        lab.start_server(TIMES)
        until(lambda: "gets 5 minutes to boot" in health(), "health names the cold start", 180)
        time.sleep(LONGER_THAN_A_FAILOVER)
        assert (lab.api("GET", "/v1/fences"), writers()) == ([], ["a"])
        lab.volstore("operator", "failover", "resume", "--yes")
        until(lambda: writers() == ["a", "b"], "the second group has fenced a", 120)

        # The next holder is cut off within the hour, and goes on writing.
        join_queue(c)
        b.link(up=False)
        until(lambda: "as many hosts within an hour as they may" in health(), "health names the limit", 120)
        time.sleep(LONGER_THAN_A_FAILOVER)
        assert (len(lab.api("GET", "/v1/fences")), b.is_on) == (1, True)

        # One of its outlets doesn't switch.
        (lab.shared / "b-right.stuck").touch()
        lab.volstore("operator", "failover", "resume", "--yes")
        until(lambda: "(group 2, device 2)" in health(), "health names the outlet", 120)
        assert (b.is_on, writers()) == (True, ["a", "b"])
        (lab.shared / "b-right.stuck").unlink()
        until(lambda: writers() == ["a", "b", "c"], "c writes", 120)
        assert (set(switched_off), b.is_on) == ({"a", "b"}, False)
