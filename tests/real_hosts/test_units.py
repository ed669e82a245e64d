"""The packaged units under a real systemd."""

from tests.real_hosts.lab import until


def test_a_mount_is_back_after_a_boot_of_a_host_that_also_runs_a_server(lab):
    a, b = lab.host("a"), lab.host("b")
    lab.serve_on([a])
    lab.join([a, b])
    lab.register("db1")
    a.sh("volstore mount db1 /srv/db; echo kept > /srv/db/file")
    assert (lab.shared / "db1/file").read_text() == "kept\n"

    a.shut_down()
    a.boot()

    until(lambda: a.run("cat /srv/db/file").stdout == "kept\n", "the volume is mounted again")
    assert b.run("volstore mount --wait 1s db1 /srv/db").returncode == 1
    assert a.sh("systemctl --failed --no-legend") == ""


def test_a_restart_after_an_upgrade_gives_the_node_agent_its_socket_for_engines(lab):
    lab.start_server()
    a = lab.host("a")
    a.sh("systemctl mask volstore-engines.socket")
    lab.join([a])
    assert "volume plugin: it isn't served" in a.run("volstore node doctor").stdout

    a.sh("systemctl unmask volstore-engines.socket; systemctl restart volstore-node")

    until(lambda: "volume plugin: it is served behind a socket unit" in a.run("volstore node doctor").stdout, "served")
