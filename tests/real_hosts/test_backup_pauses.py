"""Backups of a busy SQLite database under real systemd, Docker and podman: the pause, and the mount that yields."""

import os
import time
from pathlib import Path

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.paused_backups import IS_PAUSING, Backups, recipe

BANK = "sleep 3000 | python3 /opt/source/tests/hosts/plugins/dir/bank.py {}/db {} 0.002"
WITH_PYTHON = "--network=none -v /usr:/usr:ro -v /usr/lib:/lib:ro -v /lib64:/lib64:ro -v /opt/source:/opt/source:ro"
WITH_PYTHON += " -e PATH=/usr/bin:/bin"
RUN = """\
[Service]
Type=notify
ExecStart=/opt/volstore/bin/volstore run --health-cmd "sh /etc/check.sh" --health-interval 200ms --health-timeout 60s \\
    --health-retries 1 web /srv/web -- sh /etc/web.sh
KillMode=mixed
Delegate=yes
"""


@pytest.fixture(scope="module")
def backups(module_lab):
    module_lab.start_server()
    return Backups(module_lab, module_lab.nodes("a", "b"))


def wait_for_load(backups, volume):
    """Wait until the bank has made its accounts, and moves money."""
    database = backups.lab.shared / volume / "db"
    until(lambda: database.exists() and database.stat().st_size > 16_000_000, "the database is filled")
    is_writing(backups, volume)


def is_writing(backups, volume):
    def newest():
        return max(file.stat().st_mtime_ns for file in (backups.lab.shared / volume).glob("db") if file.exists())

    before = newest()
    until(lambda: newest() > before, "the database writes")


def cgroups_named(host, word):
    """`rglob` would fail if a cgroup is removed during the search."""
    return [Path(folder) for folder, _, _ in os.walk(host.cgroup) if word in Path(folder).name]


def frozen(host):
    """The cgroups that a backup has frozen on this host. A writer stops only when its system call has returned."""
    cgroups = [one for one in cgroups_named(host, "volstore-pause-") if not one.name.endswith("-guard")]
    return [one for one in cgroups if "populated 1\nfrozen 1" in (one / "cgroup.events").read_text()]


@pytest.mark.parametrize(("engine", "mode"), [("docker", "mmap"), ("podman", "journal")])
def test_a_container_is_paused_and_one_that_the_user_has_paused_stays_so(backups, engine, mode):
    a, _ = backups.hosts
    backups.lab.register(engine)
    a.engine(engine)
    a.sh(f"{engine} volume create --driver volstore {engine}")
    starting = f"{engine} run -d {WITH_PYTHON} -v {engine}:/data"
    a.sh(f"{starting} --name bank bb sh -c '{BANK.format('/data', mode)}'; {starting} --name idle bb sleep 3000")
    a.sh(f"{engine} pause idle")
    wait_for_load(backups, engine)

    backups.allow_pause(engine, 60)
    assert backups.make(engine) == ""
    assert backups.is_sound(engine)
    is_writing(backups, engine)
    assert a.sh(f"{engine} inspect -f '{{{{.State.Status}}}}' bank idle").split() == ["running", "paused"]
    idle = a.sh(f"{engine} inspect -f '{{{{.Id}}}}' idle").strip()
    (cgroup,) = [one for one in cgroups_named(a, idle) if "conmon" not in one.name]
    assert "frozen 1" in (cgroup / "cgroup.events").read_text()
    a.sh(f"{engine} unpause idle; {engine} kill bank idle; {engine} rm -f bank idle")


def test_a_container_that_podman_would_kill_as_unhealthy_is_not_paused(backups):
    a, _ = backups.hosts
    backups.lab.register("strict")
    a.engine("podman")
    a.sh("podman volume create --driver volstore strict")
    check = "--health-cmd true --health-interval 1h --health-retries 1 --health-on-failure kill"
    a.sh(f"podman run -d --name bank {WITH_PYTHON} {check} -v strict:/data bb sh -c '{BANK.format('/data', 'wal')}'")
    wait_for_load(backups, "strict")
    backups.allow_pause("strict", 60)
    assert "the health check of container" in backups.make("strict")
    a.sh("podman kill bank; podman rm -f bank")


