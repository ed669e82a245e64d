import errno
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster.disk import RealDisk
from volstore.common import paths
from volstore.hosts.node.backups import new_disk
from volstore.hosts.plugins.replicated import lvm_filter, pool_file
from volstore.registry.server import cluster_admin
from volstore.setup import handover
from volstore.tls import trust

QUESTIONS = (paths.exists, paths.is_dir, paths.is_file)


def test_what_is_at_a_path(tmp_path):
    (file := tmp_path / "file").touch()
    assert [[ask(path) for ask in QUESTIONS] for path in (tmp_path, file, file / "below", tmp_path / "none")] == [
        [True, True, False],
        [True, False, True],
        [False, False, False],
        [False, False, False],
    ]


@pytest.mark.parametrize("ask", QUESTIONS)
def test_an_error_is_not_taken_for_nothing(tmp_path, monkeypatch, ask):
    def fail(path, **options):
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with monkeypatch.context() as patch, pytest.raises(OSError, match="Input/output"):  # noqa: PT012
        patch.setattr(Path, "stat", fail)
        ask(tmp_path)


@pytest.mark.parametrize(
    ("name", "act"),
    [
        ("data", lambda path: cluster_admin._held(SimpleNamespace(data_dir=path))),
        ("data", lambda path: RealDisk(path, create=False)),
        ("backup-keys", lambda path: handover._set_other_keys_aside(path, "new keys")),
        ("lvmlocal.conf", lambda path: lvm_filter.add()),
        ("pool", lambda path: pool_file.check_size(path, 1)),
        ("crl.pem", lambda path: trust.pem_files(path.parent)),
        ("note", new_disk._noted),
    ],
)
def test_a_file_that_fails_is_neither_replaced_nor_left_out(tmp_path, monkeypatch, name, act):
    (failing := tmp_path / name).write_text("the owner's")
    (tmp_path / "ca.pem").write_text("-----BEGIN CERTIFICATE-----")
    real = os.stat

    def stat(path, **options):
        if str(path) == str(failing):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return real(path, **options)

    monkeypatch.setattr(lvm_filter, "FOLDER", tmp_path)
    monkeypatch.setattr(os, "stat", stat)
    with pytest.raises(OSError, match="Input/output"):
        act(failing)
