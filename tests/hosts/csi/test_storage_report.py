"""A plugin's report of its storage survives the wire."""

import os

import pytest

from volstore.hosts.csi import messages
from volstore.hosts.csi.storage_report import (
    CALL,
    INODES,
    SPACE,
    Contents,
    Item,
    Limit,
    StorageReport,
    from_wire,
    limits_of,
    to_wire,
)


def sent(report):
    message = messages.CALLS[CALL].response
    return from_wire(message.decode(message.encode(to_wire(report))))


@pytest.mark.parametrize(
    "contents",
    [
        None,
        Contents(),
        Contents(disks=(Item(id="unmeasured"), Item(id="empty", used_bytes=0))),
        Contents(snapshots=(Item(id="s", used_bytes=7, used_inodes=2),)),
    ],
)
def test_nothing_and_zero_stay_apart(contents):
    limits = (Limit(kind=SPACE, used=5, available=0, cure="enlarge it"),)
    report = StorageReport(name="nas:/export", shared_id="1f", limits=limits, faults=("worn",), contents=contents)
    assert sent(report) == report


def test_figures_and_names_that_the_wire_lacks_do_not_fail_the_report():
    endless = os.statvfs_result((4096, 4096, 2**62, 2**62, 2**62, 0, 0, 0, 0, 255))
    report = sent(StorageReport(name="/srv/\udcff", limits=limits_of(endless)))
    assert report == StorageReport(name="/srv/\\udcff", limits=(Limit(kind=SPACE, used=0, available=2**63 - 1),))


def test_a_file_system_is_counted_as_df_does():
    found = os.statvfs_result((4096, 1024, 100, 20, 15, 50, 10, 10, 0, 255))
    assert limits_of(found) == (
        Limit(kind=SPACE, used=80 * 1024, available=15 * 1024),
        Limit(kind=INODES, used=40, available=10),
    )
