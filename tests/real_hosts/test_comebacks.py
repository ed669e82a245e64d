"""Containers and fstab mounts through shutdowns, outages of the servers, fences and failovers, with real engines."""

import json
import os

from tests.real_hosts.helpers import FENCE, QUIET, WRITER, running, set_up_docker
from tests.real_hosts.host import END_OF_JOURNAL
from tests.real_hosts.lab import until

SHUTDOWNS = int(os.environ.get("LAB_SHUTDOWNS", "2"))
SERVICE = """\
[Unit]
RequiresMountsFor=/srv/db

[Service]
WorkingDirectory=/srv/db
ExecStart=/bin/sleep infinity

[Install]
WantedBy=multi-user.target
"""
IMPATIENT = """\
[Service]
ExecStart=
ExecStart=/opt/volstore/bin/python -c "from volstore.hosts.node.frontends.engines import plugin; \
plugin.MOUNT_SECONDS = 3; \
from volstore.hosts.node.__main__ import main; raise SystemExit(main())" '[{}, "/etc/volstore/node.toml", "json"]'
"""
"""A node agent that lets an engine wait for 3 s instead of 110. `volstore node run` would lose that change, because it
replaces its process."""


def node_id(lab, host):
    return next(node["ID"] for node in lab.api("GET", "/v1/nodes") if node["Name"] == host.name)


def left_on(lab, host):
    return lab.api("GET", f"/v1/node/{node_id(lab, host)}/volumes")["Attachments"]


def shut_down_leaves_nothing(lab, host):
    host.shut_down()
    if left := left_on(lab, host):
        host.boot()
        journal = host.run(f"journalctl --no-pager --no-hostname -b -1 {END_OF_JOURNAL}").stdout
        raise AssertionError(f"{journal}\n{left}")


def test_clean_shutdowns_leave_no_volume_behind_also_with_live_restore(lab):
    lab.start_server()
    (a,) = lab.nodes("a")
    for name in ("db1", "db2", "db3"):
        lab.register(name)
    a.write("/etc/fstab", "db1 /srv/db volstore _netdev,nofail 0 0\n")
    a.sh("mkdir /srv/db; systemctl daemon-reload; systemctl start srv-db.mount")
    set_up_docker(a, **{"live-restore": True})
    a.sh(f"docker run -d {QUIET} --restart unless-stopped --name db --volume-driver volstore -v db2:/data bb {WRITER}")
    a.engine("podman")
    a.sh(f"podman volume create --driver volstore db3; podman run -d {QUIET} -v db3:/data bb {WRITER}")
    a.sh("cd /srv/db; setsid sleep 999 > /dev/null 2>&1 &")
    until((lab.shared / "db3/log").exists, "podman's container has set its trap, and writes")

    for number in range(SHUTDOWNS):
        if number:
            a.boot()
        until(lambda: running(a) == ["db"] and a.run("mountpoint /srv/db").returncode == 0, "all is up")
        until((lab.shared / "db2/log").exists, "Docker's container has set its trap, and writes")
        assert a.sh("journalctl -b | grep 'ordering cycle' || true") == ""
        shut_down_leaves_nothing(lab, a)
        (lab.shared / "db2/last-words").unlink()
        (lab.shared / "db2/log").unlink()
    assert (lab.shared / "db3/last-words").exists()


def test_a_shutdown_frees_the_volumes_of_a_driver_in_a_container(lab):
    lab.start_server()
    (a,) = lab.nodes("a")
    set_up_docker(a)
    shares = " ".join(
        f"-v {path}:{path}" for path in ("/usr", "/lib64", "/opt", "/srv/shared", "/run/volstore/plugins")
    )
    a.sh(
        f"systemctl disable --now csi-dir; docker run -d {QUIET} --name driver --cap-add SYS_ADMIN {shares}"
        " -v /usr/lib:/lib -v /var/lib/volstore/csi:/var/lib/volstore/csi:rshared"
        " bb /opt/volstore/bin/volstore plugin dir /srv/shared --shared"
    )
    for name in ("db1", "db2"):
        lab.register(name)
    a.sh("mkdir /srv/db; mount -t volstore db1 /srv/db")
    stops_by_int = WRITER.replace("TERM", "INT")
    a.sh(f"docker run -d {QUIET} --restart always --stop-signal INT -v db2:/data bb {stops_by_int}")
    until((lab.shared / "db2/log").exists, "it writes")

    shut_down_leaves_nothing(lab, a)

    assert (lab.shared / "db2/last-words").exists()


