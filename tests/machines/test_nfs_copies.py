"""A real NFS export in its second month: busy, full, and exported with other options."""

import json

import pytest

from tests.machines.cluster import until
from tests.machines.lab import at_once

EXPORT = "/export/small"
EXPORTING = f"exportfs -o rw,{{}},no_subtree_check 10.0.0.0/16:{EXPORT}"
BANK = "/opt/source/tests/hosts/plugins/dir/bank.py"
SOUND = f"python3 -c 'import runpy, sys; print(runpy.run_path(sys.argv[1])[\"is_sound\"](sys.argv[2]))' {BANK}"


@pytest.fixture(scope="module")
def small(cluster):
    """The NAS with an export of 200 MB, the node `a` with its plugin, and the host `b`, which mounts the export by
    hand. So `a` makes every copy, and what `b` writes is written on another host."""
    nas, a, b = at_once(cluster.nas, lambda: cluster.guest("a"), lambda: cluster.guest("b"))
    nas.sh(
        f"truncate -s 200M /small.img; mkfs.ext4 -q -m0 /small.img; mkdir -p {EXPORT}; "
        f"mount -o loop /small.img {EXPORT}; chmod 700 {EXPORT}; {EXPORTING.format('no_root_squash')}"
    )
    said = a.sh(f"volstore setup node --join {cluster.join_token} --nfs small=nas:{EXPORT}")
    assert f"nas:{EXPORT} uses NFS 4.2. If a host dies" in said
    b.sh(f"mkdir -p /mnt/small; mount nas:{EXPORT} /mnt/small")
    yield nas, a, b
    b.sh("umount /mnt/small")


def create(cluster, name, source="--class small"):
    """Returns the name of the new volume's directory, and whether the command has marked it."""
    said = cluster.sh(f"volstore volume create {name} {source} 2>&1")
    return cluster.api("GET", f"/v1/volume/csi/{name}")["ExternalID"], "inconsistent" in said


def health(cluster):
    return cluster.run("volstore operator health").stdout


def leftovers(nas):
    return nas.sh(f"find {EXPORT} -maxdepth 1 -name '.partial-*' -o -name '.deleted-*'")


@pytest.mark.parametrize("mode", ["journal", "mmap"])
def test_a_copy_of_a_database_that_another_host_writes_is_sound_or_marked(cluster, small, mode):
    _, _, b = small
    disk, _ = create(cluster, mode)
    service = f"sleep 3000 | python3 {BANK} /mnt/small/{disk}/db {mode} 0.01 >/run/{mode}"
    b.sh(f"systemd-run -q --collect -u bank sh -c '{service}'")
    try:
        until(lambda: "ready" in b.run(f"cat /run/{mode}").stdout, "the database works")
        said = cluster.sh(f"volstore volume snapshot create {mode} {mode}-busy 2>&1")
    finally:
        b.sh("systemctl stop bank")
    (row,) = json.loads(cluster.sh(f"volstore volume snapshot list --json {mode}"))
    assert row["Inconsistent"]
    assert f'snapshot "{mode}-busy" is inconsistent' in said

    copy, is_marked = create(cluster, f"{mode}-quiet", f"--clone {mode}")
    assert (is_marked, b.sh(f"{SOUND} /mnt/small/{copy}/db")) == (False, "True\n")
    cluster.sh(
        f"volstore volume snapshot delete {mode}-busy; volstore volume delete {mode}; "
        f"volstore volume delete {mode}-quiet; volstore volume bin empty --yes {mode} {mode}-quiet"
    )


def test_one_write_on_another_host_is_noticed_despite_the_cache_of_attributes(cluster, small):
    _, a, b = small
    disk, _ = create(cluster, "cached")
    b.sh(f"echo old >/mnt/small/{disk}/file")
    # The node keeps the file open, so that its attributes stay cached. It watches as the plugin does around a copy.
    script = f"""
import os, pathlib, threading, time
from volstore.linux.filesystem.changes import Watch
top = pathlib.Path("/run/volstore-exports/small/{disk}")
watch, file = Watch(str(top), top.parent, threading.Event()), open(top / "file")
before = watch.survey()
watch.arm(before)
print(watch.has_changed(before), flush=True)
while not os.path.exists("/run/written"):
    time.sleep(0.1)
print(watch.has_changed(before), flush=True)
"""
    a.write("/run/watch.py", script)
    a.sh("systemd-run -q --collect -p StandardOutput=file:/run/watched /opt/volstore/bin/python /run/watch.py")
    until(lambda: a.run("cat /run/watched").stdout == "False\n", "the first survey has ended")
    b.sh(f"echo new | dd of=/mnt/small/{disk}/file conv=notrunc,fsync status=none")
    a.sh("touch /run/written")
    until(lambda: len(a.sh("cat /run/watched").split()) == 2, "the second survey has ended")
    assert a.sh("cat /run/watched") == "False\nTrue\n"


def test_a_full_export_refuses_copies_and_is_freed_by_commands(cluster, small):
    nas, _, _ = small
    disk, _ = create(cluster, "big")
    nas.sh(f"head -c 20M /dev/zero >{EXPORT}/{disk}/data")
    cluster.sh("volstore volume snapshot create big big-fits")
    nas.sh(f"head -c 70M /dev/zero >>{EXPORT}/{disk}/data; sync")
    refused = cluster.run("volstore volume snapshot create big big-too-large")
    assert (refused.returncode, "the copy needs 90 MiB" in refused.stdout) == (1, True)

    for command in ("snapshot delete big-fits", "delete big; volstore volume bin empty big"):
        nas.sh(f"cd {EXPORT}/{disk}; cat /dev/zero >>data || true; while mkdir d$RANDOM$RANDOM; do :; done; sync")
        until(lambda: "100% full" in health(cluster), "health names the full export")
        cluster.sh(f"volstore volume {command}")
    until(lambda: "% full" not in health(cluster), "health finds room again")
    assert (leftovers(nas), cluster.run("volstore operator health").returncode) == ("", 0)


def test_health_names_a_missing_directory_and_an_export_that_has_begun_to_squash_root(cluster, small):
    nas, _, _ = small
    disk, _ = create(cluster, "lost")
    nas.sh(f"mv {EXPORT}/{disk} {EXPORT}/.away")
    until(lambda: "lost" in health(cluster), "health names the volume")
    nas.sh(f"mv {EXPORT}/.away {EXPORT}/{disk}")
    for mode in ("700", "777"):
        nas.sh(f"chmod {mode} {EXPORT}; {EXPORTING.format('root_squash')}")
        try:
            until(lambda: "no_root_squash" in health(cluster), "health names the cure")
        finally:
            nas.sh(f"chmod 700 {EXPORT}; {EXPORTING.format('no_root_squash')}")
        until(lambda: cluster.run("volstore operator health").returncode == 0, "all is well again")
    create(cluster, "afterwards")
