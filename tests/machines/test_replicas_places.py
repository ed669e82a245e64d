"""Copies move to other hosts while their service writes."""

import re
import shutil
import subprocess
from functools import partial

import pytest

from tests.machines.disks import Model
from tests.machines.lab import HUB, at_once
from tests.machines.replicas import VOLUME


def cure(replicas, words):
    """Waits until health prints a command with these words, and returns that command."""
    found = partial(re.search, f"`(volstore [^`]*{words}[^`]*)`")
    return replicas.until(lambda: found(replicas.problems()), f"health advises {words}")[1]


def test_a_working_copy_is_renewed_in_place(replicas):
    holder, other = hosts = replicas.settle()
    run, old = replicas.writes(holder), replicas.logical_volumes(other)
    assert "service move" in replicas.cluster.run(f"volstore volume copy replace {VOLUME} {holder.name}").stdout
    replicas.hub(f"volstore volume copy replace {VOLUME} {other.name} {other.name}")
    assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
    replicas.until(lambda: old - replicas.logical_volumes(other), "the old copy is erased")
    replicas.compare_copies()


def test_the_volumes_of_a_service_are_created_together_and_health_gathers_them_again(replicas):
    replicas.host("c")
    holder, main, further = replicas.hosts["a"], replicas.new_name("web"), replicas.new_name("files")
    service = f"--class replicated --size 64MiB --volume {further}:/srv/{further} {main} /srv/{main}"
    starting = f"systemd-run -q --collect -u {main} -p Delegate=yes -p KillMode=mixed volstore run {service}"
    starting += f" -- sh -c 'hostname >>/srv/{further}/hosts; touch /run/{main}; exec sleep 3000'"
    replicas.on(holder, starting)
    replicas.until(lambda: replicas.succeeds(holder, f"test -e /run/{main}"), "the service runs")
    assert replicas.copies(main).keys() == replicas.copies(further).keys()
    standby, third = (replicas.hosts[name] for name in ("bc" if "b" in replicas.copies(main) else "cb"))
    replicas.on(standby, starting)
    replicas.hub(f"volstore volume copy replace {further} {standby.name} {third.name}")
    replicas.hub(cure(replicas, f"copy replace -- {further}"))
    replicas.in_step(further)
    replicas.on(holder, f"systemctl stop {main}")
    replicas.until(lambda: replicas.succeeds(standby, f"test -e /run/{main}"), "the service has moved")
    assert replicas.on(standby, f"cat /srv/{further}/hosts; systemctl stop {main}").split() == ["a", standby.name]

    replicas.released(main)
    replicas.hub(f"volstore volume copy replace {main} a {third.name}")  # Nobody uses this volume now.
    replicas.in_step(main)
    replicas.destroy(main, further)


def test_a_restore_goes_to_the_named_hosts(replicas):
    for program in ("restic", "rclone"):
        if shutil.which(program) is None:
            pytest.skip(f"there is no {program}")
    replicas.host("c")
    at_once(*(partial(host.sh, "install /opt/restic/restic /usr/local/bin/") for host in replicas.hosts.values()))
    (target := replicas.lab.work / "backups").mkdir()
    replicas.lab.start_in_hub(["rclone", "serve", "restic", f"--addr={HUB}:8000", target], stderr=subprocess.DEVNULL)
    replicas.until(lambda: replicas.hub(f"ss -Hltn src {HUB}:8000"), "the target listens")
    replicas.hub(f"volstore volume backup setup rest:http://{HUB}:8000/; volstore volume backup schedule --off")
    replicas.hub(f"volstore volume backup create {VOLUME}")
    replicas.hub(f"volstore volume create restored --from-backup {VOLUME} --hosts a,b")  # c has the most room.
    assert sorted(replicas.copies("restored")) == ["a", "b"]
    replicas.destroy("restored")


def test_a_removed_host_gets_no_more_writes(replicas):
    holder, other = hosts = replicas.settle()
    third, run = replicas.host("c"), replicas.writes(holder)
    replicas.hub(f"volstore volume copy replace {VOLUME} {other.name} c")
    replicas.in_step()
    key = replicas.on(third, "wg show volstore0 public-key").strip()
    assert key in replicas.on(holder, "wg show volstore0 peers")
    replicas.hub("volstore node remove c")
    replicas.until(lambda: key not in replicas.on(holder, "wg show volstore0 peers"), "the holder drops the key of c")
    # A holder that knows its peer as outdated doesn't wait for that peer after a boot.
    replicas.until(lambda: replicas.drbd(holder).peer_disk == "Outdated", "the holder has gone on alone")
    replicas.stays(lambda: replicas.drbd(holder).connection == "StandAlone", "the holder stays apart", 10)
    replicas.hub(cure(replicas, f"copy replace -- {VOLUME}"))
    assert (replicas.settle(), replicas.writes(holder)) == (hosts, run)
    assert replicas.drbd(third).connection != "Connected"
    replicas.hosts.pop("c").power_cut()
    replicas.compare_copies()


def test_a_host_with_larger_sectors_is_refused(replicas):
    _, other = replicas.settle()
    replicas.cluster.guest("d", Model(sector_size=4096))
    replicas.host("d")
    for command in ("create odd --class replicated --size 64MiB --hosts a,d", f"copy replace {VOLUME} {other.name} d"):
        assert re.search("sectors of 512 bytes .* of 4096", replicas.cluster.run(f"volstore volume {command}").stdout)
    replicas.hosts.pop("d").power_cut()