def test_what_a_boot_without_servers_refused_starts_when_they_are_back(lab):
    lab.start_server()
    (a,) = lab.nodes("a")
    for name in ("db1", "db2", "db3"):
        lab.register(name)
    set_up_docker(a)
    a.engine("podman")
    a.sh("podman volume create --driver volstore db3; systemctl enable podman-restart")
    for engine, name, volume in (("docker", "web", "db2"), ("docker", "idle", "db2"), ("podman", "pod", "db3")):
        policy = "always" if engine == "podman" else "unless-stopped"
        a.sh(f"{engine} run -d {QUIET} --restart {policy} --name {name} -v {volume}:/data bb {WRITER}")
    a.sh("docker stop idle")

    lab.kill_server()
    a.sh("docker stop web; sleep 6; docker start web")
    a.sh("podman stop pod; sleep 6; systemctl restart volstore-node; podman start pod")

    a.write("/etc/fstab", "db1 /srv/db volstore _netdev,nofail,wait=3s 0 0\n")
    a.write("/etc/systemd/system/db.service", SERVICE)
    a.write("/etc/systemd/system/unwanted.service", SERVICE)
    a.write("/etc/systemd/system/volstore-node.service.d/impatient.conf", IMPATIENT)
    a.sh("mkdir /srv/db; systemctl enable db")
    a.power_cut()
    a.boot()
    assert "Operation not permitted" in a.run("touch /srv/db/stray").stdout
    assert (running(a), running(a, "podman"), a.run("systemctl is-active db").stdout) == ([], [], "inactive\n")
    a.sh("rm /etc/systemd/system/volstore-node.service.d/impatient.conf; systemctl daemon-reload")
    a.sh("systemctl restart volstore-node")

    lab.start_server()

    until(lambda: a.run("systemctl is-active db").returncode == 0, "the service runs")
    until(lambda: (running(a), running(a, "podman")) == (["web"], ["pod"]), "the containers run")
    assert a.run("systemctl is-active unwanted").stdout == "inactive\n"

    # A refusal that lasts shows in health, and no empty disk takes the volume's place.
    a.write("/etc/fstab", "db1 /srv/db volstore _netdev,nofail,class=fast 0 0\n")
    lab.api("PUT", "/v1/class/fast", {"Name": "fast", "PluginID": "dir"})
    a.sh("systemctl daemon-reload; systemctl stop srv-db.mount")
    until(lambda: len(left_on(lab, a)) == 2, "db1 has left")
    lab.volstore("volume", "deregister", "db1")
    assert a.run("systemctl start srv-db.mount").returncode == 1
    assert "Operation not permitted" in a.run("touch /srv/db/stray").stdout
    problem = "unit srv-db.mount on node a can't start without volume db1"
    until(lambda: problem in a.run("volstore operator health").stdout, "health says so")
    (lab.shared / "db1").rmdir()
    lab.register("db1")
    until(lambda: a.run("mountpoint /srv/db").returncode == 0, "it is mounted", 120)
    until(lambda: problem not in a.run("volstore operator health").stdout, "health is clean")


def test_a_fenced_host_kills_the_users_of_its_volumes_and_nothing_else(lab):
    lab.start_server()
    (a,) = lab.nodes("a")
    for name in ("db1", "db2"):
        lab.register(name)
    a.engine("docker")
    a.sh("mkdir /srv/db /srv/db2; mount -t volstore db1 /srv/db")
    a.sh(f"docker run -d {QUIET} --restart always --name db -v db2:/data bb {WRITER}")
    a.sh(f"docker run -d {QUIET} --name by-path -v /srv/db:/data bb {WRITER}")
    a.sh(f"docker run -d {QUIET} --name watcher -v /:/host:ro bb sleep 999")
    for name, place in (("user", "/srv/db"), ("neighbour", "/srv/db2"), ("backup", "/srv/shared/db1")):
        a.sh(f"systemd-run --unit {name} -p Type=exec -p PrivateTmp=yes -p WorkingDirectory={place} sleep 999")

    lab.api("PUT", f"/v1/node/{node_id(lab, a)}/fence", {"Force": True})

    until(lambda: "/var/lib/volstore/csi/" not in a.sh("cat /proc/mounts"), "the volumes have left")
    # Docker and systemd notice a death later, and Docker lists a container until its restart has been refused.
    until(lambda: running(a) == ["watcher"], "only the watcher runs")
    until(lambda: a.run("systemctl is-failed user").returncode == 0, "systemd has noticed the kill")
    assert a.run("systemctl is-active user neighbour backup").stdout.split() == ["failed", "active", "active"]


