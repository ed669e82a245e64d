"""Follows the recipe for WireGuard in the manual of 0.7.1, as some owners have done."""

import re
import subprocess

from tests.real_hosts.host import CHECKOUT


def set_up(a, *others):
    """The guests get the addresses 10.99.0.1, 10.99.0.2 and, if there is a third guest, 10.99.0.3."""
    page = subprocess.check_output(["git", "show", "ea22e2dc:docs/setups/copies.md"], cwd=CHECKOUT, text=True)
    section = page.split("\n## Encrypt the traffic with WireGuard\n")[1]
    recipe = re.search(r"^```\w+\n(.*?)^```$", section, re.M | re.S)[1].replace("203.0.113.", "10.0.0.1")
    a.sh('ssh() { cat >/run/$1.input; echo "$2" >/run/$1.command; }\n' + recipe)
    for host in (a, *others):
        host.write("/run/input", a.sh(f"cat /run/root@{host.address}.input"))
        host.sh("exec </run/input; " + a.sh(f"cat /run/root@{host.address}.command"))
