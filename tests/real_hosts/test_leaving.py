"""Under a real systemd: each server of a guarded cluster is replaced in turn, and removed hosts are as before."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import as_after_pip, typed
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until
from volstore import shipped

PASSWORD = "a-password-that-must-not-lie-around"
_GUARD = """
systemctl stop volstore
cd /etc/volstore
volstore keys create data.keys; volstore keys create backup.keys
volstore tls revoke --ca-key /var/lib/volstore/tls/ca-key.pem 1234
chown volstore: data.keys backup.keys crl.pem
runuser -u volstore -- volstore operator encrypt --encryption-key-file data.keys /var/lib/volstore/data
install -d -m 777 /srv/shared/backups
cat >> volstore.toml <<END
encryption_key_file = "/etc/volstore/data.keys"
backup_key_file = "/etc/volstore/backup.keys"
tls_crl_file = "/etc/volstore/crl.pem"
backup_to = "/srv/shared/backups"
audit_file = "/var/log/volstore/audit.jsonl"
audit_enforce = true
metrics_require_token = true
END
volstore setup server
"""
_STATE = """
find /etc /var/lib /var/lib/volstore /var/log /usr/sbin /root/.config /run -xdev -ipath '*volstore*' 2>/dev/null | sort
systemctl list-units --all --plain --no-legend 'volstore*'; systemctl --failed --no-legend
getent passwd volstore; getent group volstore; grep volstore /proc/mounts
pgrep -af 'volstor[e] (agent|plugin)|volstore[.]node$'
true
"""


def state_of(host):
    lines = host.run(_STATE).stdout.splitlines()
    return [line for line in lines if "pgrep" not in line and "inactive dead" not in line]


def token(host, role):
    return typed(host, f"volstore setup token create --role {role} 2>/dev/null").strip()


def test_every_server_is_replaced_and_removed_hosts_are_as_before(lab):
    s1, s2, s3, s4, h1 = hosts = [lab.host(name, wait=False) for name in ("s1", "s2", "s3", "s4", "h1")]
    for host in hosts:
        host.wait_for_boot()
    for host in (s2, h1):
        as_after_pip(host)
    for host in (s1, s3, s4):
        host.sh("install -d -m 0750 -o volstore -g volstore /etc/volstore")  # as the package's postinst does
    before = {host: state_of(host) for host in hosts}

    typed(s1, "volstore setup server")
    typed(s1, _GUARD)
    as_server = f"volstore setup server --join {until(lambda: token(s1, 'server'), 'a token')}"
    with ThreadPoolExecutor() as pool:
        node = pool.submit(typed, h1, f"volstore setup node --join {token(s1, 'node')} --plugin dir")
        typed(s2, as_server)
        typed(s3, as_server)
        node.result()
    secret_class = f'class "default" {{ plugin_id = "dir"  secrets {{ key = "{PASSWORD}" }} }}'
    typed(s1, f"echo '{secret_class}' | volstore class apply -")
    typed(h1, "volstore mount --class default db /srv/db; echo data > /srv/db/file")

    # A closed port is named while setup waits, and setup goes on once it is open.
    joining = f"unset VOLSTORE_ADDR; {as_server} 2>&1"
    s4.sh("ip rule add ipproto tcp sport 4647 blackhole; ip rule add ipproto tcp dport 4647 blackhole")
    with subprocess.Popen(s4.command(joining), stdout=subprocess.PIPE, text=True) as waiting:
        assert any(f"{s4.address}:4647" in line for line in waiting.stdout if line.startswith("Waiting"))
        s4.sh("ip rule del ipproto tcp sport 4647; ip rule del ipproto tcp dport 4647")
        assert "s4 is a server of the cluster" in waiting.stdout.read()

    typed(s4, "volstore server remove s1")
    assert "Kept /var/log/volstore/audit.jsonl" in typed(s1, "volstore setup remove --yes")
    s4.link(up=False)
    until(lambda: "s4 does not answer" in s3.run("unset VOLSTORE_ADDR; volstore operator health").stdout, "s4 is away")
    # If s4 was the leader, --force would take the election for a cluster that is gone.
    until(lambda: s2.run("unset VOLSTORE_ADDR; volstore acl token list").returncode == 0, "s2 reaches a leader")
    assert "would have no majority" in s2.run("volstore setup remove --yes --force").stdout
    s4.link(up=True)
    until(lambda: s3.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0, "s4 is back")

    # Each machine that has left joins again, in place of the next one.
    for new, old in ((s1, s2), (s2, s3)):
        typed(new, f"volstore setup server --join {token(s4, 'server')}")
        typed(old, "volstore setup remove --yes")
        # The audit log and the key of the backups stay on purpose, and with them the user who owns them.
        old.sh("rm -rf /var/log/volstore; rm /etc/volstore/backup.keys && rmdir /etc/volstore")
        assert [line for line in state_of(old) if line not in before[old] and not line.startswith("volstore:")] == []
    until(lambda: s4.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0, "the cluster is healthy")
    names = re.findall(r"^(?:server|node) \w+", typed(s4, "volstore acl token list"), re.MULTILINE)
    assert sorted(names) == ["node h1", "server s1", "server s2", "server s4"]
    typed(s2, "volstore operator raft transfer-leadership --peer-id s2; volstore operator snapshot save /root/saved")
    disks = [str(host.disk / part) for host in hosts for part in ("upper", "lib")]
    found = subprocess.run(["grep", "-rlF", "-D", "skip", PASSWORD, lab.shared, *disks], capture_output=True, text=True)
    assert found.stdout == ""
    assert list((lab.shared / "backups").iterdir())

    assert "volumes are mounted" in h1.run("volstore setup remove --yes").stdout
    h1.write("/root/prerm", shipped.with_plugin_units((CHECKOUT / "deploy/packages/debian/prerm").read_text()))
    assert re.search("volumes of volstore are mounted.*/srv/db", h1.sh("sh /root/prerm remove"), re.DOTALL)
    typed(h1, "volstore setup node --plugin dir")  # as after installing the package again
    typed(h1, "volstore unmount db; volstore setup remove --yes")  # It knows only servers that came after it.
    assert h1.sh("cat /var/lib/volstore/volumes/*/data/file; rm -r /var/lib/volstore/volumes") == "data\n"
    assert state_of(h1) == before[h1]

    # The same machine starts over, as a cluster of its own.
    as_node = re.search(
        r"volstore setup node --join \S+", with_tokens(typed(h1, on_a_terminal("volstore setup server")))
    )[0]
    typed(h1, f"{as_node} --plugin dir; volstore volume status; volstore setup remove --yes")
    h1.sh("rm -rf /var/lib/volstore/volumes")
    assert state_of(h1) == before[h1]