def test_a_swarm_service_gets_its_volume_on_the_next_host(lab):
    lab.start_server()
    a, b = hosts = lab.nodes("a", "b")
    for name in ("db1", "files"):
        lab.register(name)
    for host in hosts:
        host.engine("docker")
        host.sh("docker volume ls")  # Swarm uses only hosts whose Docker has loaded the plugin.
        host.write("/usr/sbin/fence_lab", FENCE, "755")
    for host in hosts:
        lab.volstore("node", "fence-device", "set", host.name, "fence_lab", f"plug={host.name}")
    lab.volstore("volume", "failover", "db1", "automatic")
    a.sh("volstore mount files /srv/files")
    b.sh(f"docker swarm init --advertise-addr {b.address} --dispatcher-heartbeat 2s; yes | docker network rm ingress")
    a.sh(f"docker swarm join --token {b.sh('docker swarm join-token -q worker').strip()} {b.address}:2377")
    b.sh(
        "docker node update --availability pause b; docker service create -d --no-resolve-image --name db"
        f" --network host --hostname '{{{{.Node.Hostname}}}}'"
        f" --mount src=db1,dst=/data,volume-driver=volstore bb {WRITER}"
    )
    log = lab.shared / "db1/log"
    until(log.exists, "the service writes")
    b.sh("docker node update --availability active b")

    a.power_cut()

    until(lambda: log.read_text().endswith("b\n"), "the service writes on b", 120)
    assert (lab.shared / "a.off").exists()
    assert "b\na\n" not in log.read_text()

    (lab.shared / "a.off").unlink()
    a.boot()
    until(lambda: a.run("mountpoint /srv/files").returncode == 0, "the permanent mount is back", 120)


def test_options_for_one_volume_and_readers_on_several_hosts(lab):
    lab.start_server()
    a, b = lab.nodes("a", "b")
    modes = [{"AccessMode": "multi-node-single-writer", "AttachmentMode": "file-system"}]
    lab.api("PUT", "/v1/class/fast", {"Name": "fast", "PluginID": "dir", "Capabilities": modes})
    a.engine("docker")
    b.engine("podman")
    a.sh("docker volume create -d volstore -o owner=1000:1001 -o mode=0750 -o size=1GiB db1")
    a.sh(f"docker run -d {QUIET} --name db -u 1000 -v db1:/tmp bb sh -c 'echo one > /tmp/file; sleep 999'")
    until(lambda: a.run("docker exec db stat -c %u:%g:%a /tmp /tmp/file").stdout.startswith("1000:1001:750"), "owned")

    def status():
        """The node agent gives the server only a second for these details."""
        found = json.loads(a.sh("docker volume inspect db1"))[0]["Status"]
        return found != {"Error": "the registry doesn't answer"} and found

    assert until(status, "the server answers") == {"Class": "fast", "Holder": "a", "Size": "1.0 GiB"}

    b.sh("podman volume create --driver volstore db1.read-only")
    assert "podman makes a read-only mount" in b.container("podman", "-v", "db1.read-only:/data", "bb", "true").stdout
    b.engine("docker")
    for host in (a, b):
        said = host.container("docker", "-v", "db1.read-only:/data", "bb", "sh", "-c", "cat /data/file; touch /data/x")
        assert "one\n" in said.stdout
        assert "Read-only file system" in said.stdout

    lab.volstore("volume", "snapshot", "create", "db1", "first")
    a.sh("docker exec db sh -c 'echo two > /tmp/file'; docker volume create -d volstore -o snapshot=first old")
    assert a.container("docker", "-v", "old:/data", "bb", "cat", "/data/file").stdout == "one\n"
    b.sh("mkdir /srv/copy /srv/own; mount -t volstore -o clone=db1 copy /srv/copy")
    b.sh("mount -t volstore -o class=fast,owner=daemon,group=5,strictatime own /srv/own")
    assert b.sh("cat /srv/copy/file; stat -c %U:%g /srv/own") == "two\ndaemon:5\n"
    for name, options in (("ids", "uid=daemon,gid=5"), ("words", "owner=daemon,group=5")):
        b.sh(f"echo '{name} /srv/{name} volstore _netdev,noauto,class=fast,{options}' >>/etc/fstab")
        b.sh(f"mkdir /srv/{name}; mount /srv/{name}")
        assert b.sh(f"stat -c %U:%g /srv/{name}") == "daemon:5\n"
