"""A host's disk boots a second time beside the host, under a real systemd."""

import re
import subprocess

from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import typed
from tests.real_hosts.host import Host
from tests.real_hosts.lab import until


def clone_of(host, name):
    """A machine with a copy of the running host's disk, at another address. It is still off."""
    lab = host.lab
    lab.hosts.append(clone := Host(lab, name, len(lab.hosts) + 1, {lab.shared: "/srv/shared"}, ()))
    for part in ("upper", "lib"):
        subprocess.run(["cp", "-a", "--remove-destination", "-T", host.disk / part, clone.disk / part], check=True)
    return clone


def mounts(host):
    return [point for point in ("/srv/db", "/srv/files") if f" {point} " in host.sh("cat /proc/mounts")]


def test_a_clone_mounts_nothing_and_leaves_without_its_host(lab):
    def health():
        return s1.run("unset VOLSTORE_ADDR; volstore operator health").stdout

    s1, h1 = hosts = [lab.host(name, wait=False) for name in ("s1", "h1")]
    for host in hosts:
        host.wait_for_boot()
    as_node = re.search(
        r"volstore setup node --join \S+", with_tokens(typed(s1, on_a_terminal("volstore setup server")))
    )[0]
    typed(h1, f"{as_node} --plugin dir")
    typed(s1, """echo 'class "default" { plugin_id = "dir" }' | volstore class apply -""")
    h1.write("/etc/fstab", "db /srv/db volstore _netdev,nofail 0 0\n")
    typed(s1, "volstore volume create db --class default; volstore volume create files --class default")
    typed(h1, "mkdir /srv/db; systemctl daemon-reload; systemctl start srv-db.mount; volstore mount files /srv/files")

    clone = clone_of(h1, "clone")
    clone.boot(wait=False)
    until(lambda: "boot_refused" in clone.journal("volstore-node"), "the clone is refused", 180)
    problem = f"keep the machine at {h1.address}, and give no volumes to the machine at {clone.address}"
    assert problem in " ".join(health().split())
    assert mounts(clone) == []

    h1.boot()  # A reset of the host doesn't let the clone in.
    until(lambda: mounts(h1) == ["/srv/db", "/srv/files"], "the host has its volumes again")
    assert mounts(clone) == []

    assert "Change nothing in the cluster" in typed(clone, "volstore setup remove --yes")
    until(lambda: "two machines" not in health(), "health has forgotten the clone", 120)
    clone.shut_down()
    assert "ready" in typed(s1, "volstore node status")
    typed(h1, "volstore unmount files; volstore mount files /srv/files")


def test_a_servers_clone_starts_only_after_the_printed_step(lab):
    s1 = lab.host("s1")
    typed(s1, "volstore setup server; systemctl restart volstore")
    clone = clone_of(s1, "clone")
    s1.power_cut()
    clone.boot()
    clone.sh("systemctl stop volstore")
    # These hosts have no firmware, so the unit's credential gets another file in its place.
    for uuid in "first", "second":
        clone.sh(f"mkdir -p /etc/systemd/system/volstore.service.d; umask 077; echo {uuid} >/root/uuid")
        clone.write(
            "/etc/systemd/system/volstore.service.d/uuid.conf", "[Service]\nLoadCredential=product_uuid:/root/uuid\n"
        )
        clone.sh("systemctl daemon-reload; systemctl reset-failed volstore")
        is_started = clone.run("systemctl restart volstore").returncode == 0
        assert is_started == (uuid == "first")
    cure = until(lambda: re.search("from another machine[^`]*`(.*?)`", clone.journal("volstore")), "the refusal")[1]
    clone.sh(f"{cure}; systemctl restart volstore; grep -q second /var/lib/volstore/data/machine")
