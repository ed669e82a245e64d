"""The scripts of the Debian package under real dpkg and systemd. The package here has only those and the units."""

import re

from tests.hosts.helpers import typed
from tests.hosts.host import CHECKOUT
from tests.hosts.lab import until
from volstore import shipped

CONTROL = "Package: volstore\nVersion: 1\nArchitecture: all\nMaintainer: volstore\nDescription: units and scripts\n"
ENABLED = "find /etc/systemd/system -path '*.wants/volstore*'"


def states(host):
    return set(host.run("systemctl is-active volstore volstore-node volstore-dir").stdout.split())


def test_the_units_start_again_after_a_removal_as_by_an_upgrade_of_debian_and_only_a_purge_disables_them(lab):
    host = lab.host("a")
    host.write("/root/package/DEBIAN/control", CONTROL)
    for script in (CHECKOUT / "deploy/packages/debian").glob("p*"):
        host.write(f"/root/package/DEBIAN/{script.name}", shipped.with_plugin_units(script.read_text()), "755")
    host.sh("cd /root; cp --parents /lib/systemd/system/volstore* package; dpkg-deb -b package; dpkg -i package.deb")
    joining = re.search(r"volstore setup node --join \S+", typed(host, f"volstore setup server --host {host.address}"))
    typed(host, f"{joining[0]} --plugin dir")

    host.sh("dpkg --remove volstore")
    assert states(host) == {"inactive"}
    host.sh("dpkg -i /root/package.deb")
    host.boot()
    until(lambda: states(host) == {"active"}, "the server, the node agent and the plugin run")

    assert host.sh(ENABLED)
    host.sh("dpkg --purge volstore")
    assert host.sh(ENABLED) == ""
