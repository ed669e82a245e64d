"""What a lab needs for failover: a network switch for an address that moves, and a power switch as a fence device."""

import contextlib
import socketserver
import threading

from volstore.drill.hosts import fence

FENCE_PROGRAM = f"#!/bin/sh\nexec /opt/volstore/bin/python -m {fence.__name__} /srv/shared/power.sock\n"


def plug_into_switch(lab, host):
    """Gives a host a second device, in one segment with the other hosts and the client."""
    link = f"s{host.number}"
    lab.in_hub(
        f"ip link del {link} 2>/dev/null || true; ip link add {link} type veth peer name eth1 netns {host.pid};"
        f"ip link set {link} master switch up"
    )
    host.sh(f"ip addr add 10.0.0.{host.number}/24 dev eth1; ip link set eth1 up")


@contextlib.contextmanager
def power_switch(lab, before_off):
    """Serves the drill's fence program. Yields the names of the hosts that it was asked to turn off."""
    fenced = []

    class Switch(socketserver.StreamRequestHandler):
        def handle(self):
            action, name = self.rfile.readline().decode().split()
            (host,) = [one for one in lab.hosts if one.name == name]
            if action == "off":
                fenced.append(name)
                before_off.pop(name, lambda: None)()
                host.power_cut()
            self.wfile.write(fence.ON if host.is_on else fence.OFF)

    with socketserver.UnixStreamServer(str(lab.shared / "power.sock"), Switch) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield fenced
        finally:
            server.shutdown()
