"""A cluster is upgraded while a replicated volume is used: host by host from the last release, and all at once from
older releases, for the sake of what those have left on the hosts."""

import compileall
import contextlib
from functools import partial

from tests.machines import program
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab, at_once
from tests.machines.replicas import PATH, VOLUME, Replicas
from tests.machines.test_replicas_room import taken
from tests.process.builds import LAST_RELEASE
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


def fails_over(replicas):
    old, new = replicas.settle()
    old.link(up=False)
    replicas.serves(new)
    old.link(up=True)
    assert replicas.settle() == (new, old)


@contextlib.contextmanager
def running_release(commit, guest_image, folder):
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
        replicas.start()
        yield replicas


def upgrade_server(cluster):
    cluster.kill_server()
    cluster.source = program.source()
    cluster.start_server()


def upgrade_all_at_once(replicas, hosts):
    """The way that docs/reference/releases.md gives for skipping a release."""
    for host in hosts:
        replicas.on(host, "systemctl stop volstore-node")
    upgrade_server(replicas.cluster)
    script = f"{_SWITCH.format('/opt/source')}; volstore setup restart; systemctl start volstore-node"
    at_once(*(partial(replicas.on, host, script) for host in hosts))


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
    with running_release(LAST_RELEASE, guest_image, tmp_path) as replicas:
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
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        fails_over(replicas)
        replicas.compare_copies()
        replicas.until(lambda: VOLUME not in replicas.problems(), "health doesn't name the volume")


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
