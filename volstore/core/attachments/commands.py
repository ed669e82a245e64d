"""The commands about volumes on hosts. They came with level 2 (levels.py), unless noted."""

from __future__ import annotations

from msgspec import field

from volstore.core.attachments.rows import UnexpectedMount
from volstore.core.model import Node
from volstore.core.store.frozen import Frozen


class PutManagedNode(Frozen, frozen=True, tag="put-managed-node"):
    """As PutNode, from a node whose agent manages its volumes: from now on until the node is deleted."""

    node: Node


class TargetState(Frozen, frozen=True):
    """One allocation's target as a node reports it: `waiting`, `publishing`, `published` or `unpublishing`."""

    allocation_id: str
    state: str
    error: str = ""


class VolumeState(Frozen, frozen=True):
    """One volume as a node reports it. `staged` is true until unstaging is certain."""

    plugin_id: str
    external_id: str
    staged: bool
    targets: tuple[TargetState, ...] = ()
    error: str = ""


class ReportAttachments(Frozen, frozen=True, tag="report-attachments"):
    """All volumes of a node, reported after the node had read its work of index `work_index`."""

    node_id: str
    boot_id: str
    work_index: int
    volumes: tuple[VolumeState, ...] = ()
    unexpected: tuple[UnexpectedMount, ...] = ()


class ReportHost(ReportAttachments, frozen=True, tag="report-host"):
    """As ReportAttachments, but a fenced node's unlisted volumes are revoked (unlisted.py). Level 7."""


class ReportOutcome(Frozen, frozen=True, tag="report-outcome"):
    """The result of an operation's attempt: the gRPC code's name, or NOT_SENT. `publish_context` comes from an
    attach."""

    id: str
    attempt: int
    code: str
    message: str = ""
    publish_context: dict[str, str] = field(default_factory=dict)

    def __repr__(self) -> str:
        return f"ReportOutcome({self.id}, {self.attempt}, {self.code})"


class SettleAttempt(ReportOutcome, frozen=True, tag="settle-attempt"):
    """As ReportOutcome, but an outcome that arrives twice counts once: only another detach can confirm one in doubt.
    Level 3.
    """

    def __repr__(self) -> str:
        return f"SettleAttempt({self.id}, {self.attempt}, {self.code})"


class EndAttempt(SettleAttempt, frozen=True, tag="end-attempt"):
    """As SettleAttempt. `unanswered`: the driver gave no result and may still execute the call. Level 6."""

    unanswered: bool = False

    def __repr__(self) -> str:
        return f"EndAttempt({self.id}, {self.attempt}, {self.code}, unanswered={self.unanswered})"


class CloseAttempt(EndAttempt, frozen=True, tag="close-attempt"):
    """As EndAttempt, but after another node's NOT_FOUND the volume's own node makes the call, if it can. Level 7."""

    def __repr__(self) -> str:
        return f"CloseAttempt({self.id}, {self.attempt}, {self.code}, unanswered={self.unanswered})"


class FinishAttempt(CloseAttempt, frozen=True, tag="finish-attempt"):
    """As CloseAttempt, but NOT_FOUND doesn't end a detach, and a call that is UNIMPLEMENTED is repeated only after a
    node with the plugin's controller has reported again. Level 9."""

    def __repr__(self) -> str:
        return f"FinishAttempt({self.id}, {self.attempt}, {self.code}, unanswered={self.unanswered})"


class FenceNode(Frozen, frozen=True, tag="fence-node"):
    """Declare that a node is off (`on`), or that it may have volumes again. `force`: even while its agent reports."""

    node_id: str
    on: bool
    reason: str = ""
    force: bool = False


class FenceHost(FenceNode, frozen=True, tag="fence-host"):
    """As FenceNode, and it also takes the volumes that the registry doesn't list there (unlisted.py). Level 7."""


class FenceHostV2(FenceHost, frozen=True, tag="fence-host-v2"):
    """As FenceHost, and it also ends the controller calls that the node was making. Level 9."""


class DrainNode(Frozen, frozen=True, tag="drain-node"):
    """Release all claims on a node and refuse new ones (`on`), or accept them again."""

    node_id: str
    on: bool


class CancelOperation(Frozen, frozen=True, tag="cancel-operation"):
    """Treat a detach as done: the operator vouches for it."""

    id: str


class NoteRecovery(Frozen, frozen=True, tag="note-recovery"):
    """The first command of a cluster that was made from a survivor: committed ones may be missing. Level 8."""


class NoteRecoveryV2(NoteRecovery, frozen=True, tag="note-recovery-v2"):
    """As NoteRecovery, and the index leaps also without node agents: clients may hold lost indexes. Level 9."""


class ConfirmHosts(Frozen, frozen=True, tag="confirm-hosts"):
    """The operator vouches that each host with an agent is off or known here (recovery.py). Level 8."""


AttachCommand = (
    PutManagedNode
    | ReportAttachments
    | ReportOutcome
    | SettleAttempt
    | EndAttempt
    | CloseAttempt
    | FinishAttempt
    | ReportHost
    | FenceNode
    | FenceHost
    | FenceHostV2
    | DrainNode
    | CancelOperation
    | NoteRecovery
    | NoteRecoveryV2
    | ConfirmHosts
)
