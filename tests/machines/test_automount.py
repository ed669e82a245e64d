"""fstab with x-systemd.automount, which needs a kernel with autofs."""

from tests.machines.cluster import until


def test_an_access_mounts_the_volume_and_a_refusal_leaves_no_bare_directory(cluster):
    a = cluster.node("a", "--plugin dir")
    a.sh("echo 'auto1 /srv/auto volstore _netdev,x-systemd.automount 0 0' >> /etc/fstab; mkdir -p /srv/auto")
    a.sh("systemctl daemon-reload; systemctl start srv-auto.automount")
    assert a.run("touch /srv/auto/stray").returncode == 1
    a.sh("systemctl reset-failed srv-auto.mount")

    cluster.api("PUT", "/v1/class/auto", {"Name": "auto", "PluginID": "dir"})
    cluster.sh("volstore volume create auto1 --class auto")
    assert a.sh("echo kept > /srv/auto/file; ls /srv/auto") == "file\n"
    a.sh("systemctl stop srv-auto.mount")
    until(lambda: not cluster.api("GET", "/v1/volume/csi/auto1")["WriteAllocs"], "the volume is released")
    assert a.sh("cat /srv/auto/file") == "kept\n"

    a.sh("systemctl stop srv-auto.automount srv-auto.mount; sed -i /auto1/d /etc/fstab")
    assert "Operation not permitted" in a.run("touch /srv/auto/stray").stdout
