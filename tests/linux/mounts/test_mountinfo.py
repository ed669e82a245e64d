"""What a line of mountinfo says about a mount's content. The lines are those of Linux 6.1."""

import select
from types import SimpleNamespace

import pytest

from volstore.linux.mounts import mountinfo


def mount(source, fs_type="nfs4", root="/"):
    return mountinfo.parse(f"90 25 0:42 {root} /mnt rw,relatime - {fs_type} {source} rw,vers=4.2\n".encode()).at(
        "/mnt"
    )[0]


@pytest.mark.parametrize("fs_type", ["nfs", "nfs4"])
@pytest.mark.parametrize(
    ("source", "root"),
    [
        ("nas:/export/db1/data", "/export/db1/data"),
        ("nas:/export/db1/", "/export/db1"),
        ("nas://export//db1", "/export/db1"),
        ("nas:export", "/export"),
        ("nas:/", "/"),
        ("[fd00::9]:/export/a:b", "/export/a:b"),
        (r"nas:/my\040volumes/[1]", "/my volumes/[1]"),
    ],
)
def test_the_root_of_an_nfs_mount_is_its_path_on_the_server(fs_type, source, root):
    assert mount(source, fs_type).origin == ("0:42", root)


def test_other_file_systems_name_their_root_themselves():
    assert mount("//nas/share", "cifs", "/db1").origin == ("0:42", "/db1")
    assert mount("nas:/export", "fuse.sshfs", "/db1").origin == ("0:42", "/db1")


def test_a_mount_of_nfs_has_the_origin_that_an_older_node_agent_stored_but_not_its_neighbours():
    ours = mount("nas:/export/db1")
    assert ours.has_origin(("0:42", "/export/db1"))
    assert ours.has_origin(("0:42", "/"))
    assert not ours.has_origin(("0:42", "/export/db2"))
    assert not ours.has_origin(("0:43", "/"))
    assert not mount("//nas/share", "cifs", "/db1").has_origin(("0:42", "/"))


def test_mounts_that_keep_changing_fail_a_reading_only_on_kernels_that_skip_lines(monkeypatch):
    always_changed = SimpleNamespace(register=lambda *_: None, poll=lambda _: [(0, select.POLLPRI)])
    monkeypatch.setattr(select, "poll", lambda: always_changed)
    monkeypatch.setattr(mountinfo, "_SKIPS_LINES", False)
    assert mountinfo.read().at("/proc")
    monkeypatch.setattr(mountinfo, "_SKIPS_LINES", True)
    with pytest.raises(OSError, match="mounts changed"):
        mountinfo.read()
