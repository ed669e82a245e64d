"""The hosts of a replicated volume are shut down in an orderly way, but without a drain and without patience."""

from functools import partial

from tests.machines.lab import at_once
from tests.machines.replicas import VOLUME


def shut_down(replicas, host):
    host.run("systemctl poweroff --no-block &")
    replicas.until(lambda: not host.is_on, f"{host.name} is off")


def ends_well(replicas):
    replicas.compare_copies()
    replicas.until(lambda: VOLUME not in replicas.problems(), "health doesn't name the volume")


def test_each_host_reboots_as_soon_as_the_other_is_back(replicas):
    """The second host goes while it has the only current copy. The third reboot doesn't wait for a resync either."""
    holder, other = replicas.settle()
    replicas.link_between(up=False)
    other.reboot()
    replicas.link_between(up=True)
    for host in (holder, other):
        host.reboot()
    ends_well(replicas)


def test_all_hosts_shut_down_at_once_and_start_before_the_server(replicas):
    hosts = replicas.settle()
    replicas.cluster.kill_server()
    at_once(*(partial(shut_down, replicas, host) for host in hosts))
    at_once(*(host.boot for host in hosts))
    replicas.cluster.start_server()
    ends_well(replicas)


def test_the_hosts_shut_down_in_turn_and_the_last_one_serves_alone_after_its_boot(replicas):
    first, last = replicas.settle()
    shut_down(replicas, first)
    replicas.serves(last)
    shut_down(replicas, last)
    last.boot()
    replicas.serves(last)
    first.boot()
    ends_well(replicas)