@pytest.mark.parametrize("mode", ["journal", "wal"])
def test_the_default_backup_of_a_busy_service_is_restored_whole(backups, mode):
    (a, _), lab, volume = backups.hosts, backups.lab, f"shop-{mode}"
    lab.volstore("class", "apply", "-", input='class "shops" { plugin_id = "dir" }')
    lab.volstore("volume", "create", volume, "--class", "shops")
    a.write(f"/etc/{volume}.sh", BANK.format("/srv/shop", mode))
    a.sh(f"volstore service install {volume} /srv/shop -- /bin/sh /etc/{volume}.sh")

    def changed():
        return a.run("stat -c %y /srv/shop/db").stdout

    until(lambda: "ready" in a.journal(f"volstore-run-{volume}"), "the database is filled")
    assert backups.make(volume) == ""
    before = changed()
    until(lambda: changed() != before, "the service goes on writing")
    a.sh(f"systemctl stop volstore-run-{volume}")
    a.sh(f"volstore volume create {volume}-copy --from-backup {volume}", 300)
    check = "import sys; from bank import is_sound; print(is_sound('/srv/copy/db'))"
    checking = f'env PYTHONPATH=/opt/source/tests/hosts/plugins/dir python3 -B -c "{check}"'
    assert a.sh(f"volstore run {volume}-copy /srv/copy -- {checking} 2>/dev/null") == "True\n"


def test_a_service_is_paused_without_a_failover_and_moves_in_the_middle_of_a_pause(backups):
    """Both the command and its container write. The health check fails in a pause, and one failure would be enough."""
    a, b = hosts = backups.hosts
    backups.lab.register("web")
    container = f"docker run --rm --init {WITH_PYTHON} -v /srv/web:/data bb sh -c '{BANK.format('/data', 'wal')}'"
    service = f"while sleep 0.1; do date >>/srv/web/log; done & exec {container}"

    def queue():
        return [(row["NodeName"], row["State"]) for row in backups.lab.api("GET", "/v1/standbys?volume_id=web")]

    a.engine("docker")
    for host in hosts:
        host.write("/etc/web.sh", service if host is a else "exec sleep 3000")
        host.write("/etc/check.sh", f"! {IS_PAUSING}")
        host.write("/etc/systemd/system/web.service", RUN)
        host.sh("systemctl start web")
        until(lambda host=host: host.name in dict(queue()), f"{host.name} is in the queue")
    wait_for_load(backups, "web")
    until(lambda: "check passes" in a.journal("web"), "the health check counts")

    backups.allow_pause("web", 60)
    with backups.stopped("web", IS_PAUSING) as (_, making):
        until(lambda: len(frozen(a)) == 2, "the command and its container are frozen")
        time.sleep(1)  # Several health checks are due in this time.
    assert making.result() == ""
    assert backups.is_sound("web")
    assert "stopping the command" not in a.journal("web")
    assert queue() == [("a", "holding"), ("b", "waiting")]

    with backups.stopped("web", IS_PAUSING) as (_, making):
        backups.lab.volstore("volume", "move", "web", "b")
        assert "killing the command" not in a.journal("web")
    assert making.result() == ""
    for host in (a, b):
        host.sh("systemctl stop web")


def test_a_service_on_a_mount_of_fstab_is_paused_and_thawed_without_the_node_agent(backups):
    a, _ = backups.hosts
    backups.lab.register("fs")
    a.write("/etc/fstab", "fs /srv/fs volstore _netdev,nofail 0 0\n")
    unit = f"[Unit]\nRequiresMountsFor=/srv/fs\n[Service]\nExecStart=sh -c '{BANK.format('/srv/fs', 'journal')}'\n"
    a.write("/etc/systemd/system/bank.service", unit)
    a.sh("mkdir -p /srv/fs; systemctl daemon-reload; systemctl start bank")
    wait_for_load(backups, "fs")
    backups.lab.volstore("volume", "backup", "schedule", "fs", "--pause", "never")
    assert "changed while the volume was read" in backups.make("fs")

    backups.allow_pause("fs", 60)
    with backups.stopped("fs", IS_PAUSING) as (_, making):
        until(lambda: frozen(a), "the service is frozen")
        a.sh("systemctl kill -s KILL volstore-node")
        is_writing(backups, "fs")
    assert making.result() == ""
    assert backups.is_sound("fs")
    until(lambda: not cgroups_named(a, "volstore-pause-"), "nothing of the pause is left")
    a.sh("systemctl stop bank; umount /srv/fs")


