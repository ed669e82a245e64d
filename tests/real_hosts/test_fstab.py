"""fstab, mount(8) and mount units under a real systemd, through boots and shutdowns."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.real_hosts.lab import until

FSTAB = "db1 /srv/db volstore _netdev,nofail 0 0\n"
SERVICE = """\
[Unit]
BindsTo=srv-db.mount
After=srv-db.mount

[Service]
WorkingDirectory=/srv/db
ExecStart=/bin/sleep infinity
ExecStop=/bin/sh -c 'echo stopped > last-words'

[Install]
WantedBy=multi-user.target
"""


@pytest.fixture(scope="module")
def hosts(module_lab):
    module_lab.start_server()
    hosts = module_lab.nodes("a", "b")
    module_lab.register("db1")
    for host in hosts:
        host.write("/etc/fstab", FSTAB)
        host.sh("mkdir -p /srv/db /srv/copy; systemctl daemon-reload")
    return hosts


def claimants(lab):
    return [one["NodeName"] for one in lab.api("GET", "/v1/volume/csi/db1")["Allocations"]]


def test_mount_umount_and_units_do_what_people_expect(module_lab, hosts):
    a, b = hosts
    a.sh('mount -f /srv/db; test -z "$(grep /srv/db /proc/mounts)"')
    wrong = a.run("mount -t volstore -o colour=red db1 /srv/db")
    assert (wrong.returncode, "unknown option colour" in wrong.stdout) == (32, True)
    wrong = a.run("cd /srv; mount -t volstore copy /srv/db")
    assert (wrong.returncode, "write volstore:copy" in wrong.stdout) == (32, True)

    a.sh("mount /srv/db; echo kept > /srv/db/file; mount -a; mount -t volstore -o ro,nosuid volstore:db1 /srv/copy")
    assert a.sh("grep -c ' /srv/db ' /proc/mounts") == "1\n"
    assert "Read-only file system" in a.run("echo lost > /srv/copy/file").stdout
    assert a.sh("volstore mounts").count("fstab") == 2
    until(lambda: "network-online.target" in a.sh("systemctl show -p After srv-copy.mount"), "systemd has its options")
    assert a.run("cd /srv/db; umount /srv/db").returncode == 32

    assert b.run("systemctl start srv-db.mount").returncode == 1
    assert "node a (" in b.run("journalctl --sync; systemctl status --full srv-db.mount").stdout

    a.sh("systemctl restart volstore-node; umount /srv/copy; systemctl stop srv-db.mount")
    # Until the new node agent has its claims, it can't tell the server that the volume is leaving.
    a.sh("volstore node wait")
    assert "fstab" not in a.sh("volstore mounts")
    assert b.sh("systemctl start srv-db.mount; cat /srv/db/file") == "kept\n"
    assert a.sh("ls -A /srv/db") == ""
    until(lambda: a.sh("volstore mounts") == "Nothing is mounted\n", "a has heard that its claim has ended")
    b.sh("systemctl stop srv-db.mount")
    until(lambda: not claimants(module_lab), "the claim is released")


def test_two_hosts_that_use_a_new_volume_at_once_get_one_that_its_user_can_write(module_lab, hosts):
    a, b = hosts
    modes = [{"AccessMode": "multi-node-multi-writer", "AttachmentMode": "file-system"}]
    fields = {"PluginID": "dir", "Capabilities": modes, "Owner": "daemon", "Mode": "0750"}
    module_lab.api("PUT", "/v1/class/fast", {"Name": "fast", **fields})
    assert "class not found" in a.run("mount -t volstore -o class=slow new /srv/copy").stdout

    with ThreadPoolExecutor() as pool:
        permanent = pool.submit(b.sh, "volstore mount new /srv/new --class fast")
        a.sh("mount -t volstore -o class=fast new /srv/copy")
        permanent.result()
    a.sh("setpriv --reuid daemon touch /srv/copy/file; umount /srv/copy")
    assert b.sh("stat -c '%U %a' /srv/new; ls /srv/new; volstore unmount new") == "daemon 750\nfile\n"


def test_a_mount_that_is_stopped_while_it_waits_leaves_nothing(module_lab, hosts):
    a, _ = hosts
    a.sh("systemctl kill -s STOP csi-dir; systemctl start --no-block srv-db.mount")
    until(lambda: claimants(module_lab), "it is claimed")
    a.sh("systemctl stop srv-db.mount; systemctl kill -s CONT csi-dir")
    # systemd waits only for mount(8), and not for its helper.
    until(lambda: "stopped by SIGTERM" in a.journal("srv-db.mount"), "the helper says why it has ended")
    until(lambda: not claimants(module_lab), "the claim is released")
    assert "/srv/db" not in a.sh("cat /proc/mounts")


def test_a_shutdown_releases_the_volume_and_a_boot_mounts_only_what_fstab_has(module_lab, hosts):
    a, _ = hosts
    a.write("/etc/systemd/system/db.service", SERVICE)
    a.sh("systemctl enable --now db")
    a.shut_down()
    assert (module_lab.shared / "db1/last-words").read_text() == "stopped\n"
    assert not claimants(module_lab)

    a.boot()
    until(lambda: a.run("systemctl is-active db").returncode == 0, "the service runs")
    a.power_cut()
    a.boot()
    until(lambda: a.run("systemctl is-active db").returncode == 0, "the service runs after a power cut")
    assert claimants(module_lab) == ["a"]
    assert a.sh("systemctl --failed --no-legend; journalctl -b | grep 'ordering cycle' || true") == ""

    a.sh("systemctl disable db; : > /etc/fstab")
    a.power_cut()
    assert claimants(module_lab) == ["a"]
    a.boot()
    until(lambda: not claimants(module_lab), "the claim of the earlier boot is released")
    steps = a.sh("journalctl --sync; journalctl -b -u volstore-node -o cat")
    assert '"unpublish"' in steps
    assert '"publish"' not in steps
