"""The commands of access control and namespaces, and the caller of a command.

They carry no token's secret: that stays on the node that answers the request, and the command has only its SHA-256.
They are part of the union in `commands.py`, which also defines their encoding.
"""

from __future__ import annotations

from msgspec import field

from volstore.core.acl.rights import Rules
from volstore.core.acl.rows import JobAcl, KeyHolder, MethodConfig
from volstore.core.model import Choice, TaskRules
from volstore.core.store.frozen import Frozen


class Caller(Frozen, frozen=True):
    """The caller of a command: a token by its accessor, or a node by the SHA-256 of its secret. Both are empty for an
    anonymous caller.

    A command without a caller (None) comes from the cluster itself, or access control is off. It may do anything.
    """

    accessor_id: str = ""
    node_secret_hash: bytes = b""


class BootstrapAcl(Frozen, frozen=True, tag="bootstrap-acl"):
    """Make the first management token; again only with the index of the last time as `reset_index`."""

    accessor_id: str
    secret_hash: bytes
    reset_index: int = 0


class PutAclPolicy(Frozen, frozen=True, tag="put-acl-policy"):
    """`rules` is the proposer's parse of `text`."""

    name: str
    description: str
    text: str
    rules: Rules


class DeleteAclPolicy(Frozen, frozen=True, tag="delete-acl-policy"):
    name: str


class PutAclToken(Frozen, frozen=True, tag="put-acl-token"):
    """`kind` is the token's type. With `secret_hash` it makes a new token; otherwise it changes the token of
    `accessor_id`.

    `ttl`: nanoseconds of log time from now until it expires, 0 for never; for a new token only.
    """

    accessor_id: str
    secret_hash: bytes = b""
    name: str = ""
    kind: str = ""
    policies: tuple[str, ...] = ()
    global_: bool = False
    ttl: int = 0


class DeleteAclToken(Frozen, frozen=True, tag="delete-acl-token"):
    accessor_id: str


class PutNamespace(Frozen, frozen=True, tag="put-namespace"):
    name: str
    description: str = ""


class DeleteNamespace(Frozen, frozen=True, tag="delete-namespace"):
    name: str


class PutJobPolicy(Frozen, frozen=True, tag="put-job-policy"):
    """As PutAclPolicy, also with the job that the policy is for."""

    name: str
    description: str
    text: str
    rules: Rules
    job_acl: JobAcl


class PutAclRole(Frozen, frozen=True, tag="put-acl-role"):
    """`new`: make a role with this new ID; otherwise change the role of `id`."""

    id: str
    name: str
    description: str = ""
    policies: tuple[str, ...] = ()
    new: bool = False


class DeleteAclRole(Frozen, frozen=True, tag="delete-acl-role"):
    id: str


class RoleName(Frozen, frozen=True):
    """A reference to a role: by its ID, or by its name if the ID is empty."""

    id: str = ""
    name: str = ""


class GrantAclToken(Frozen, frozen=True, tag="grant-acl-token"):
    """Make the token of `accessor_id` with this secret, or change it. Without `secret_hash` the token must exist. An
    existing token must have the same hash.

    `ttl` (nanoseconds) and `expiration_time` (a date) are as requested. A change may repeat them but not change them.
    `lasts`: nanoseconds of log time until a new token expires, 0 for never. `sealed` is for a new one, as in
    rows.GrantedToken.
    """

    accessor_id: str
    secret_hash: bytes = b""
    name: str = ""
    kind: str = ""
    policies: tuple[str, ...] = ()
    roles: tuple[RoleName, ...] = ()
    global_: bool = False
    ttl: int = 0
    expiration_time: int = 0
    lasts: int = 0
    node_id: str = ""
    sealed: bytes = b""


class OfferSession(Frozen, frozen=True, tag="offer-session"):
    """Make the one-time token of `accessor_id`, for its holder."""

    accessor_id: str
    secret_hash: bytes


class OpenSession(Frozen, frozen=True, tag="open-session"):
    """Exchange a one-time token, named by its secret's hash, for a session. The session ends after `lasts` nanoseconds,
    or with its token."""

    one_time_hash: bytes
    accessor_id: str
    secret_hash: bytes
    lasts: int


class PutAuthMethod(Frozen, frozen=True, tag="put-auth-method"):
    """`kind` is its type; `key` is for a new one (rows.AuthMethod). `keeps_secret`: keep the present client secret."""

    name: str
    kind: str
    locality: str
    max_ttl: int
    config: MethodConfig
    key: bytes
    name_format: str = ""
    default: bool = False
    keeps_secret: bool = False

    def __repr__(self) -> str:
        return f"PutAuthMethod({self.name})"


class DeleteAuthMethod(Frozen, frozen=True, tag="delete-auth-method"):
    name: str


class PutBindingRule(Frozen, frozen=True, tag="put-binding-rule"):
    """`new`: make a rule with this new ID; otherwise change the rule of `id`. An empty `method` means the rule's
    present one."""

    id: str
    description: str = ""
    method: str = ""
    selector: str = ""
    bind_type: str = ""
    bind_name: str = ""
    new: bool = False


class DeleteBindingRule(Frozen, frozen=True, tag="delete-binding-rule"):
    id: str


class LogIn(Frozen, frozen=True, tag="log-in"):
    """Make a token for a user whom the proposer has verified. A command of the cluster itself. `method_index` and the
    indexes in `rules` are the ModifyIndexes that the proposer saw. `roles` are IDs.
    """

    method: str
    method_index: int
    rules: tuple[tuple[str, int], ...]
    subject: str
    accessor_id: str
    secret_hash: bytes
    name: str
    policies: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()
    management: bool = False


class StoreNamespace(Frozen, frozen=True, tag="store-namespace"):
    """As PutNamespace, with all fields of a namespace (model.FullNamespace)."""

    name: str
    description: str = ""
    meta: dict[str, str] = field(default_factory=dict)
    capabilities: TaskRules | None = None
    node_pools: Choice | None = None
    vault: Choice | None = None
    consul: Choice | None = None


class PutClusterKeys(Frozen, frozen=True, tag="put-cluster-keys"):
    """Replace the cluster's keys (rows.ClusterKeys), unless they have changed. A command of the cluster itself."""

    holders: tuple[KeyHolder, ...]
    current: int
    if_modify_index: int


AclCommand = (
    BootstrapAcl
    | PutAclPolicy
    | DeleteAclPolicy
    | PutAclToken
    | DeleteAclToken
    | PutNamespace
    | DeleteNamespace
    | PutJobPolicy
    | PutAclRole
    | DeleteAclRole
    | GrantAclToken
    | OfferSession
    | OpenSession
    | StoreNamespace
    | PutAuthMethod
    | DeleteAuthMethod
    | PutBindingRule
    | DeleteBindingRule
    | LogIn
    | PutClusterKeys
)
