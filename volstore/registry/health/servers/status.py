"""What the servers report about themselves and about each other. They also send these classes to the leader, so a
change to one of them needs a feature level."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class ServerView:
    """A member of the cluster, as the API shows it. Addresses are HOST:PORT, and `status` is alive, failed or left.
    `machine` has marks by which the member's host is recognised. `answers` is true if the member has just answered,
    which only the leader knows. `site` is its datacenter, or "" if it hasn't said that since this server's start.
    `learner` is true if it stays without a vote."""

    name: str
    incarnation: str
    raft_address: str
    http_address: str
    version: str
    leader: bool
    voter: bool
    status: str
    machine: frozenset[str] = frozenset()
    answers: bool = True
    site: str = ""
    learner: bool = False


@dataclass(frozen=True, slots=True)
class PeerView:
    """A member and its progress. Only the leader knows the progress, so on other servers those fields are None.

    - `last_contact` is in seconds.
    - `lag` counts the log entries that the member hasn't confirmed, and `lag_seconds` is the age of the oldest of them.
    - `snapshot_progress` runs from 0 to 1 while a snapshot is sent to the member.
    - `refused` says why this server refuses the member's connections, and is "" if it accepts them.
    - `obstacle` says why this server can't connect to the member, or can't send it a snapshot.
    """

    server: ServerView
    match_index: int | None = None
    lag: int | None = None
    last_contact: float | None = None
    snapshot_progress: float | None = None
    refused: str = ""
    obstacle: str = ""
    lag_seconds: float | None = None


@dataclass(frozen=True, slots=True)
class FormerView:
    """A server that a takeover or a recovery has left behind. It is `settled` once it has stored that it is retired, or
    the owner has removed it. `answers` says that it has called or answered lately, and `retired` what it said then.
    `obstacle` says why the last call to it failed."""

    name: str
    address: str
    settled: bool
    answers: bool
    retired: bool
    obstacle: str


@dataclass(frozen=True, slots=True)
class OtherCluster:
    """A cluster that has stopped a server. It has taken over from the server's cluster, or it `is_rival`: both have
    taken over from the same cluster."""

    cluster_id: str
    servers: tuple[str, ...]
    is_rival: bool


@dataclass(frozen=True, slots=True)
class BackupSchedule:
    """The backups that the leader saves by itself into the place `to`, every `every` seconds. Backups that are `keep`
    seconds older than the newest are removed; 0 keeps all.

    Only the leader knows the other fields. `last` is the time of the newest backup there, in seconds since 1970, or 0
    if there is none. `fault` is the error of the last attempt. `problems` describes backups there that pruning leaves
    alone.
    """

    to: str
    every: float
    keep: float
    last: float | None = None
    fault: str = ""
    problems: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """What a server reports about itself. Indexes are those of the log, except `fsm_index`. Durations are in seconds,
    and dates in seconds since 1970. A field that says why something fails is "" while all is well.

    - `digest` is the hash of the state at `fsm_index`, in hexadecimal. It differs between members only if their states
      do.
    - `fault` says why this server acknowledges nothing. `snapshot_fault` says why its disk didn't take the last
      snapshot, and `join_waits` why the members haven't added it yet.
    - `log_fault` says why it can't write its messages to stderr, or couldn't recently. `log_dropped` counts the lines
      that were lost.
    - `caught_up` is true once the server has caught up with the leader, and while it isn't receiving a snapshot.
    - `disk_bytes` and `disk_inodes` are the file system's totals, or 0 if unknown. `has_reserve` is true if the log has
      its reserve of disk space. `last_sync_age` is how long the log has had nothing to sync.
    - `slow_syncs` is how many of the log's latest syncs in a row were slow.
    - `certificate_days` is how long the certificate and all its authorities stay valid, or None without TLS. If an
      authority ends first, `expiring_authority` names it.
    - `authorities` has digests of the keys of the authorities that it trusts, and `authority` is that of its own
      certificate's authority.
    - `renews` is true if the server renews its certificate by itself, and `renewal_fault` says why it can't.
    - `revoked_callers` has the names in the revoked certificates that it refused in the last hour.
    - `data_key` and `backup_key` name the keys that encrypt its files and its backups, and are "" without a key.
    - `last_backup` is when it last made a backup of the current state, or None if it never has.
      `schedule` is None unless backup_to is set.
    - `timer_backup` is the date of the newest file of its host's volstore-backup.timer, or 0 if there is no such file.
      It is None if that timer has never run, or is masked.
    - `advertised` is the Raft address with which it was started; the log may have another. `listens` is its raft_addr,
      and `started` is when its process began.
    - `safeguards` has the state of each safeguard that the other fields don't cover, under the name of its setting. The
      state is "" if the safeguard is off.
    - `heartbeat_interval` and the two election time-outs are its settings of these names.
    - `notify_program` is its setting of that name. `notify_faults` says by channel why it can't deliver notifications.
    - `reload_fault` says why it has refused its last reload, and so goes on with its earlier settings.
    - `datacenter` is its site, and `settings` has those of its settings in which all servers must agree.
    - `former` has the servers that a takeover or a recovery has left behind. `may_be_rehearsal` is true while a
      recovered cluster isn't resumed, and so retires none of them.
    - `stopped_by` is the cluster because of which this server answers no reads and no writes.
    """

    name: str
    cluster_id: str
    version: str
    role: str
    term: int
    leader: str
    first_index: int
    last_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    fsm_index: int
    digest: str
    last_contact: float
    last_sync_seconds: float
    disk_free_bytes: int
    fault: str
    peers: tuple[PeerView, ...]
    log_fault: str = ""
    log_dropped: int = 0
    caught_up: bool = True
    disk_bytes: int = 0
    disk_free_inodes: int = 0
    disk_inodes: int = 0
    has_reserve: bool = True
    certificate_days: float | None = None
    expiring_authority: str = ""
    revoked_callers: tuple[str, ...] = ()
    data_key: str = ""
    backup_key: str = ""
    last_backup: float | None = None
    schedule: BackupSchedule | None = None
    advertised: str = ""
    started: float | None = None
    listens: str = ""
    snapshot_fault: str = ""
    join_waits: str = ""
    last_sync_age: float = 0.0
    renews: bool = False
    renewal_fault: str = ""
    safeguards: dict[str, str] = field(default_factory=dict)
    heartbeat_interval: float = 0.0
    election_timeout_min: float = 0.0
    slow_syncs: int = 0
    election_timeout_max: float = 0.0
    notify_program: str = ""
    notify_faults: dict[str, str] = field(default_factory=dict)
    reload_fault: str = ""
    authorities: tuple[str, ...] = ()
    authority: str = ""
    timer_backup: float | None = None
    datacenter: str = ""
    settings: dict[str, str] = field(default_factory=dict)
    former: tuple[FormerView, ...] = ()
    may_be_rehearsal: bool = False
    stopped_by: OtherCluster | None = None
