"""Reading /proc/drbd."""

from itertools import product

import pytest

from volstore.hosts.node.replicas import drbd
from volstore.hosts.node.replicas.drbd import Device, Seen

COUNTERS = "    ns:0 nr:0 dw:0 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0"
TEXT = f"""version: 8.4.11 (api:1/proto:86-101)
srcversion: 0123456789ABCDEF0123456
 0: cs:Unconfigured

7800: cs:StandAlone ro:Primary/Unknown ds:Failed/DUnknown   s-----
{COUNTERS}
7801: cs:NetworkFailure ro:Primary/Unknown ds:UpToDate/Outdated C r----s
{COUNTERS}
7802: cs:SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----
{COUNTERS}
\t[>...................] sync'ed:  6.3% (61440/65536)K
\tfinish: 0:00:15 speed: 4,096 (4,096) want: 4,120 K/sec
"""


def test_each_device_gets_the_states_that_the_decisions_know():
    assert drbd.parse(TEXT) == {
        0: Device(),
        7800: Device(Seen(drbd.STANDALONE, True, drbd.DISKLESS, drbd.UNKNOWN, frozen=True)),
        7801: Device(Seen(drbd.CONNECTING, True, drbd.UP_TO_DATE, drbd.OUTDATED)),
        7802: Device(Seen(drbd.TARGET, False, drbd.INCONSISTENT, drbd.UP_TO_DATE), percent=6),
    }


@pytest.mark.parametrize(
    ("shown", "connection"),
    [
        ("Connected VerifyS VerifyT", drbd.CONNECTED),
        ("WFBitMapS StartingSyncS", drbd.BEFORE_SOURCE),
        ("WFBitMapT StartingSyncT WFSyncUUID", drbd.BEFORE_TARGET),
        ("SyncSource PausedSyncS", drbd.SOURCE),
        ("SyncTarget PausedSyncT", drbd.TARGET),
        ("WFConnection WFReportParams Disconnecting Timeout", drbd.CONNECTING),
    ],
)
def test_copies_are_in_step_only_if_both_are_up_to_date_and_no_resync_is_due(shown, connection):
    disks = ("UpToDate", "Consistent", "Outdated", "Attaching", "Negotiating", "Failed")
    for word, own, peer in product(shown.split(), disks, disks):
        seen = drbd.parse(f"1: cs:{word} ro:Secondary/Primary ds:{own}/{peer} C r-----\n{COUNTERS}\n")[1].seen
        assert (seen.connection, seen.connected) == (connection, connection != drbd.CONNECTING)
        assert seen.in_step == (connection == drbd.CONNECTED and own == peer == "UpToDate")
        assert seen.catches_up == (connection in (drbd.BEFORE_TARGET, drbd.TARGET))
