"""The steps of docs/setups/recovery.md for a lost cluster, on machines that `volstore setup` has made."""

import re

from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import typed
from tests.real_hosts.lab import until

_CLASS = """echo 'class "default" { plugin_id = "dir" }' | volstore class apply -"""


def succeeds(host, command):
    return host.run(f"unset VOLSTORE_ADDR; {command}").returncode == 0


def test_a_node_becomes_the_server_of_a_new_cluster_and_all_mounts_stay(lab):
    lost, a, b = hosts = [lab.host(name, wait=False) for name in ("lost", "a", "b")]
    for host in hosts:
        host.wait_for_boot()
    joining = re.search(
        r"volstore setup node --join \S+", with_tokens(typed(lost, on_a_terminal("volstore setup server")))
    )[0]
    for host in hosts:
        typed(host, f"{joining} --plugin dir")
    typed(lost, _CLASS)
    for host in (a, b):
        typed(host, f"volstore mount --class default db-{host.name} /srv/db; echo before >/srv/db/file")
    typed(b, "volstore mount --class default idle /srv/idle; echo idle >/srv/idle/file; volstore unmount idle")
    typed(lost, "volstore operator backup save /srv/shared/last.snap")
    lost.power_cut()

    assert "delete /etc/volstore/ca.pem, and repeat" in a.run("volstore setup server").stdout
    typed(a, "rm /etc/volstore/ca.pem; volstore setup server")
    typed(a, "volstore operator backup restore --yes --hosts-checked /srv/shared/last.snap")
    until(lambda: succeeds(a, "volstore node fence --yes lost"), "the lost node is down, and can be fenced", 120)
    token = typed(a, "volstore setup token create --role node 2>/dev/null").strip()
    typed(a, f"volstore setup node --join {token}")
    assert "delete that file instead" in b.run(f"volstore setup node --join {token}").stdout
    typed(b, f"rm /etc/volstore/ca.pem; volstore setup node --join {token}")
    typed(a, "volstore operator failover resume --after-restore --yes")

    typed(a, "systemctl restart volstore")  # The server can still read its files.
    until(lambda: succeeds(a, "volstore operator health"), "the cluster is healthy", 180)
    typed(b, "volstore mount idle /srv/idle")
    assert b.sh("cat /srv/idle/file") == "idle\n"
    for host in (a, b):
        assert host.sh("mountpoint -q /srv/db; echo after >>/srv/db/file; cat /srv/db/file") == "before\nafter\n"
        typed(host, f"volstore unmount db-{host.name}")
