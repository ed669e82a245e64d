"""An old cluster is upgraded host by host, as docs/guides/install.md says, while a replicated volume is used."""

import compileall
import contextlib
from functools import partial

from tests.machines import program
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab, at_once
from tests.machines.replicas import PATH, VOLUME, Replicas
from tests.machines.test_replicas_room import taken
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


def test_an_upgrade_from_0_5_0_copies_nothing_whole_and_protects_the_attached_copies(guest_image, tmp_path):
    with running_release("88767761", guest_image, tmp_path) as replicas:
        holder, other = hosts = replicas.settle()
        run, before = replicas.writes(holder), [replicas.whole_resyncs(host) for host in hosts]
        upgrade_server(replicas.cluster)
        for host in (other, holder):
            upgrade(replicas, host)
            assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        assert [replicas.whole_resyncs(host) for host in hosts] == before
        for restart, expected in ((other.boot, 1), (holder.reboot, 0)):
            restart()
            replicas.compare_copies()
            assert replicas.whole_resyncs(restart.__self__) == expected


def test_the_writer_outlasts_each_upgrade_and_fails_over_between_the_releases(guest_image, tmp_path):
    with running_release("9c88811d", guest_image, tmp_path) as replicas:
        cluster = replicas.cluster
        holder, other = hosts = replicas.settle()
        run, renewing = replicas.writes(holder), f"volstore volume copy replace {VOLUME} {other.name} {other.name}"
        assert "only while its host is switched off" in cluster.run(renewing).stdout
        replicas.on(holder, f"cd {PATH}; yes | head -c 24M >large; sync -f .; rm large; sync -f .")

        upgrade_server(cluster)
        replicas.until(lambda: "upgrade that node" in cluster.run(renewing).stdout, "the new level is in use")
        upgrade(replicas, holder)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        replicas.hub(renewing)
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)

        for _ in hosts:
            fails_over(replicas)
        run = replicas.writes(holder)
        assert all(taken(replicas, host, VOLUME) > 24 for host in hosts)
        upgrade(replicas, other)
        # No host has booted, and the copy that release 0.4.0 has renewed may take its full size.
        replicas.until(lambda: all(taken(replicas, host, VOLUME) < 16 for host in hosts), "both pools have room back")
        assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
        fails_over(replicas)
        replicas.compare_copies()
        replicas.until(lambda: VOLUME not in replicas.problems(), "health doesn't name the volume")


def test_an_upgrade_from_0_6_0_takes_its_watchdog_away_and_leaves_the_owners(guest_image, tmp_path):
    showing = "systemctl show -P RuntimeWatchdogUSec"
    with running_release("585d02e3", guest_image, tmp_path) as replicas:
        a, b = hosts = replicas.with_holder("a")
        b.write("/etc/systemd/system.conf.d/own.conf", "[Manager]\nRuntimeWatchdogSec=5min\n")
        replicas.on(b, "systemctl daemon-reexec")
        at_once(*(partial(replicas.on, host, "volstore setup node --reset-on-failure") for host in hosts))
        replicas.until(lambda: replicas.on(a, showing).strip() == "2min", "release 0.6.0 has set the watchdog")
        run = replicas.writes(a)
        upgrade_server(replicas.cluster)
        for host in hosts:
            replicas.on(host, f"{_SWITCH.format('/opt/source')}; volstore setup restart")
        assert [replicas.on(host, showing).strip() for host in hosts] == ["0", "5min"]
        assert (replicas.settle(), replicas.writes(a)) == (hosts, run)
        fails_over(replicas)
