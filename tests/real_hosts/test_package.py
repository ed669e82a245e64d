"""The scripts of the Debian package under real dpkg and systemd. The package here has only those and the units."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import typed
from tests.real_hosts.host import CHECKOUT, PYTHON_NAME
from tests.real_hosts.lab import until
from volstore import shipped

CONTROL = "Package: volstore\nVersion: {}\nArchitecture: all\nMaintainer: volstore\nDescription: units and scripts\n"
UNITS = ("volstore", "volstore-node", "volstore-dir")
ENABLED = "find /etc/systemd/system -path '*.wants/volstore*'"


def states(host):
    return set(host.run("systemctl is-active volstore volstore-node volstore-dir").stdout.split())


def install(host, version="1"):
    host.write("/root/package/DEBIAN/control", CONTROL.format(version))
    for script in (CHECKOUT / "deploy/packages/debian").glob("p*"):
        text = shipped.with_plugin_units(script.read_text().replace("@PYTHON@", PYTHON_NAME))
        host.write(f"/root/package/DEBIAN/{script.name}", text, "755")
    host.sh("cd /root; cp --parents /lib/systemd/system/volstore* package; dpkg-deb -b package; dpkg -i package.deb")


def forbid(host, pattern):
    host.write("/usr/sbin/policy-rc.d", f"#!/bin/sh\ncase $1 in {pattern}) exit 101; esac\n", "755")


def restarted_by_upgrade(host):
    """Return the units whose processes an installation of the package has replaced, and what it printed."""

    def processes():
        return {unit: host.sh(f"systemctl show --value -p MainPID {unit}") for unit in (*UNITS, "volstore-run-db")}

    before, said = processes(), host.sh("dpkg -i /root/package.deb")
    return {unit for unit, pid in processes().items() if pid != before[unit]}, said


@pytest.mark.nightly
def test_an_upgrade_restarts_all_but_the_service_and_no_server_that_the_majority_needs(lab):
    a, b, c = hosts = [lab.host(name) for name in "abc"]
    for host in hosts:
        host.sh("rm -f /usr/sbin/policy-rc.d")
        install(host)
    joining = re.search(
        r"volstore setup server --join .*", with_tokens(typed(a, on_a_terminal("volstore setup server --plugin dir")))
    )[0]
    for host in (b, c):
        typed(host, joining)
    typed(a, "volstore class init - | volstore class apply -; volstore volume create db --class fast --node a")
    typed(a, "cd /; volstore service install db /srv/db -- sleep 9999")
    service = until(lambda: a.run("pgrep -x sleep").stdout, "the service runs")

    with ThreadPoolExecutor() as pool:
        assert [units for units, _ in pool.map(restarted_by_upgrade, hosts)] == [set(UNITS)] * 3
    until(lambda: a.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0, "the cluster is healthy")

    a.sh("echo 'colour = 1' >> /etc/volstore/volstore.toml; systemctl reload volstore")
    until(lambda: "a has refused new settings" in typed(b, "volstore status"), "health names the refused reload")
    units, said = restarted_by_upgrade(a)
    assert ("volstore" in units, "unknown key 'colour'" in said) == (False, True)
    a.sh("sed -i /colour/d /etc/volstore/volstore.toml; systemctl reload volstore")
    until(lambda: "refused new settings" not in typed(b, "volstore status"), "the reload has worked")

    c.sh("systemctl stop volstore")
    units, said = restarted_by_upgrade(a)
    assert (units, "without a there would be 1 of 3 voters" in said) == (set(UNITS) - {"volstore"}, True)
    assert a.sh("pgrep -x sleep") == service

    c.sh("systemctl start volstore")
    for forbidden, restarted in (("*", set()), ("volstore", set(UNITS) - {"volstore"}), ("volstore-*", {"volstore"})):
        forbid(a, forbidden)
        assert restarted_by_upgrade(a)[0] == restarted


def test_a_package_that_skips_a_release_is_refused_until_the_old_programs_are_stopped(lab):
    install(host := lab.host("a"), "0.7.1-1")
    typed(host, f"volstore setup server --host {host.address} --plugin dir")
    host.write("/root/package/DEBIAN/control", CONTROL.format("0.9.0-1"))
    refused = host.run("cd /root; dpkg-deb -b package; dpkg -i package.deb")
    assert (refused.returncode, "Either upgrade all hosts to 0.8.0 first" in refused.stdout) == (1, True)
    assert host.sh("dpkg-query -W -f '${Version} ${Status}' volstore") == "0.7.1-1 install ok installed"
    assert states(host) == {"active"}

    stop = re.search("`(systemctl stop .*?)`", refused.stdout)[1]
    host.sh(f"{stop}; dpkg -i /root/package.deb; {stop.replace('stop', 'start')}")
    until(lambda: host.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0, "the cluster is healthy")


def test_a_package_is_refused_until_the_host_has_a_python_that_the_units_can_run(lab):
    install(host := lab.host("a"))
    python = f"/usr/local/bin/{PYTHON_NAME}"
    host.write("/root/package/DEBIAN/control", CONTROL.format(2))
    host.sh(f"cd /root; dpkg-deb -b package; mv {python} python; mkdir -p /home/me /srv/closed; chmod 700 /srv/closed")
    for place in ("/nowhere", "/home/me", "/srv/closed"):
        host.sh(f"[ ! -d {place} ] || cp /bin/true {place}/python; ln -sf {place}/python {python}")
        refused = host.run("dpkg -i /root/package.deb")
        assert (refused.returncode, f"or {python}" in refused.stdout) == (1, True), refused.stdout
        assert host.sh("dpkg-query -W -f '${Version} ${Status}' volstore") == "1 install ok installed"
    host.sh(f"mv /root/python {python}; dpkg -i /root/package.deb")
    assert host.sh("readlink /opt/volstore/python") == f"{python}\n"
    host.sh("dpkg -r volstore; test ! -L /opt/volstore/python")


def test_the_units_start_again_after_a_removal_and_only_a_purge_disables_them(lab):
    install(host := lab.host("a"))
    joining = re.search(
        r"volstore setup node --join \S+",
        with_tokens(typed(host, on_a_terminal(f"volstore setup server --host {host.address}"))),
    )
    typed(host, f"{joining[0]} --plugin dir")

    # An earlier release didn't write the first drop-in, and the owner has made the second their own.
    docker, memory = (
        f"/etc/systemd/system/{name}.conf" for name in ("docker.service.d/volstore", "system.slice.d/10-volstore")
    )
    host.sh(f"rm {docker}; echo '# mine' > {memory}; systemctl daemon-reload")
    forbid(host, "*")
    units, said = restarted_by_upgrade(host)
    assert (units, f"Wrote {docker}" in said, host.sh(f"cat {memory}")) == (set(), True, "# mine\n")
    assert "Restarted volstore-dir.service, volstore-node.service" in host.run("volstore setup restart").stdout

    forbid(host, "volstore")
    assert "forbids stopping volstore.service" in host.sh("dpkg --remove volstore")
    assert host.run(f"systemctl is-active {' '.join(UNITS)}").stdout.split() == ["active", "inactive", "inactive"]
    host.sh("rm /usr/sbin/policy-rc.d; dpkg -i /root/package.deb; systemctl start volstore-node volstore-dir")

    host.sh("dpkg --remove volstore")
    assert states(host) == {"inactive"}
    host.sh("dpkg -i /root/package.deb")
    host.boot()
    until(lambda: states(host) == {"active"}, "the server, the node agent and the plugin run")

    assert host.sh(ENABLED)
    host.sh("dpkg --purge volstore")
    assert host.sh(ENABLED) == ""
