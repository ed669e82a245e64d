"""The host around a replicated volume doesn't undo its failover."""

from functools import partial

from tests.machines import wireguard
from tests.machines.lab import at_once
from tests.machines.replicas import VOLUME


def test_a_holder_without_its_disk_hands_the_service_over(replicas):
    old, new = replicas.settle()
    old.pool.fail()
    replicas.serves(new)
    replicas.gives_up(old)
    old.pool.restore()
    replicas.compare_copies()


def test_a_standby_with_a_full_root_disk_has_an_obstacle_until_there_is_room(replicas):
    _, standby = replicas.settle()
    filling = "for size in 1G 64M 4M 64k; do while fallocate -l $size /filler/$((++n)); do :; done; done"
    try:
        replicas.on(standby, f"mkdir /filler; {filling}")
        replicas.until(lambda: "/var/lib/volstore/node is full" in replicas.problems(), "health names the disk")
        assert "is full" in replicas.cluster.run(f"volstore volume move {VOLUME} {standby.name}").stdout
    finally:
        replicas.on(standby, "rm -r /filler")
    replicas.settle()
    replicas.hub(f"volstore volume move {VOLUME} {standby.name}")
    replicas.serves(standby)


def test_a_shutdown_hands_the_service_over_before_the_owners_vpn_stops(replicas):
    """This comes last, because the hosts keep their VPN."""

    def use_vpn(host, address):
        replicas.cluster.node(host.name, f"--replicated {host.pool.option} --replicate-on {address}")

    a, b = replicas.hosts["a"], replicas.hosts["b"]
    wireguard.set_up(a, b)
    at_once(partial(use_vpn, a, "10.99.0.1"), partial(use_vpn, b, "10.99.0.2"))
    replicas.until(lambda: "10.99.0.2:" in replicas.on(a, "wg show volstore0 endpoints"), "the tunnel uses the VPN")
    old, new = replicas.settle()
    old.run("systemctl poweroff --no-block &")
    replicas.until(lambda: not old.is_on, "the holder is off")
    replicas.serves(new)
