"""The README's real cluster, as printed, on fresh guests. Its one server runs in the hub."""

import re

from tests.hosts.host import CHECKOUT
from tests.machines.lab import at_once

SECTION = (CHECKOUT / "README.md").read_text().split("\n## A real cluster\n")[1].split("\n## ")[0]
LINES = re.findall(r"^(.*?) +# on (each node|a|b)$", SECTION, re.M)


def test_a_container_finds_its_data_on_another_host(own_cluster):
    cluster = own_cluster
    _, *guests = at_once(cluster.nas, lambda: cluster.guest("a"), lambda: cluster.guest("b"))
    (setup,) = [line.replace("TOKEN", cluster.join_token) for line, place in LINES if place == "each node"]

    def prepare(guest):
        guest.import_busybox()
        # A guest needs long for its first container, and a volume that no container takes within a minute is released.
        guest.sh("podman run --rm busybox true")
        return guest.sh(setup)

    for printed in at_once(*(lambda guest=guest: prepare(guest) for guest in guests)):
        assert "Class nfs makes its volumes" in printed
        assert "Warning" not in printed
    outputs = [cluster.guest(place).sh(line) for line, place in LINES if place != "each node"]
    assert outputs[-1].splitlines()[-1] == "hello"
    assert "No problems" in cluster.sh("volstore operator health")
