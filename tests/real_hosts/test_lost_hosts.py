"""The steps of "Replace a host" in docs/guides/tasks.md, under real systemd. A shared folder stands in for the copies,
which tests/cli/volumes/test_lost_hosts.py plays."""

import re
import shutil

import pytest

from tests.invitations import on_a_terminal, with_tokens
from tests.pasted import agreed
from tests.real_hosts.helpers import typed
from tests.real_hosts.host import Host
from tests.real_hosts.lab import until

pytestmark = pytest.mark.nightly
STORAGE = "--shared-dir /srv/shared"
INSTALL = "cd /; volstore service install db /srv/db -- sleep infinity"


def status(host):
    return host.run("unset VOLSTORE_ADDR; volstore status").stdout


def follow(host, beginning):
    """Type the command that the status prints."""
    found = until(lambda: re.search(f"`({beginning}[^`]*)`", status(host)), f"the status names {beginning}", 120)
    return typed(host, agreed(found[1]))


def reinstall(lab, lost, printed):
    """A fresh host gets the name and the address of the lost one, and the line that was printed for it."""
    shutil.rmtree(lost.disk)
    fresh = lab.hosts[lab.hosts.index(lost)] = Host(lab, lost.name, lab.hosts.index(lost) + 1, lost.binds, ())
    fresh.boot()
    typed(fresh, re.search(rf"volstore setup server --join \S+ --name {fresh.name} .*", with_tokens(printed))[0])
    return fresh


def is_healthy(host):
    return host.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0


@pytest.fixture
def hosts(lab):
    """The service runs on a, and waits on b."""
    a, b, c = (lab.host(name) for name in "abc")
    joining = re.search(
        r"volstore setup server --join .*", with_tokens(typed(a, on_a_terminal(f"volstore setup server {STORAGE}")))
    )[0]
    for host in (b, c):
        typed(host, joining)
    typed(a, f"volstore mount --class shared db /mnt; echo rows > /mnt/file; volstore unmount db; {INSTALL}")
    typed(b, INSTALL)
    return a, b, c


def test_one_host_is_replaced_under_its_name(lab, hosts):
    a, b, c = hosts
    a.power_cut()
    a = reinstall(lab, a, follow(c, "volstore node replace -- a"))
    typed(a, re.search("cd .* && volstore service install .*", typed(b, "volstore service status -- db"))[0])
    until(lambda: is_healthy(c), "the cluster is healthy", 120)
    assert b.sh("cat /srv/db/file") == "rows\n"


def test_two_hosts_are_replaced_under_their_names(lab, hosts):
    a, b, c = hosts
    a.power_cut()
    b.power_cut()
    recovering = until(lambda: re.search("`(runuser [^`]*)`", status(c)), "the status names the recovery", 120)[1]
    assert "firewall" not in status(c).splitlines()[-1]
    typed(c, "systemctl stop volstore")
    typed(c, re.search("`(systemctl start volstore)`", typed(c, f"{recovering} --yes"))[1])
    printed = follow(c, "volstore node replace --hosts-checked -- a b")
    a, b = (reinstall(lab, host, printed) for host in (a, b))
    for host in (a, b):
        typed(host, INSTALL)
    typed(
        c, "volstore operator failover resume --after-restore --yes"
    )  # The status names this only if the pause holds something back.
    until(lambda: is_healthy(c), "the cluster is healthy", 120)
    assert a.sh("cat /srv/db/file") == "rows\n"
