"""The texts of 403: they name the missing right as a policy would grant it."""

from __future__ import annotations

from volstore.core.acl.check import PERMISSION_DENIED
from volstore.core.store.errors import ApiError
from volstore.http.auth.rights import EVERY, LIST_VOLUMES, Need
from volstore.http.json.parameters import Parameters
from volstore.http.server.declaration import Endpoint

_GONE = "404"
_MANAGEMENT = "a management token"
_NODES = 'node { policy = "write" }, or the secret of the node'
_PLACES = f"{_NODES}, which places no new allocation"
_OF = {
    "listVolumes": f"{' or '.join(LIST_VOLUMES)} in {{namespace}}",
    "parseVolumeFile": 'csi-write-volume in {namespace}, and plugin { policy = "read" }',
    "readHostVolume": "host-volume-read in its namespace",
    "createHostVolume": "host-volume-create in its namespace",
    "registerHostVolume": "host-volume-register in its namespace",
    **dict.fromkeys(
        ("deleteHostVolume", "deleteHostVolumeSo", "deleteGroupClaim"), "host-volume-delete in its namespace"
    ),
    "streamEvents": "the right to read all that is asked for: csi-read-volume for CSIVolume, node:read for Node, …",
    "whyAllowed": "a management token: others may ask about their own",
    "readSnapshotReach": 'operator { capabilities = ["snapshot-save"] }',
    "saveSnapshot": 'operator { capabilities = ["snapshot-save"] }',
    "metrics": 'agent { policy = "read" }',
    "registerVolumes": 'csi-write-volume in the namespace of each volume, and plugin { policy = "read" }',
    "putVolumes": 'csi-write-volume in the namespace of each volume, and plugin { policy = "read" }',
    "restoreVolume": (
        'csi-write-volume in {namespace} with plugin { policy = "read" }, and csi-mount-volume if it had secrets or '
        "mount flags"
    ),
    "deregisterVolume": "csi-write-volume in {namespace}",
    "claimVolume": 'csi-mount-volume in {namespace} with plugin { policy = "read" }, or the secret of the node',
    "detachVolume": 'csi-mount-volume in {namespace} with plugin { policy = "read" }, or the secret of the node',
    "readAllocation": "read-job in its namespace",
    "readNamespace": "any capability in it",
    "readAclPolicy": "a management token, or one that has this policy",
    "readAclToken": "a management token, or the token itself",
    **dict.fromkeys(("readAclRole", "readNamedAclRole"), "a management token, or one that has this role"),
    "makeOneTimeToken": "a token",
    **dict.fromkeys(
        ("readNodeWork", "reportAttachments", "reportOutcome", "reportHostVolume"), "the secret of the node"
    ),
    **dict.fromkeys(("reportAllocation", "reportAllocations"), _PLACES),
    **dict.fromkeys(("drainNode", "undrainNode", "setNodeEligibility"), 'node { policy = "write" }'),
    **dict.fromkeys(
        (
            "deleteAllocation",
            "deleteNode",
            "heartbeat",
            "purgeNode",
            "reportNode",
            "setNodeStatus",
        ),
        _NODES,
    ),
}
"""The needed rights by the endpoint's name, if they can't be derived from its declaration."""


def text_of(error: ApiError, endpoint: Endpoint, query: Parameters) -> str:
    """The error's text, with the needed right if that is the reason."""
    if (error.status, error.text) != PERMISSION_DENIED:
        return error.text
    return f"{error.text}: this takes {_words(endpoint, query.namespace)}"


def never_as_gone(text: str) -> str:
    """The text of an error other than 404. Terraform's provider forgets a volume if a failed read of it has these
    digits anywhere, as in a name, an index or a request's ID."""
    return text.replace(_GONE, "4.0.4")


def _words(endpoint: Endpoint, namespace: str) -> str:
    where = "some namespace" if namespace == EVERY else f'namespace "{namespace}"'
    if _GONE in namespace:
        where = "the request's namespace"
    if endpoint.name in _OF:
        return _OF[endpoint.name].replace("{namespace}", where)
    need = endpoint.need
    if not isinstance(need, Need):
        return _MANAGEMENT
    ways = []
    if need.one_of:
        ways.append(f"{' or '.join(need.one_of)} in {where}")
    if need.area is not None:
        ways.append(f'{need.area[0]} {{ policy = "{need.area[1]}" }}')
    return ", or ".join(ways)
