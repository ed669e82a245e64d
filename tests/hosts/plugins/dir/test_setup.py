"""What `volstore setup node` says about an NFS export."""

import pytest

from volstore.hosts.plugins.dir import nfs
from volstore.hosts.plugins.dir.setup import show_nfs_version, warn_if_open


@pytest.mark.parametrize(
    ("options", "said", "warns"),
    [
        ("rw,vers=4.2,hard,local_lock=none", "NFS 4.2. If a host dies, its file locks stay until the server's", False),
        ("rw,vers=3,hard,mountvers=3,local_lock=none", "NFS 3. If a host dies, the server keeps its file locks", True),
        ("rw,vers=3,nolock,local_lock=all", "NFS 3, and each host keeps its file locks to itself", False),
    ],
)
def test_the_version_is_shown_with_what_it_means_for_locks(tmp_path, monkeypatch, capsys, options, said, warns):
    lines = ["old:/x /mnt/a\\040b nfs vers=2 0 0", f"nas:/x /mnt/a\\040b nfs {options} 0 0", "tmpfs /run tmpfs rw 0 0"]
    (tmp_path / "mounts").write_text("\n".join(lines))
    monkeypatch.setattr(nfs, "_MOUNTS", tmp_path / "mounts")
    show_nfs_version("nas:/x", nfs.mount_options("/mnt/a b"))
    printed = capsys.readouterr()
    assert said in (printed.err if warns else printed.out)
    assert printed.err.startswith("Warning") == warns


@pytest.mark.parametrize(("mode", "warns"), [(0o755, True), (0o700, False)])
def test_an_export_that_all_users_can_enter_gets_a_warning(tmp_path, capsys, mode, warns):
    tmp_path.chmod(mode)
    warn_if_open("nas:/x", tmp_path)
    assert ("can enter nas:/x" in capsys.readouterr().err) is warns
