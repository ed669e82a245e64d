"""The owner's kept commands, typed in their old order after a total loss, and the cures that health then prints."""

import re

from tests.real_hosts.backups import FOLDER, cluster, erase, setup_command, write_secrets
from tests.real_hosts.lab import until

_CREATE = "volstore volume create pg --class default"
_INSTALL = "cd /; volstore service install pg /srv/pg -- sh -c 'echo started >> /srv/pg/log; exec sleep 9999'"


def health(host):
    return host.run("volstore operator health").stdout


def test_a_service_on_an_empty_volume_gets_its_data_back_by_the_printed_commands(lab):
    (a,) = cluster(lab, "a")
    write_secrets(a)
    a.sh(f"{_CREATE}; {_INSTALL}")
    until(lambda: a.run("test -e /srv/pg/log").returncode == 0, "the service runs")
    a.sh(f"echo rows > /srv/pg/table; {setup_command(FOLDER)} --new; volstore volume backup create pg")
    erase(lab)

    (b,) = cluster(lab, "b")
    write_secrets(b)
    b.sh(f"{_CREATE}; {_INSTALL}")
    assert "Warning: volume pg of a service was created empty" in b.sh(setup_command(FOLDER))
    (problem,) = (line for line in health(b).splitlines() if "created empty" in line)
    b.sh("\n".join(re.findall("`(.*?)`", problem)[:3]))
    assert (b.sh("cat /srv/pg/table"), "created empty" in health(b)) == ("rows\n", False)

    b.sh("echo newer > /srv/pg/table; volstore volume backup create pg; volstore volume create old --from-backup pg")
    assert b.sh("volstore run old /srv/old -- cat /srv/old/table 2>/dev/null") == "newer\n"

    b.write("/etc/fstab", "old /srv/old volstore defaults 0 0\n")
    b.sh("systemctl daemon-reload; systemctl start srv-old.mount")
    until(lambda: "/srv/old in /etc/fstab" in health(b), "health names the line without _netdev")
    b.sh("sed -i s/defaults/_netdev,nofail/ /etc/fstab; systemctl daemon-reload")
    until(lambda: "_netdev" not in health(b), "the line is mended")
