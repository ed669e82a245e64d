"""The rows of access control: policies, roles and tokens. Fields added at level 3 are in types of their own
(levels.py)."""

from __future__ import annotations

from msgspec import field

from volstore.core.acl.rights import Rules
from volstore.core.store.frozen import Frozen

CLIENT_TYPE, MANAGEMENT_TYPE = "client", "management"
TOKEN_TYPES = (CLIENT_TYPE, MANAGEMENT_TYPE)


class AclPolicy(Frozen, frozen=True, kw_only=True):
    """A policy: its text, and the rules that its proposer parsed. Members don't parse the text themselves: two versions
    could parse it differently, and their states would diverge.
    """

    name: str
    description: str = ""
    text: str = ""
    rules: Rules = Rules()
    create_index: int = 0
    modify_index: int = 0


class JobAcl(Frozen, frozen=True):
    """In Nomad, the workloads that get a policy without a token. volstore has no workloads: it only stores and returns
    this."""

    namespace: str = ""
    job_id: str = ""
    group: str = ""
    task: str = ""


class JobPolicy(AclPolicy, frozen=True, kw_only=True):
    """A policy that names a job."""

    job_acl: JobAcl = JobAcl()


class AclRole(Frozen, frozen=True, kw_only=True):
    """A named set of policies. A token always has its roles' present policies."""

    id: str
    name: str
    description: str = ""
    policies: tuple[str, ...] = ()
    create_index: int = 0
    modify_index: int = 0


class AclToken(Frozen, frozen=True, kw_only=True):
    """A token. Times are dates, nanoseconds since 1970; An `expiration_time` of 0 means never; `Access.expired` decides
    when it applies.

    `accessor_id` is its public name; `secret_hash` is SHA-256 of the secret that proves it. `global_` only matters to
    Nomad's federated regions; it is stored and returned.
    """

    accessor_id: str
    secret_hash: bytes
    name: str = ""
    type: str = CLIENT_TYPE
    policies: tuple[str, ...] = ()
    global_: bool = False
    create_time: int = 0
    expiration_time: int = 0
    create_index: int = 0
    modify_index: int = 0

    @property
    def holder(self) -> str:
        """The token's user, for limits of callers."""
        return f"token {self.accessor_id}"

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.accessor_id})"


class GrantedToken(AclToken, frozen=True, kw_only=True):
    """A token as level 3 makes it.

    `roles` are IDs. `ttl`: the requested nanoseconds, 0 if a date was requested. `node_id`: the token may register this
    node while the registry has no secret of it. `parent`: the token is a session with the rights of that token, and
    ends with it. `subject`: the auth method and the user who logged in; a group of that user's tokens may follow after
    a line end. `sealed`: the encrypted secret, for members with the backup key, if the operator wants secrets to be
    readable (`backup/token_secrets.py`).
    """

    roles: tuple[str, ...] = ()
    ttl: int = 0
    node_id: str = ""
    parent: str = ""
    subject: str = ""
    sealed: bytes = b""

    @property
    def holder(self) -> str:
        """All tokens of one user's logins have the same holder."""
        user, _, _ = self.subject.partition("\n")
        return f"login {user}" if user else f"token {self.accessor_id}"

    @property
    def family(self) -> str:
        """The group in which tokens count against a limit, since one caller could make any number of them. "" for
        tokens made by management, which have no limit."""
        return f"token {self.parent}" if self.parent else f"login {self.subject}" if self.subject else ""


class OneTimeToken(Frozen, frozen=True, kw_only=True):
    """Opens one session of the token `accessor_id`. A token has one of these at a time. `expires` is log time,
    `expiration_time` the date for users."""

    accessor_id: str
    secret_hash: bytes
    expires: int
    expiration_time: int
    create_index: int

    def __repr__(self) -> str:
        return f"OneTimeToken({self.accessor_id})"


class MethodConfig(Frozen, frozen=True, kw_only=True):
    """How an auth method verifies a login. Leeways are nanoseconds. One of `public_keys` (PEM), `jwks_url` and
    `discovery_url` gives the keys for signatures. Claims are mapped to names for selectors: claim → name.
    """

    public_keys: tuple[str, ...] = ()
    jwks_url: str = ""
    jwks_ca: str = ""
    discovery_url: str = ""
    discovery_ca: tuple[str, ...] = ()
    client_id: str = ""
    client_secret: str = ""
    pkce: bool = False
    no_user_info: bool = False
    scopes: tuple[str, ...] = ()
    audiences: tuple[str, ...] = ()
    issuers: tuple[str, ...] = ()
    redirect_uris: tuple[str, ...] = ()
    algorithms: tuple[str, ...] = ()
    expiration_leeway: int = 0
    not_before_leeway: int = 0
    clock_leeway: int = 0
    verbose: bool = False
    claims: dict[str, str] = field(default_factory=dict)
    list_claims: dict[str, str] = field(default_factory=dict)

    def __repr__(self) -> str:
        """Hides the client's secret."""
        return "MethodConfig(…)"


class AuthMethod(Frozen, frozen=True, kw_only=True):
    """A way to log in. Times are dates, `max_ttl` nanoseconds. `key` is random and secret. With it, any member can
    verify that another member began a login."""

    name: str
    type: str
    locality: str
    name_format: str = ""
    max_ttl: int
    default: bool = False
    config: MethodConfig
    key: bytes
    create_time: int
    modify_time: int
    create_index: int
    modify_index: int

    def __repr__(self) -> str:
        return f"AuthMethod({self.name})"


class BindingRule(Frozen, frozen=True, kw_only=True):
    """A user who logs in by `method` and matches `selector` gets the rights of `bind_type` and `bind_name`."""

    id: str
    description: str = ""
    method: str
    selector: str = ""
    bind_type: str
    bind_name: str = ""
    create_time: int
    modify_time: int
    create_index: int
    modify_index: int


class KeyHolder(Frozen, frozen=True):
    """A member's copies of the cluster's keys, by the keys' IDs. Each is encrypted for `public_key`."""

    name: str
    public_key: bytes
    copies: tuple[tuple[int, bytes], ...] = ()


class ClusterKeys(Frozen, frozen=True, kw_only=True):
    """The keys under which tokens' secrets are kept (`server/leader/cluster_keys.py`). `current`: the ID of the one
    that seals. Of several holders with one name, the last is the member's present one."""

    holders: tuple[KeyHolder, ...] = ()
    current: int = 0
    modify_index: int = 0


class Bootstrapped(Frozen, frozen=True, kw_only=True):
    """The index at which the bootstrap token was last made; a reset must name it."""

    index: int
    accessor_id: str


class Caller(Frozen, frozen=True):
    """The caller of a command: a token by its accessor, or a node by the SHA-256 of its secret. Both are empty for an
    anonymous caller.

    A command without a caller (None) comes from the cluster itself, or access control is off. It may do anything.
    """

    accessor_id: str = ""
    node_secret_hash: bytes = b""
