"""No container goes on running on a mount point of volstore that lacks its volume."""

import pytest

from tests.parts import nightly
from tests.real_hosts.helpers import QUIET, running
from tests.real_hosts.lab import until

RUN = f"run -d {QUIET} --stop-timeout 0 --restart always"


@pytest.mark.parametrize("engine", ["docker", *nightly(["podman"])])
def test_a_container_waits_for_the_volume_from_fstab(lab, engine):
    lab.start_server()
    a, b = lab.nodes("a", "b")
    lab.register("db")
    lab.register("old")
    a.write("/etc/fstab", "db /srv/db volstore _netdev,nofail 0 0\nold /srv/old volstore _netdev,noauto 0 0\n")
    a.engine(engine)
    a.sh(f"systemctl enable {'docker' if engine == 'docker' else 'podman-restart'}")
    a.sh("mkdir /srv/db; systemctl daemon-reload; mount /srv/db; mkdir /srv/db/sub; echo 500 | tee /srv/db/{,sub/}rows")
    for name, folder in (("whole", "/srv/db"), ("part", "/srv/db/sub")):
        a.sh(f"{engine} {RUN} --name {name} -v {folder}:/data bb sleep 600")

    def have_rows():
        readings = (f"{engine} exec {name} cat /data/rows 2>/dev/null" for name in ("whole", "part"))
        return all(a.run(reading).stdout == "500\n" for reading in readings)

    a.shut_down()
    b.sh("volstore mount db /srv/db")
    a.boot()
    # The owner has yet to copy these files into their volume.
    a.sh(f"mkdir /srv/old; touch /srv/old/file; {engine} {RUN} --name old -v /srv/old:/data bb sleep 600")
    until(lambda: "stopping_container_without_volume" in a.journal("volstore-node"), "the container is found", 20)
    until(lambda: running(a, engine) == ["old"], "nothing runs on the empty mount point")
    refusal = a.run("mount /srv/old").stdout
    assert "is not empty" in refusal
    assert a.sh(f"{engine} rm -f old >&2; {refusal.split('`')[1]}; mount /srv/old; ls /srv/old.old").endswith("file\n")
    a.sh("systemctl restart volstore-node")
    b.sh("volstore unmount db")
    until(have_rows, "both containers have the volume")

    a.boot()
    until(have_rows, "both containers have the volume after a power cut")
