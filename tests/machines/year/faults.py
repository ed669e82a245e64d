"""The faults that may overlap with anything. Each takes the site, a host and random numbers, and ends by itself."""

from tests.machines import clones
from tests.machines.lab import at_once


def _a_while(site, random):
    """From 1 to 32 s, so both shorter and longer than the time-outs of DRBD and of the servers."""
    site.clock.sleep(2 ** random.uniform(0, 5))


def power_cut(site, host, random):
    host.power_cut()
    site.clock.sleep(random.uniform(0, 3))
    host.boot()


def power_cut_of_all(site, host, random):
    for each in site.hosts.values():
        each.power_cut()
    at_once(*(each.boot for each in site.hosts.values()))


def cloned_host(site, host, random):
    """The clone's server stays off, because the manual names a server's clone as a limit. No other fault of a
    host overlaps, because a clone beside a host that is cut off is a limit too."""
    clone = clones.clone_of(host, masked=["volstore.service"])
    site.tools.until(lambda: not site.tools.is_down(host), f"{host.name} is heard after its pause")
    try:
        clone.boot()
        clones.keeps(site, host, clone)
        _a_while(site, random)
    finally:
        clone.power_cut()
    clones.is_forgotten(site, site.clock.slowdown)


def pause(site, host, random):
    host.pause(True)
    _a_while(site, random)
    host.wake()


def pulled_cable(site, host, random):
    host.link(up=False)
    _a_while(site, random)
    host.link(up=True)


def flapping_cable(site, host, random):
    for is_up in (False, True) * 3:
        host.link(up=is_up)
        site.clock.sleep(random.uniform(0.3, 3))


def one_way_link(site, host, random):
    other = random.choice([each for each in site.hosts.values() if each is not host])
    host.reach(other.address, can=False)
    _a_while(site, random)
    host.reach(other.address, can=True)


def small_packets_only(site, host, random):
    site.lab.in_hub(f"ip link set tap{host.number} mtu 1000")
    _a_while(site, random)
    site.lab.in_hub(f"ip link set tap{host.number} mtu 1500")


def lost_tunnel(site, host, random):
    """Returns whether the host had a tunnel."""
    return host.run(f"ip link {random.choice(['delete volstore0', 'set volstore0 down'])}").returncode == 0


def _kill(host, unit):
    """Returns whether the unit had a process."""
    return host.run(f"systemctl kill --kill-whom=main -s KILL {unit}").returncode == 0


def killed_server(site, host, random):
    return _kill(host, "volstore")


def killed_node_agent(site, host, random):
    return _kill(host, "volstore-node")


def killed_plugin(site, host, random):
    return _kill(host, "volstore-replicated")


def killed_runner(site, host, random):
    return _kill(host, "volstore-run-ledger" if host.name == "c" else f"volstore-run-{random.choice(['pg', 'ledger'])}")


def absent_backup_target(site, host, random):
    site.stop_target()
    site.attempt("volstore volume backup create --detach ledger", seconds=0)
    _a_while(site, random)
    site.start_target()
