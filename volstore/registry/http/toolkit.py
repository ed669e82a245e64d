"""Everything that `volstore.registry.http` offers to endpoints. The modules of `volstore.registry.api` import it as
`http`.

Without this module, the author of an endpoint would have to know in which of twenty modules each name lives, and moving
a name within `volstore.registry.http` would change dozens of files. The imports below show where each name is defined:

- `server.declaration` has the kinds of endpoints, such as `Read` and `Write`. `server.call` has the request that an
  endpoint gets, and `server.commit` sends a command to the log.
- `json` describes and reads parameters and bodies, and has the replies.
- `auth` knows the caller and its rights, `watch` serves blocking queries, and `limits` shares the server's time.
"""

from volstore.registry.health.servers.status import ServerView
from volstore.registry.http.auth.audit import NOT_AUDITED, AuditedRequest, AuditEntry, AuditLog
from volstore.registry.http.auth.authorize import NODE_WRITE_OR_SECRET, authorize
from volstore.registry.http.auth.caller import Denied, HttpCaller, end_of, has_passed, hash_secret, permission_denied
from volstore.registry.http.auth.rights import (
    EVERY,
    LIST_VOLUMES,
    READ_VOLUME,
    Need,
    allows_somewhere,
    management,
    must_be_on,
    nothing,
    prepare_rights,
    sees_namespace,
    speaks_for_nodes,
    visible_namespaces,
)
from volstore.registry.http.json.body import Body
from volstore.registry.http.json.parameters import (
    BLOCKING,
    BOOLEAN,
    INDEX,
    LISTING,
    NAMESPACE,
    NEXT_TOKEN,
    NUMBER,
    PER_PAGE,
    PREFIX,
    READS,
    REVERSE,
    STALE,
    WAIT,
    WRITING,
    Parameter,
    Parameters,
)
from volstore.registry.http.json.reader import (
    BODY_WEIGHT,
    DEEPEST,
    PIECE_BYTES,
    PIECE_WEIGHT,
    InvalidBody,
    Outline,
    as_utf8,
    at_once,
    outline,
    read_batch,
    read_json,
    weight_at_most,
)
from volstore.registry.http.json.replies import WARNING, Json, Reply, Stream
from volstore.registry.http.json.schema import (
    INT64_MIN,
    MOST_MEMBERS,
    REQUESTS,
    Boolean,
    FlatOrWrapped,
    Integer,
    ListOf,
    MapOf,
    Names,
    Nullable,
    Object,
    Schema,
    SchemaError,
    Text,
    expected,
    path_text,
    printable,
    too_many,
)
from volstore.registry.http.json.unknown import LENIENCE
from volstore.registry.http.limits.capacity import Admission, Outgoing
from volstore.registry.http.limits.rate import WakeUps
from volstore.registry.http.limits.scheduler import apart, next_slice
from volstore.registry.http.limits.table import LIGHT_BODY, SLICE
from volstore.registry.http.server.call import Call, path_disagrees
from volstore.registry.http.server.commit import (
    Committed,
    Pieces,
    Prepare,
    Refused,
    Unchanged,
    as_cluster,
    commit,
    further,
    has_quota,
    repeats,
    settle,
    unless,
)
from volstore.registry.http.server.conditions import IF
from volstore.registry.http.server.declaration import Admin, AtOnce, Local, NotFound, Query, Read, Streaming, Write
from volstore.registry.http.server.forward import held_on_leader
from volstore.registry.http.server.members import MemberUnreachable
from volstore.registry.http.server.registry import ClusterView, Contact, Registry, freshness
from volstore.registry.http.server.request_metrics import BOUNDS, Histogram, RequestFigures
from volstore.registry.http.server.router import Route, route_of, routes_of
from volstore.registry.http.watch.waiters import (
    MAX_WAITERS,
    NOTHING,
    ByPrefixes,
    Deadlines,
    InNamespaces,
    ListTopic,
    RowTopic,
    Topic,
    Waiter,
    Waking,
    Watch,
    discard_from,
)
from volstore.registry.http.wire.request import SECRETS_HEADER
