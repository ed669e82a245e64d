"""The tunnel follows when a host is replaced, and when the hosts join a new cluster."""

import re

from tests.machines import wire
from tests.machines.replicas import PATH, VOLUME
from volstore.protocol import tunnel

WITHOUT_IPV6 = "".join(f"net.ipv6.conf.{name}.disable_ipv6 = 1\n" for name in ("all", "default", "lo"))
ONLY_ONE_PORT = wire.OLD_FIREWALL.replace(
    "ip saddr 10.0.0.0/16 tcp dport 7800-8799 accept", "tcp dport 7800 accept; udp dport 7800 accept"
)
"""This is what `ufw allow 7800` opens."""


def key_of(replicas, host):
    return replicas.on(host, "wg show volstore0 public-key").strip()


def peers_of(replicas, host):
    return replicas.on(host, "wg show volstore0 peers").split()


def test_a_replaced_host_is_shut_out_and_comes_back_under_its_name_without_ipv6_and_behind_a_firewall(replicas):
    holder, other = replicas.settle()
    run, old_key = replicas.writes(holder), key_of(replicas, other)
    ping = f"busybox ping -c 2 {tunnel.addresses_of(replicas.copies()[holder.name]['NodeID'])[0]}%volstore0"
    replicas.on(other, ping)
    replicas.stop_writer(other)
    other.write("/etc/sysctl.d/ipv6.conf", WITHOUT_IPV6)
    other.power_cut()
    replicas.goes_on_alone(holder)
    replicas.hub(f"volstore node replace --yes {other.name}")
    replicas.until(lambda: not peers_of(replicas, holder), "the holder drops the key")

    other.boot()
    replicas.on(other, "sysctl -p /etc/sysctl.d/ipv6.conf")
    replicas.until(lambda: "fe80" in other.run("ip address show volstore0").stdout, "the old tunnel is up")
    assert (key_of(replicas, other), replicas.succeeds(other, ping)) == (old_key, False)
    replicas.on(other, "volstore setup remove --yes; test ! -e /sys/class/net/volstore0")

    replicas.on(other, ONLY_ONE_PORT)
    said = replicas.on(
        other, f"volstore setup node --join {replicas.cluster.join_token} --replicated {other.pool.option}"
    )
    assert "no connection reaches this host" in said
    replicas.on(other, wire.rules_in(said))
    assert peers_of(replicas, holder) == [key_of(replicas, other)] != [old_key]
    cure = re.search(f"`(volstore volume copy replace -- {VOLUME}[^`]*)`", replicas.problems())[1]
    with wire.captured(replicas.lab) as capture:
        wire.write_markers(replicas, holder, PATH)
        replicas.until(lambda: replicas.cluster.run(cure).returncode == 0, "the new host gets the copy")
        replicas.start_writer(other)
        replicas.compare_copies()
        assert (capture.markers(), capture.size() > 2**20, replicas.writes(holder)) == (0, True, run)


def test_a_host_that_joins_a_new_cluster_before_the_restore_keeps_the_link_of_its_copy(replicas):
    holder, other = replicas.settle()
    cluster, run = replicas.cluster, replicas.writes(holder)

    def join(host):
        token = cluster.api("PUT", "/v1/join/token", {"Role": "node", "TTL": "1h"})["Token"]
        replicas.on(host, f"rm /etc/volstore/ca.pem; volstore setup node --join {token}")

    replicas.stop_writer(other)
    replicas.hub("volstore operator backup save last.snap")
    cluster.kill_server()
    replicas.hub(f"rm -r {cluster.folder}")
    cluster.start_server()
    join(other)
    replicas.until(lambda: "no other host with a tunnel" in other.run("volstore node doctor").stdout, "it has work")
    replicas.stays(lambda: replicas.drbd(holder).connection == "Connected", "the copies are connected", 15)
    assert replicas.writes(holder) == run
    replicas.hub("volstore operator backup restore --yes --hosts-checked last.snap")
    for host in (other, holder):
        join(host)
    replicas.in_step()
    replicas.hub("volstore operator failover resume --after-restore --yes")
    replicas.start_writer(other)
    replicas.compare_copies()
