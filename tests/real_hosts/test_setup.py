"""The manual's way to a real cluster: four commands on four hosts, and a container with a volume."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import as_after_pip, typed
from tests.real_hosts.lab import until
from volstore.registry.health.problem import KINDS
from volstore.registry.health.servers.registry_backups import BACKUPS_STOPPED

_CLASS = """echo 'class "default" { plugin_id = "dir" }' | volstore class apply -"""


def _timer_backups(server):
    nodes = json.loads(server.sh("unset VOLSTORE_ADDR; volstore operator health --json 2>/dev/null || true"))["Nodes"]
    return [one["Name"] for one in nodes if one["Node"] and one["Node"]["timer_backup"]]


def test_four_commands_lead_to_a_container_with_a_volume(lab):
    s1, s2, s3, h1 = hosts = [lab.host(name, wait=False) for name in ("s1", "s2", "s3", "h1")]
    for host in hosts:
        host.wait_for_boot()
    for host in (s3, h1):
        as_after_pip(host)

    assert "Would write /etc/systemd/system/volstore.service" in typed(s3, "volstore setup server --dry-run")
    assert "`chmod -R a+rX /root/venv`" in s3.run("chmod 750 /root/venv; volstore setup server").stdout
    s3.sh("chmod -R a+rX /root/venv")
    assert s3.run("ls /etc/volstore || id volstore").returncode != 0
    as_server, as_node = re.findall(
        r"^  (volstore setup \w+ --join \S+)", with_tokens(typed(s1, on_a_terminal("volstore setup server"))), re.M
    )
    with ThreadPoolExecutor() as pool:
        docker = pool.submit(h1.engine, "docker")
        typed(s2, as_server)
        typed(s3, as_server)
        both = pool.submit(typed, s2, as_node)
        assert "Plugin dir is healthy" in typed(h1, f"{as_node} --plugin dir")
        docker.result()
        both.result()

    for server in (s1, s3):
        server.sh("echo 'zzz = 1' >> /etc/volstore/volstore.toml")
        assert server.run("systemctl reload volstore").returncode != 0
        until(lambda server=server: "has refused the new settings" in server.journal("volstore"), "the reason")
        server.sh("sed -i /^zzz/d /etc/volstore/volstore.toml && systemctl reload volstore")

    assert h1.sh("systemctl show -P MemoryMin system.slice") == f"{128 << 20}\n"
    h1.sh("systemctl restart docker")
    until(lambda: "volstore" in h1.sh("docker info --format '{{.Plugins.Volume}}'"), "Swarm would see the driver")

    typed(s2, _CLASS)
    written = h1.container(
        "docker", "--volume-driver=volstore", "-v", "db1:/data", "bb", "sh", "-c", "echo hi >/data/f"
    )
    assert written.returncode == 0, written.stdout
    assert typed(h1, "mkdir /srv/db; mount -t volstore db1 /srv/db; cat /srv/db/f; umount /srv/db") == "hi\n"
    assert "db1" in typed(h1, "volstore volume status")
    assert "Permission denied" in h1.run("unset VOLSTORE_ADDR; volstore acl token list").stdout
    assert "Wrote" not in typed(s3, as_server)

    # The plugin doesn't start without its disk, although /etc/fstab doesn't list that.
    h1.sh("cd /var/lib/volstore; mount --bind volumes volumes; systemctl restart volstore-dir")
    until(
        lambda: "/volumes" in h1.run("cat /var/lib/volstore-dir/.mount-point").stdout, "the plugin has noted its disk"
    )
    h1.sh("systemctl stop volstore-dir; umount /var/lib/volstore/volumes; systemctl start volstore-dir")
    until(lambda: "where the volumes' disk was" in h1.journal("volstore-dir"), "the plugin waits")
    h1.sh("rm /var/lib/volstore-dir/.mount-point")

    # The timer's unit needs no settings, whether the package or setup has installed it.
    for server in (s1, s3):
        server.sh("systemctl is-active volstore-backup.timer && systemctl start volstore-backup")
        assert "Sealed" in typed(server, "volstore operator backup inspect $(ls /var/lib/volstore-backups/* | tail -1)")
    until(lambda: len(_timer_backups(s1)) == 2, "the servers see their timers' files from inside their sandboxes")
    for server in (s1, s3):
        server.sh(re.findall("`(.*?)`", KINDS[BACKUPS_STOPPED].cure)[-1])
    typed(s3, "volstore setup server; test -L /etc/systemd/system/volstore-backup.timer")
    until(lambda: not _timer_backups(s1), "the servers know that the timers are masked")

    # A server renews its certificate inside its sandbox.
    before = s3.sh("cat /var/lib/volstore/tls/server.pem")
    s3.sh("""echo 'tls_cert_lifetime = "100d"' >> /etc/volstore/volstore.toml; systemctl restart volstore""")
    assert s3.sh("cat /var/lib/volstore/tls/server.pem") != before

    s1.power_cut()
    h1.shut_down()
    h1.boot()
    until(lambda: h1.run("volstore node wait --wait 1s").returncode == 0, "the node is back")
    assert typed(h1, "volstore run db1 /srv/db -- cat /srv/db/f 2>/dev/null") == "hi\n"
    for host in (s2, s3, h1):
        assert host.sh("systemctl --failed --no-legend") == ""


_TUNNEL = """\
import fcntl, os, struct, time
fcntl.ioctl(os.open("/dev/net/tun", os.O_RDWR), 0x400454CA, struct.pack("16sH", b"tun0", 1))  # TUNSETIFF, IFF_TUN
os.system("ip address add 10.99.0.1/24 dev tun0")
time.sleep(600)
"""
_ORDER = """/opt/volstore/bin/python -c '
from volstore.hosts.plugins.replicated import vpn
vpn.stop_agent_before_vpn(vpn.Machine(None), "10.99.0.1")' """


def test_the_node_agent_stops_before_the_vpn_below_the_copies(lab):
    """The lab has no DRBD, so this calls that step of `setup node --replicated` alone."""
    host = lab.host("h1")
    host.write("/root/tunnel.py", _TUNNEL)
    unit = "[Unit]\nAfter={}\n[Service]\nExecStart=/opt/volstore/bin/python /root/tunnel.py\n"
    host.write("/etc/systemd/system/vpn.service", unit.format("volstore-holds.service"))
    host.sh("test -e /dev/net/tun || { mkdir -p /dev/net; mknod /dev/net/tun c 10 200; }; systemctl start vpn")
    until(lambda: "10.99.0.1" in host.sh("ip -br address"), "the tunnel is up")
    assert "vpn.service starts after it" in host.sh(_ORDER)

    host.write("/etc/systemd/system/vpn.service", unit.format("network.target"))
    assert "Wrote" in host.sh(_ORDER)
    assert "vpn.service" in host.sh("systemctl show -P After volstore-node").split()
    assert host.sh(_ORDER) == ""
