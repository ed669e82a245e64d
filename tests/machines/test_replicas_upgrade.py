"""A cluster is upgraded while a replicated volume is used: host by host from the last release, and all at once from
older releases, for the sake of what those have left on the hosts."""

import compileall
import contextlib
from functools import partial

from tests.machines import program, wire, wireguard
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab, at_once
from tests.machines.replicas import PATH, VOLUME, Replicas
from tests.machines.test_replicas_room import taken
from tests.process.builds import BEFORE_0_8, PREVIOUS_RELEASE
from tests.releases.trees import check_out

_SWITCH = "sed -i '1c {}' /opt/volstore/lib/*/site-packages/lab.pth; sync"


class OldCluster(Cluster):
    """The server and the hub's commands run the code in `source`."""

    def __init__(self, lab, source):
        self.source = source
        super().__init__(lab)

    def _environment(self):
        return super()._environment() | {"PYTHONPATH": str(self.source)}


def install_release(cluster, name):
    unpacking = "mkdir /opt/release; dd if=/dev/disk/by-id/virtio-shared0 bs=1M iflag=direct | tar -xC /opt/release"
    cluster.guest(name).sh(f"{unpacking}; {_SWITCH.format('/opt/release')}")


def upgrade(replicas, host):
    replicas.on(host, f"{_SWITCH.format('/opt/source')}; volstore setup node")
    replicas.on(host, "systemctl try-restart volstore-replicated")


def kinds_of_problems(replicas):
    return {problem["Kind"] for problem in replicas.cluster.api("GET", "/v1/operator/health")["Details"]}


def is_in_tunnel(replicas, host, *volumes):
    for volume in volumes or [VOLUME]:
        port = replicas.minor(host, volume)
        connections = partial(replicas.on, host, f"ss -Htn state established '( sport = :{port} or dport = :{port} )'")
        replicas.until(lambda ask=connections: ask().count("%volstore0") >= 2, f"{volume} is in the tunnel")
        replicas.in_step(volume)


def fails_over(replicas):
    old, new = replicas.settle()
    old.link(up=False)
    replicas.serves(new)
    old.link(up=True)
    assert replicas.settle() == (new, old)


@contextlib.contextmanager
def running_release(commit, guest_image, folder, *, with_vpn=False, with_firewall=False):
    release = check_out(commit, folder, "cluster", "volstore", "deploy")
    # Release 0.4.0 asks posix_spawn for a new session. For Debian 13, the hub has conda-forge's Python, which refuses.
    services = release / "volstore/setup/services.py"
    text = services.read_text().replace('noting = ["/bin/sh"', 'noting = ["/usr/bin/setsid", "/bin/sh"')
    services.write_text(text.replace("setsid=True,", ""))
    compileall.compile_dir(release, quiet=1)
    with Lab(guest_image) as lab:
        cluster = OldCluster(lab, release)
        cluster.sh(f"tar -cC {release} cluster volstore deploy 1<>{cluster.shared_disks[0]}")
        at_once(*(partial(install_release, cluster, name) for name in "ab"))
        replicas = Replicas(cluster, spare_disks="", options="")
        if with_firewall:  # A firewall that starts later drops one direction of DRBD's idle connections.
            at_once(*(partial(replicas.on, replicas.guest(name), wire.OLD_FIREWALL) for name in "ab"))
        if with_vpn:
            wireguard.set_up(*map(replicas.guest, "ab"))
            for host in at_once(*(partial(replicas.host, name) for name in "ab")):
                replicas.on(host, f"volstore setup node --replicate-on 10.99.0.{host.address[-1]}")
        replicas.start()
        yield replicas


def upgrade_server(cluster):
    cluster.kill_server()
    cluster.source = program.source()
    cluster.start_server()


def install_while_stopped(replicas, hosts):
    """The way that docs/reference/releases.md gives for skipping a release, up to the start of the node agents."""
    for host in hosts:
        replicas.on(host, "systemctl stop volstore-node")
    upgrade_server(replicas.cluster)
    script = f"{_SWITCH.format('/opt/source')}; volstore setup restart"
    at_once(*(partial(replicas.on, host, script) for host in hosts))


def start_node_agents(replicas, hosts):
    at_once(*(partial(replicas.on, host, "systemctl start volstore-node") for host in hosts))


def upgrade_all_at_once(replicas, hosts):
    install_while_stopped(replicas, hosts)
    start_node_agents(replicas, hosts)
    is_in_tunnel(replicas, hosts[0])


def test_an_upgrade_from_0_5_0_copies_nothing_whole_and_protects_the_attached_copies(guest_image, tmp_path):
    with running_release("88767761", guest_image, tmp_path) as replicas:
        holder, other = hosts = replicas.settle()
        run, before = replicas.writes(holder), [replicas.whole_resyncs(host) for host in hosts]
        upgrade_all_at_once(replicas, hosts)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        assert [replicas.whole_resyncs(host) for host in hosts] == before
        for restart, expected in ((other.boot, 1), (holder.reboot, 0)):
            restart()
            replicas.compare_copies()
            assert replicas.whole_resyncs(restart.__self__) == expected


