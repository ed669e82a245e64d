from pathlib import Path
from types import SimpleNamespace

import pytest

from volstore.hosts.plugins.replicated import pool_file
from volstore.hosts.plugins.replicated.host import kernel_risks
from volstore.linux.mounts import mountinfo


@pytest.mark.parametrize(
    ("release", "is_risky"),
    [("6.12.48+deb13-amd64", True), ("6.12.77+deb13-amd64", False), ("6.12.101", False), ("6.1.0-40-amd64", False)],
)
def test_setup_warns_of_a_kernel_whose_drbd_crashes_at_a_read_error(release, is_risky):
    assert ("install the kernel's updates" in "".join(kernel_risks(release, panics_on_warning=False))) == is_risky


def test_setup_warns_of_a_kernel_that_panics_at_a_warning():
    (risk,) = kernel_risks("6.12.77", panics_on_warning=True)
    assert risk.startswith("kernel.panic_on_warn is set")


@pytest.mark.parametrize(("kind", "is_risky"), [("ext4", False), ("xfs", False), ("btrfs", True), ("zfs", True)])
def test_setup_warns_of_a_pool_file_that_reserves_no_room(kind, is_risky, monkeypatch):
    monkeypatch.setattr(mountinfo, "read", lambda: SimpleNamespace(holding=lambda _: SimpleNamespace(fs_type=kind)))
    assert ("reserves no room" in pool_file.risk_of(Path("/var/lib/volstore/replicated.img"))) == is_risky
