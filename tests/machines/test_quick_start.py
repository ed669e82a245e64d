"""The quick start, as printed, on fresh guests. The server s1 runs in the hub."""

import re
from functools import partial

from tests.machines.lab import at_once
from tests.real_hosts.host import CHECKOUT

QUICK_START = (CHECKOUT / "docs/setups/nfs.md").read_text()


def commands_in(page):
    """Each command that has a comment such as `# on a`, with that place."""
    return re.findall(r"^(.*?) +# on (each node|s1|a|b)$", page, re.M)


def test_a_container_finds_its_data_on_another_host_and_in_a_snapshot(own_cluster):
    cluster = own_cluster
    first_server, (setup, _), *steps = commands_in(QUICK_START)
    assert first_server == ("volstore setup server", "s1")  # the lab has done this
    nas, *guests = at_once(cluster.nas, lambda: cluster.guest("a"), lambda: cluster.guest("b"))
    assert nas.sh("cat /etc/exports") in QUICK_START
    nas.sh("chmod 700 /export/volumes")

    def prepare(guest):
        guest.import_busybox()
        # A guest needs long for its first container, and a volume that no container takes within a minute is released.
        guest.sh("podman run --rm busybox true")
        return guest.sh(setup.replace("--join -", f"--join {cluster.join_token}"))

    for printed in at_once(*(partial(prepare, guest) for guest in guests)):
        assert printed.splitlines()[-2:] == ["Plugin nfs is healthy", "Class nfs makes its volumes"]
        assert "Warning" not in printed
    outputs = {line: (cluster if place == "s1" else cluster.guest(place)).sh(line) for line, place in steps}
    assert [output for line, output in outputs.items() if " cat " in line] == ["hello\n", "hello\n"]

    read_db1 = next(line for line in outputs if " cat " in line)
    assert guests[0].sh(read_db1) == "oops\n"
    cluster.sh(re.search("`(volstore volume revert .*?)`", QUICK_START)[1])
    assert guests[0].sh(read_db1) == "hello\n"
    assert "No problems" in cluster.sh("volstore operator health")
