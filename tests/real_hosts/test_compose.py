"""The manual's Compose project, with a web server and PostgreSQL on two volumes and one address, through each fault."""

import shutil

import pytest

from tests.real_hosts.lab import until
from tests.real_hosts.project import ADDRESS, project
from tests.real_hosts.switches import plug_into_switch


@pytest.mark.timeout(900)
def test_a_client_of_the_project_keeps_every_order_through_each_fault(lab):
    if shutil.which("arping") is None:
        pytest.skip("there is no arping")
    with project(lab) as app:
        a, b = app.hosts

        def problems():
            return " ".join(problem["Text"] for problem in lab.api("GET", "/v1/volume/csi/app/problems"))

        def cable(host, state):
            lab.in_hub(f"ip link set s{host.number} {state}")

        # Nothing starts on the bare directories of a standby, even before its first turn.
        assert b.run("cd /etc/app; docker compose up -d").returncode
        assert b.sh("docker ps -q") == ""

        # The network restarts, and the service's address is back before the host's own. Then a move.
        a.sh("ip addr flush dev eth1")
        until(lambda: ADDRESS in a.sh("ip -br addr"), "the address is back")
        a.sh("ip addr add 10.0.0.1/24 dev eth1")
        app.is_served_by(a)
        until(lambda: problems() == "", "a check that missed the address has been followed by one that passes")
        lab.volstore("volume", "move", "app", "b")
        app.is_served_by(b)
        assert "10.0.0.1/24" in a.sh("ip -br addr")
        assert "database system is shut down" in a.sh("docker logs $(docker ps -aqf name=db) 2>&1")

        # The service stays if Docker is back with its containers soon enough, and otherwise moves by itself.
        b.sh("systemctl restart docker")
        before = len(app.orders())
        until(lambda: len(app.orders()) > before + 5, "the service is back", 120)
        lab.volstore("volume", "move", "app", "a")
        app.is_served_by(a)

        a.sh("systemctl kill --kill-whom=main -s KILL volstore-run-app")
        app.is_served_by(b)

        # Without a standby that has a link, the holder keeps the service.
        cable(a, "down")
        until(lambda: "no link on eth1" in problems(), "health names the standby")
        assert "no link on eth1" in a.run("volstore volume move app a").stdout
        cable(b, "down")
        until(lambda: "on node b" in problems() and len(app.obstacles()) == 2, "health names the holder")
        assert app.queue() == "b:holding a:waiting"
        cable(a, "up")
        app.is_served_by(a)
        cable(b, "up")
        until(lambda: not app.obstacles(), "b has its link")
        assert app.fenced == []

        a.sh("docker run -d --restart always --network none -v /srv/app:/data bb sleep 600")
        a.power_cut()
        app.is_served_by(b)
        a.boot()  # Docker starts before volstore, and applies the restart policy outside the project.
        until(lambda: "error while creating mount source path" in a.journal("docker"), "Docker logs the refusal")
        starts = "docker events --since 1 --until 0s --filter event=start"
        assert (a.sh(starts), "app-db-1" in b.sh(starts)) == ("", True)
        plug_into_switch(lab, a)
        app.is_served_by(b)
        until(lambda: app.could_take_over(a), "the fence of a has ended")
        lab.volstore("volume", "move", "app", "a")
        app.is_served_by(a)

        told = [id for _, id, _ in app.orders()]
        assert len(set(told)) == len(told)
        assert set(told) <= app.stored()
        assert app.writers("app/ticks") == app.writers("db/data/ticks") == "abababa"
        assert app.fenced == ["a"]
