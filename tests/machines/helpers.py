"""Helpers that the tests of guests share."""

from tests.machines.cluster import until


def hold_like_a_container(guest, path):
    """Starts a process in a mount namespace that has nothing of the volumes but a bind of `path`, at /ctr."""
    others = "$(findmnt -rno TARGET -t nfs,nfs4,cifs,fuse,fuse.bindfs | grep -v ^/ctr | tac)"
    inside = (
        f"mount --bind {path} /ctr; for point in {others}; do umount $point; done; touch /run/held; exec sleep 3000"
    )
    guest.write("/run/container", inside)
    guest.sh("mkdir -p /ctr; rm -f /run/held; systemd-run -q --collect -u ctr unshare -m sh -e /run/container")
    until(lambda: guest.run("test -e /run/held").returncode == 0, "the container has its mount")


def check_that_only_the_used_volume_stays(guest, used, neighbour):
    """Both volumes are mounted at /srv/NAME."""
    hold_like_a_container(guest, f"/srv/{used}")
    refused = guest.run(f"volstore unmount {used} --wait 20s")
    assert refused.returncode != 0
    assert "also mounted at /ctr" in refused.stdout
    assert used in guest.sh(f"volstore unmount {neighbour} >/dev/null 2>&1; volstore mounts").split()
    guest.sh("systemctl stop ctr")
    until(lambda: used not in guest.sh("volstore mounts").split(), "the unmount that was waiting has ended")
