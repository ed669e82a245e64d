"""The copies' traffic stays inside the tunnel, whatever happens to the hosts and their network."""

import sys
from functools import partial

from tests.machines import wire
from tests.machines.lab import at_once
from tests.machines.replicas import PATH, VOLUME
from volstore.protocol import tunnel


def inside(replicas, host):
    return tunnel.addresses_of(replicas.copies()[host.name]["NodeID"])[0]


def epoch(replicas):
    return replicas.cluster.api("GET", f"/v1/volume/csi/{VOLUME}/copies")["Epoch"]


def test_no_data_is_on_the_wire_during_writes_a_resync_a_reboot_and_a_failover(replicas):
    old, new = replicas.settle()
    with wire.captured(replicas.lab) as capture:
        wire.write_markers(replicas, old, PATH)
        replicas.hub(f"volstore volume copy replace {VOLUME} {new.name} {new.name}")
        replicas.settle()
        new.reboot()
        wire.write_markers(replicas, old, PATH)
        replicas.settle()
        old.power_cut()
        replicas.serves(new)
        wire.write_markers(replicas, new, PATH)
        old.boot()
        replicas.compare_copies()
        assert (capture.markers(), capture.size() > 3 * 2**20) == (0, True)
    assert wire.MARKER in replicas.on(new, f"head -n 1 {PATH}/markers; rm {PATH}/markers")


def test_a_third_machine_cannot_reach_drbd(replicas):
    """DRBD listens only while it isn't connected. The hub is on the hosts' network, and knows the inner address."""
    holder, other = replicas.settle()
    port, address = replicas.minor(holder), inside(replicas, holder)
    other.link(up=False)
    replicas.until(lambda: replicas.on(holder, f"ss -Hltn sport = :{port}"), "DRBD listens")
    assert replicas.on(holder, f"ss -Hltn sport = :{port}").split()[3] == f"[{address}]%volstore0:{port}"
    replicas.on(holder, "ip address add fe80::11/64 dev eth0 nodad")
    replicas.hub(f"ip neigh replace {address} dev br0 lladdr 02:00:00:00:00:{holder.number:02x}")
    for target in (holder.address, f"{address}%br0", "fe80::11%br0"):
        connecting = f"import socket; socket.create_connection(('{target}', {port}), 5)"
        failure = replicas.cluster.run(f'{sys.executable} -c "{connecting}"').stdout
        assert ("Timeout" if target.startswith(address) else "ConnectionRefused") in failure
    replicas.on(holder, "ip address del fe80::11/64 dev eth0")
    other.link(up=True)
    replicas.settle()


def test_the_tunnel_outlives_the_node_agent_fails_closed_and_is_mended(replicas):
    holder, other = hosts = replicas.settle()
    run, before = replicas.writes(holder), epoch(replicas)
    for host in hosts:
        replicas.on(host, "systemctl restart volstore-node")
        replicas.until(lambda host=host: "it reaches" in host.run("volstore node doctor").stdout, "doctor proves it")
    assert (replicas.settle(), epoch(replicas)) == (hosts, before)
    with wire.captured(replicas.lab) as capture:
        replicas.on(other, "systemctl stop volstore-node; ip link delete volstore0")
        wire.write_markers(replicas, holder, PATH)
        replicas.goes_on_alone(holder)
        replicas.on(other, "rm /var/lib/volstore/node/tunnel-key; systemctl start volstore-node")
        replicas.settle()
        replicas.on(holder, "sysctl -w net.ipv6.conf.default.disable_ipv6=1; ip link delete volstore0")
        wire.write_markers(replicas, holder, PATH)
        assert (replicas.settle(), replicas.writes(holder), capture.markers()) == (hosts, run, 0)
    replicas.on(holder, f"sysctl -w net.ipv6.conf.default.disable_ipv6=0; rm {PATH}/markers")
    assert len(replicas.on(holder, "wg show volstore0 peers").split()) == len(replicas.hosts) - 1
    replicas.compare_copies()


def test_the_tunnel_fits_a_smaller_mtu_even_if_no_route_tells_of_it(replicas):
    holder, other = hosts = replicas.settle()

    def have_mtu(mtu, *hosts):
        read = "cat /sys/class/net/volstore0/mtu"
        replicas.until(lambda: all(int(host.sh(read)) == mtu for host in hosts), f"the tunnel has the MTU {mtu}")

    for below, above in ((1400, 1320), (1300, 1280), (1500, 1420)):
        at_once(*(lambda host=host, mtu=below: host.sh(f"ip link set eth0 mtu {mtu}") for host in hosts))
        have_mtu(above, *hosts)
        wire.write_markers(replicas, holder, PATH)
        replicas.in_step()
    replicas.lab.in_hub(f"ip link set tap{other.number} mtu 1400")
    try:
        have_mtu(1280, other)
        replicas.in_step()
        wire.write_markers(replicas, holder, PATH)
        replicas.compare_copies()
    finally:
        replicas.lab.in_hub(f"ip link set tap{other.number} mtu 1500")
    replicas.on(holder, f"rm {PATH}/markers")


