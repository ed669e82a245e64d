"""A working copy is replaced while its service writes, and a closed port is named."""

from tests.machines.replicas import VOLUME


def test_a_working_copy_is_renewed_in_place(replicas):
    holder, other = hosts = replicas.settle()
    run, old = replicas.writes(holder), replicas.logical_volumes(other)
    assert "volume move" in replicas.cluster.run(f"volstore volume copy replace {VOLUME} {holder.name}").stdout
    replicas.hub(f"volstore volume copy replace {VOLUME} {other.name} {other.name}")
    assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
    replicas.until(lambda: old - replicas.logical_volumes(other), "the old copy is erased")
    replicas.compare_copies()


def test_the_first_mount_names_a_closed_port(replicas):
    holder, _ = replicas.settle()
    replicas.link_between(up=False)
    volume = replicas.new_name("closed")
    replicas.hub(f"volstore volume create {volume} --class replicated --size 64MiB --hosts a,b")
    replicas.until(lambda: "TCP port" in replicas.copies(volume)["a"]["Reason"], "the status names the port")
    mounting = holder.run(f"volstore mount --wait 10s {volume} /srv/{volume}")
    assert mounting.returncode == 1
    assert f"TCP port {replicas.minor(holder, volume)}" in mounting.stdout
    replicas.link_between(up=True)
    replicas.in_step(volume)
    replicas.destroy(volume)