def test_a_service_that_requires_a_mount_by_hand_is_paused(backups):
    a, _ = backups.hosts
    backups.lab.register("hand")
    bank = f"sh -c '{BANK.format('/srv/hand', 'journal')}'"
    a.write(
        "/etc/systemd/system/hand.service", f"[Unit]\nRequiresMountsFor=/srv/hand/db\n[Service]\nExecStart={bank}\n"
    )
    a.sh("systemctl daemon-reload; volstore mount hand /srv/hand; systemctl start hand")
    a.sh("systemd-run --unit=bystander --property=After=srv-hand.mount sleep 900")
    wait_for_load(backups, "hand")
    backups.allow_pause("hand", 60)
    with backups.stopped("hand", IS_PAUSING) as (_, making):
        until(lambda: frozen(a), "the service is frozen")
        assert "volstore-pause" not in a.sh("cat /proc/$(systemctl show -P MainPID bystander)/cgroup")
    assert (making.result(), backups.is_sound("hand")) == ("", True)
    a.sh("systemctl stop hand bystander; volstore unmount hand")


def test_the_backup_of_an_unused_volume_yields_to_another_host(backups, record_property):
    hosts = backups.hosts
    backups.lab.register("unused")
    (backups.lab.shared / "unused/file").write_text("kept")
    for host in hosts:
        host.engine("docker")

    def start(host):
        began = time.monotonic()
        said = host.container("docker", "--volume-driver=volstore", "-v", "unused:/data", "bb", "cat", "/data/file")
        assert said.stdout == "kept"
        return time.monotonic() - began

    with backups.stopped("unused") as (reader, making):
        (other,) = set(hosts) - {reader}
        beside_backup = start(other)
    assert making.result() == ""
    until(lambda: not any("unused" in host.sh("volstore mounts") for host in hosts), "the volume is released")
    record_property("seconds of a start: beside a backup, alone", (beside_backup, start(other)))


def test_a_service_starts_on_the_host_that_is_saving_its_unused_volume(backups):
    backups.lab.register("resting")
    (backups.lab.shared / "resting/file").write_text("kept")
    with backups.stopped("resting") as (reader, making):
        assert "kept" in reader.sh("timeout 60 volstore run resting /srv/resting -- cat /srv/resting/file")
    assert making.result() == ""


def test_the_manual_takes_over_a_docker_volume(backups):
    a, _ = backups.hosts
    modes = [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]
    backups.lab.api("PUT", "/v1/class/nfs", {"Name": "nfs", "PluginID": "dir", "Capabilities": modes})
    a.engine("docker")
    filling = "echo kept >/data/.file; ln /data/.file /data/link; chown -R 70:71 /data; chmod 750 /data"
    a.container("docker", "-v", "app-data:/data", "bb", "sh", "-ec", filling)
    a.sh("docker run -d --init --name app --network=none -v app-data:/data bb sleep 3000")
    taking_over = recipe("setups/mounting.md", "Take over a Docker volume").replace(
        "IMAGE", "--network=none bb sleep 3000"
    )
    a.sh(taking_over)
    assert a.sh("docker exec app stat -c '%u:%g %a %h' /data /data/.file") == "70:71 750 2\n70:71 644 2\n"
    assert "container" in a.sh("volstore mounts")
    assert backups.make("app") == ""

    a.sh("docker exec app sh -c 'echo newer >/data/.file'")
    again = a.run(f"set -e\n{taking_over}")
    assert (again.returncode, "app isn't empty" in again.stdout) == (1, True), again.stdout
    assert a.sh("cat /mnt/app/.file") == "newer\n"
    a.sh("volstore unmount app; docker rm -f app")