def test_a_firewall_gets_its_rules_from_health_doctor_and_setup(replicas):
    holder, other = replicas.settle()
    create = f"volstore volume create {(volume := replicas.new_name('walled'))} --class replicated --hosts a,b"
    create += " --size 64MiB"
    replicas.on(other, wire.OLD_FIREWALL)
    try:
        replicas.until(lambda: f"no connection reaches {other.name} through" in replicas.problems(), "health says so")
        assert "is blocked" in replicas.cluster.run(create).stdout
        doctor = holder.run("volstore node doctor")
        assert (doctor.returncode, f"no connection reaches {other.name} (" in doctor.stdout) == (1, True)
        said = replicas.on(other, setup := f"volstore setup node --replicated {other.pool.option}")
        assert "no connection reaches this host" in said
        assert wire.rules_in(said) == wire.rules_in(doctor.stdout)
        replicas.on(other, wire.rules_in(said))
        assert f"tunnel to {holder.name} works" in replicas.on(other, setup)
        replicas.hub(create)
        replicas.in_step(volume)
        replicas.until(lambda: "tunnel" not in replicas.problems(), "health is content")
    finally:
        replicas.on(other, "nft flush ruleset")
    replicas.destroy(volume)


def test_the_tunnel_comes_up_at_a_boot_without_the_servers(replicas):
    holder, other = replicas.settle()
    address = inside(replicas, holder)
    replicas.cluster.kill_server()
    other.reboot()
    replicas.until(lambda: replicas.succeeds(other, f"busybox ping -c 1 {address}%volstore0"), "the holder answers")
    replicas.cluster.start_server()
    replicas.compare_copies()


def test_the_tunnel_follows_one_host_and_then_both_to_new_addresses(replicas):
    holder, other = hosts = replicas.settle()
    run = replicas.writes(holder)

    def readdress(new):
        """The cables are out meanwhile, so that neither host can learn the other's address from a packet."""
        for host, address in new.items():
            host.link(up=False)
            replicas.on(host, f"ip -4 address flush dev eth0; ip address add {address}/16 dev eth0")
        for host in new:
            host.link(up=True)
        replicas.until(
            lambda: all(replicas.copies()[host.name]["Address"] == address for host, address in new.items()),
            "the servers know the new addresses",
        )
        replicas.in_step()

    readdress({other: "10.0.1.2"})
    assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
    for host in (other, holder):  # The service's address would otherwise be the holder's next address.
        replicas.stop_writer(host)
    readdress({holder: "10.0.1.3", other: "10.0.1.4"})
    readdress({host: host.address for host in hosts})
    for host in hosts:
        replicas.start_writer(host)
    replicas.compare_copies()


def newest_handshake(replicas, host, peer):
    key = replicas.on(peer, "wg show volstore0 public-key").strip()
    return int(dict(map(str.split, replicas.on(host, "wg show volstore0 latest-handshakes").splitlines()))[key])


def test_the_tunnel_recovers_after_both_clocks_have_stepped_back(replicas):
    """An interface that goes down loses its sessions, as it does within three minutes anyway."""
    holder, other = hosts = replicas.settle()
    for host in hosts:
        replicas.on(host, "date -s '1 hour'")
    try:
        for host, peer in ((holder, other), (other, holder)):
            before = newest_handshake(replicas, host, peer)
            replicas.on(host, "ip link set volstore0 down")
            replicas.until(lambda a=host, b=peer, then=before: newest_handshake(replicas, a, b) > then, "a handshake")
            replicas.in_step()
    finally:
        for host in hosts:
            replicas.on(host, "date -s '1 hour ago'")
    at_once(*(partial(replicas.on, host, "ip link set volstore0 down") for host in hosts))
    replicas.goes_on_alone(holder)
    replicas.compare_copies()
    replicas.until(lambda: "tunnel" not in replicas.problems(), "health is content")


def test_a_third_host_that_is_blocked_and_then_dead_does_not_disturb_the_link(replicas):
    """WireGuard itself renews a session every two minutes."""
    third = replicas.host("c")
    holder, other = hosts = replicas.settle()
    replicas.until(lambda: newest_handshake(replicas, holder, third), "the holder has met the third host")
    before, handshakes = epoch(replicas), set()

    def is_undisturbed():
        handshakes.add(newest_handshake(replicas, holder, other))
        return len(handshakes) <= 2 and epoch(replicas) == before

    for host in hosts:
        host.reach(third.address, can=False)
    replicas.stays(is_undisturbed, "the copies keep their session", 70)
    third.power_cut()
    replicas.stays(is_undisturbed, "the copies keep their session", 30)
    replicas.heal()
    replicas.until(lambda: holder.run("volstore node doctor").stdout.count("it reaches") == 2, "all hosts meet again")