def test_the_writer_outlasts_each_upgrade_and_fails_over_between_the_releases(guest_image, tmp_path):
    with running_release(PREVIOUS_RELEASE, guest_image, tmp_path) as replicas:
        holder, other = hosts = replicas.settle()
        run = replicas.writes(holder)
        upgrade(replicas, holder)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        upgrade_server(replicas.cluster)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)

        for _ in hosts:
            fails_over(replicas)
        run = replicas.writes(holder)
        upgrade(replicas, other)
        is_in_tunnel(replicas, holder)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        fails_over(replicas)
        replicas.compare_copies()
        replicas.until(lambda: VOLUME not in replicas.problems(), "health doesn't name the volume")


def test_volumes_wait_for_the_firewalls_rule_and_then_move_into_the_tunnel_unnoticed(guest_image, tmp_path):
    with running_release(BEFORE_0_8, guest_image, tmp_path, with_firewall=True) as replicas:
        holder, _ = hosts = replicas.settle()
        second = replicas.create("second", hosts)
        run, before = replicas.writes(holder), [replicas.whole_resyncs(host) for host in hosts]
        install_while_stopped(replicas, hosts)
        start_node_agents(replicas, hosts)
        replicas.until(lambda: "no connection reaches a and b" in replicas.problems(), "health names the firewall")
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        with wire.captured(replicas.lab) as capture:
            wire.write_markers(replicas, holder, PATH)
            assert capture.markers() > 1000

        rules, kinds = wire.rules_in(replicas.problems()), set()
        usual = kinds_of_problems(replicas)

        def has_moved():
            kinds.update(now := kinds_of_problems(replicas))
            return not now & {"copies-unencrypted", "copies-await-tunnel"}

        for host in hosts:
            replicas.on(host, rules)
        replicas.until(has_moved, "health has no volume in plain text")
        replicas.stays(has_moved, "health has no volume in plain text", 15)
        assert kinds - usual <= {"copies-await-tunnel"}
        is_in_tunnel(replicas, holder, VOLUME, second)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        assert [replicas.whole_resyncs(host) for host in hosts] == before
        with wire.captured(replicas.lab) as capture:
            wire.write_markers(replicas, holder, PATH)
            assert (capture.markers(), capture.size() > 2**20) == (0, True)
        replicas.compare_copies()


def test_a_move_into_the_tunnel_outlasts_a_power_cut_and_works_inside_the_owners_wireguard(guest_image, tmp_path):
    with running_release(BEFORE_0_8, guest_image, tmp_path, with_vpn=True) as replicas:
        holder, other = hosts = replicas.settle()
        install_while_stopped(replicas, hosts)
        start_node_agents(replicas, [other])
        replicas.on(holder, "systemctl start --no-block volstore-node")
        log = replicas.cluster.folder / "volstore.log"
        replicas.until(lambda: "copies_move_into_tunnel" in log.read_text(), "the move begins")
        holder.boot()
        holder, _ = replicas.settle()
        is_in_tunnel(replicas, holder)
        assert "10.99.0." in replicas.on(holder, "wg show volstore0 endpoints")
        wire.write_markers(replicas, holder, PATH)
        replicas.compare_copies()


def test_an_upgrade_from_0_4_0_gives_both_pools_their_room_back(guest_image, tmp_path):
    with running_release("9c88811d", guest_image, tmp_path) as replicas:
        holder, _ = hosts = replicas.settle()
        run = replicas.writes(holder)
        replicas.on(holder, f"cd {PATH}; yes | head -c 24M >large; sync -f .; rm large; sync -f .")
        assert all(taken(replicas, host, VOLUME) > 24 for host in hosts)
        upgrade_all_at_once(replicas, hosts)
        replicas.until(lambda: all(taken(replicas, host, VOLUME) < 16 for host in hosts), "both pools have room back")
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        replicas.compare_copies()


def test_an_upgrade_from_0_6_0_takes_its_watchdog_away_and_leaves_the_owners(guest_image, tmp_path):
    showing = "systemctl show -P RuntimeWatchdogUSec"
    with running_release("585d02e3", guest_image, tmp_path) as replicas:
        a, b = hosts = replicas.with_holder("a")
        b.write("/etc/systemd/system.conf.d/own.conf", "[Manager]\nRuntimeWatchdogSec=5min\n")
        replicas.on(b, "systemctl daemon-reexec")
        at_once(*(partial(replicas.on, host, "volstore setup node --reset-on-failure") for host in hosts))
        replicas.until(lambda: replicas.on(a, showing).strip() == "2min", "release 0.6.0 has set the watchdog")
        run = replicas.writes(a)
        upgrade_all_at_once(replicas, hosts)
        assert [replicas.on(host, showing).strip() for host in hosts] == ["0", "5min"]
        assert (replicas.settle(), replicas.writes(a)) == (hosts, run)
        fails_over(replicas)
