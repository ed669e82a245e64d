"""The doctor's checks, on files of the test's own. tests/real_hosts runs the command on a real host."""

import socket
import tempfile
from pathlib import Path

import pytest

from volstore.hosts.node import doctor
from volstore.hosts.node.doctor import OK, PROBLEM, WARNING
from volstore.linux.mounts import mountinfo

SHIPPED = Path(__file__).parents[3] / "deploy/podman/50-volstore.conf"


@pytest.fixture
def listening():
    """A socket in a directory that all users may enter."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder, socket.socket(socket.AF_UNIX) as made:
        Path(folder).chmod(0o755)
        made.bind(f"{folder}/a.sock")
        yield Path(folder, "a.sock")


def table(tags, device="8:1"):
    return mountinfo.parse(f"1 0 {device} / / rw {tags} - ext4 /dev/sda1 rw\n".replace("  ", " ").encode())


@pytest.mark.parametrize(("release", "state"), [("4.19.0-27-amd64", PROBLEM), ("5.3-rc1", OK), ("5.10.0", OK)])
def test_kernel(release, state):
    assert doctor.kernel(release).state == state


def test_propagation_names_the_mount_or_the_plugin():
    (private,) = doctor.propagation("/base", table(""), {})
    assert private.remedy.startswith("mount --make-rshared /,")
    plugins = {
        "good": table("shared:1"),
        "private": table(""),
        "without": table("shared:7", "0:50"),
        "sandboxed": table("shared:9 master:1"),
    }
    found = [one.text for one in doctor.propagation("/base", table("shared:1"), plugins)]
    assert [id for id in plugins for text in found if f"plugin {id} " in text] == ["private", "without", "sandboxed"]


def test_a_socket_is_open_only_if_all_users_can_reach_it(listening):
    listening.chmod(0o660)
    assert list(doctor.open_sockets([listening, listening.with_name("missing")])) == []
    listening.chmod(0o666)
    assert [one.state for one in doctor.open_sockets([listening])] == [PROBLEM]
    listening.parent.chmod(0o700)
    assert list(doctor.open_sockets([listening])) == []
    listening.chmod(0o600)
    listening.parent.chmod(0o777)
    assert [one.remedy for one in doctor.open_sockets([listening])] == [f"chmod o-w {listening.parent}"]


def test_podmans_last_file_counts(listening, tmp_path):
    ours, later = tmp_path / "50.conf", tmp_path / "60.conf"
    ours.write_text(SHIPPED.read_text().replace(doctor.ENGINE_SOCKET, str(listening)))
    assert list(doctor.podman_settings([ours])) == []
    assert [one.state for one in doctor.podman_settings([])] == [WARNING, WARNING]
    later.write_text("[engine]\nvolume_plugin_timeout = 5\n")
    assert [one.remedy.split()[-1] for one in doctor.podman_settings([ours, later])] == [str(later)]
    later.write_text("[engine]\nvolume_plugin_timeout = 0\n")  # no limit
    assert list(doctor.podman_settings([ours, later])) == []
    later.write_text("[engine\n")
    assert [str(later) in one.text for one in doctor.podman_settings([ours, later])] == [True]
    listening.unlink()
    assert [one.state for one in doctor.podman_settings([ours])] == [PROBLEM]


def test_fstab_lines_need_netdev_and_the_helpers(tmp_path):
    file = tmp_path / "fstab"
    assert list(doctor.fstab(file, tmp_path)) == []
    file.write_bytes(
        b"#db0 /old volstore defaults # caf\xe9\n/dev/sda1 / ext4 defaults 0 1\n\n"
        b"db1\t/srv/a volstore nofail,_netdev 0 0\ndb2 /srv/my\\040db volstore defaults 0 0\ndb3 /srv/c volstore\n"
    )
    (tmp_path / "mount.volstore").touch(0o755)
    assert [one.text.split(" lacks")[0] for one in doctor.fstab(file, tmp_path)] == [
        f"line 5 of {file} (/srv/my db)",
        f"line 6 of {file} (/srv/c)",
        f"{tmp_path}/umount.volstore is missing",
    ]


def test_a_local_volume_hides_a_name_or_a_prefix():
    found = doctor.hiding("docker", ["db1", "fast-1", "mine"], {"db1", "db2"}, ["fast-"])
    assert [one.remedy.split()[-1] for one in found] == ["db1", "fast-1"]


def test_the_volume_plugin_should_have_its_socket_unit_and_its_rights():
    good = {"SocketUnit": True, "Refusal": "", "Namespace": "default"}
    cases = (good, None, {**good, "SocketUnit": False}, {**good, "Refusal": "Permission denied"})
    assert [[one.state for one in doctor.volume_plugin(case)] for case in cases] == [
        [],
        [WARNING],
        [WARNING],
        [PROBLEM],
    ]


def test_selinux_is_named_only_while_it_enforces_and_with_the_boolean_of_a_mounted_file_system(tmp_path):
    with_nfs = mountinfo.parse(b"9 1 0:42 / /mnt rw - nfs4 nas:/export rw\n")
    assert list(doctor.selinux(tmp_path, with_nfs)) == []
    (tmp_path / "enforce").write_text("0")
    assert list(doctor.selinux(tmp_path, with_nfs)) == []

    (tmp_path / "enforce").write_text("1")
    (tmp_path / "booleans").mkdir()
    (tmp_path / "booleans/virt_use_nfs").write_text("0 0")
    labels, boolean = doctor.selinux(tmp_path, with_nfs)
    assert (":z" in labels.remedy, boolean.remedy.startswith("setsebool -P virt_use_nfs on")) == (True, True)
    assert list(doctor.selinux(tmp_path, table(""))) == [labels]
    (tmp_path / "booleans/virt_use_nfs").write_text("1 1")
    assert list(doctor.selinux(tmp_path, with_nfs)) == [labels]
