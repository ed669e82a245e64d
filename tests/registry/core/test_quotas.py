"""Which commands may store a caller's text outside the quota of a namespace, and why that is bounded all the same.

`Declaration.quota` is optional, so it is easily left out. A caller could then fill the memory of every server. A
command that callers without a management token may send must have a quota, or be in one of the two lists here.
"""

from volstore.registry.core import codec
from volstore.registry.core.commands import management_only

FOR_SCHEDULERS = "It needs the right to write nodes, and callers with that right have no quota."
FOR_RESTORES = "Only a restore proposes it, and one upload is kept at a time."
ONE_RESULT = "It replaces the last result of an operation that exists."
ONE_TURN_EACH = "A volume has at most LONGEST_QUEUE standbys, and a node MOST_ON_NODE."
ON_A_KEPT_VOLUME = "The secrets go into the row or the operation of one volume that exists."

STORE_TEXT = {
    "AnswerQuestion": "There are at most questions.MOST answers, and few large ones.",
    "BeginRestore": FOR_RESTORES,
    "DeleteKept": ON_A_KEPT_VOLUME,
    "DeleteSnapshot": "The secrets go into an operation, and a namespace has a bounded number of unfinished ones.",
    "DeleteVolume": ON_A_KEPT_VOLUME,
    "DrawTicket": "A node has at most MOST_ON_NODE tickets.",
    "EmptyBin": ON_A_KEPT_VOLUME,
    "JoinNode": "A join token comes from an operator, and expires.",
    "JoinQueue": ONE_TURN_EACH,
    "JoinQueueAsJob": ONE_TURN_EACH,
    "JoinQueueWithOthers": ONE_TURN_EACH,
    "JoinServer": "A join token for servers gives a management token anyway.",
    "NoteDisk": "It replaces the one row of a registered volume's disk.",
    "ResumeAfterRestore": "It stores no text.",
    "PauseFailover": "There is one reason, cut to LONGEST_REASON.",
    "RecallPair": "It replaces the pair of a replicated disk, whose texts are limited.",
    "RememberAnswer": "Its text is cut to LONGEST_TEXT, and a caller has only its share of the remembered keys.",
    "IntroduceBoot": "A node has one row, with at most MOST_OTHERS boots of short texts.",
    "NoteRefusedBoot": "It writes the same row as IntroduceBoot.",
    "ReportAgent": "A node has one problem, cut to LONGEST_ERROR.",
    "ReportAttachments": "It replaces the node's last report, with at most LONGEST_UNEXPECTED unexpected mounts.",
    "ReportCall": ONE_RESULT,
    "ReportCheck": "Each checker of a device has one error, cut to LONGEST_ERROR.",
    "ReportConditions": "Each attachment has one message.",
    "ReportExpansion": "Each disk that is being expanded has one error.",
    "ReportFence": "A fence has one error and one proof, and only KEPT ended fences are kept.",
    "ReportHostVolume": "It replaces the path and the error of a host volume that exists.",
    "ReportNode": "It replaces the node's one row, and a node's own token can't make other nodes.",
    "ReportOutcome": ONE_RESULT,
    "ReportNewDisk": ONE_RESULT,
    "ReportChecks": "It replaces one check, whose texts are limited, for each copy that the node has.",
    "ReportCopies": "It replaces the node's last report, with at most MOST_COPIES copies, whose texts are limited.",
    "ReportPool": "It replaces two numbers for a plugin that the node has registered.",
    "ReportRefusedUses": "It replaces the node's last report, with at most MOST_USES uses.",
    "ReportService": "A service has one text of each kind, cut to LONGEST_TEXT.",
    "ReportFindings": "It replaces the inventory of one standby, whose texts and lists are limited.",
    "ReportInventory": "It replaces the inventory of one standby, whose texts and lists are limited.",
    "ReportRemarks": "It replaces the inventory of one standby, and a service remembers a limited number of leftovers.",
    "AcceptServiceData": "A service remembers a limited number of accepted findings.",
    "SetServiceState": "It changes the one row of a volume's service.",
    "ForgetServiceVolume": "A service remembers a limited number of its former volumes.",
    "ReportStanding": "It replaces the standing of one standby, whose texts and addresses are limited.",
    "RestorePiece": FOR_RESTORES,
    "RestoreVolume": "A kept volume counts in its namespace's quota already.",
    "RevertToKept": "It swaps the disks of a volume and a kept volume, which both count in the quota already.",
    "UpdateDrain": FOR_SCHEDULERS,
}
STORE_NO_TEXT = {
    "AbandonRestore",
    "AcceptLostBackups",
    "AddStorageClass",
    "AskAboutCopy",
    "BootstrapAcl",
    "CancelVolumeOperation",
    "CheckBackups",
    "DeleteAllocation",
    "DeleteBackups",
    "DeleteGroupClaim",
    "DeleteHostVolume",
    "DeleteNode",
    "DeregisterVolume",
    "DetachVolume",
    "ExpandVolume",
    "ForgetKept",
    "ForgetSnapshot",
    "LeaveQueue",
    "MoveVolume",
    "OfferSession",
    "OpenSession",
    "ReleaseByName",
    "ReleaseClaim",
    "RemoveNode",
    "RenewLease",
    "ReportProgress",
    "ReturnTicket",
    "SetEligibility",
    "SetFailover",
    "SetNodeStatus",
    "SetSchedule",
}
"""These only remove rows, or store numbers, fixed words, and values that the server has made."""


def test_each_command_without_a_quota_is_accounted_for() -> None:
    """Older forms are left out: a server checks the quota of the live command before it falls back."""
    without_quota = [
        kind.__name__
        for kind, declared in codec.DECLARATIONS.items()
        if declared.quota is None and declared.may is not management_only and ".legacy." not in kind.__module__
    ]
    assert sorted(without_quota) == sorted([*STORE_TEXT, *STORE_NO_TEXT])
