"""The objects that commands name: the audit log names everything that can change."""

from __future__ import annotations

from typing import get_args

import pytest

from tests.core.machine import volume
from volstore.core import named
from volstore.core.acl.commands import PutClusterKeys
from volstore.core.attachments.commands import ConfirmHosts, NoteRecovery, NoteRecoveryV2, ReportHost, VolumeState
from volstore.core.commands import (
    AdoptLevel,
    AdvanceTime,
    BoundHistory,
    ClaimVolume,
    Command,
    DetachVolume,
    MergeVolumes,
    NoteLeader,
    RegisterVolumes,
)
from volstore.core.named import named_in
from volstore.core.store.frozen import Frozen

OF_THE_CLUSTER = {AdoptLevel, AdvanceTime, BoundHistory, ConfirmHosts, NoteRecovery, NoteRecoveryV2, PutClusterKeys}


@pytest.mark.parametrize("command", [kind for kind in get_args(Command) if kind not in OF_THE_CLUSTER])
def test_each_command_has_a_field_that_names_what_it_changes(command: type[Frozen]) -> None:
    known = {*named._ROWS, *named._ROW, *named._NAMES}
    assert known & set(command.__struct_fields__)


def test_rows_are_named_with_their_namespaces_and_claims_with_their_allocation() -> None:
    rows = (volume("a"), volume("b", namespace="prod"))
    assert list(named_in(MergeVolumes(rows))) == ["default/a", "prod/b"]
    assert list(named_in(RegisterVolumes("test", rows))) == ["test/a", "test/b"]
    assert list(named_in(ClaimVolume("prod", "a", "alloc", 1))) == ["prod/a", "prod/alloc"]
    assert list(named_in(NoteLeader("s1", 3, ("s1", "s2")))) == ["s1"]
    assert list(named_in(AdvanceTime(0, 1))) == []


def test_a_detach_names_its_node_and_a_hosts_report_its_disks() -> None:
    assert list(named_in(DetachVolume("prod", "a", "n1"))) == ["prod/a", "n1"]
    assert list(named_in(ReportHost("n1", "boot", 1, (VolumeState("p", "disk", True),)))) == ["disk", "n1"]
