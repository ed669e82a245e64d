"""The fixed limits of the HTTP server, in one table. Those that an operator sets are in `HttpSettings`.

Sizes are in bytes, times in seconds. A caller is a token, a node or an address; a client is an address.
"""

KIB, MIB = 1024, 1024 * 1024

HEALTH = "/v1/agent/health"
"""This path is never limited: behind a proxy, strangers have the address of the proxy's own checks."""

# Capacity: how much is held now.

IPV6_PREFIX = 64
"""The prefix length of one client's IPv6 network: it may use any address in it."""
CLIENT_CONNECTIONS = 1000
"""The default limit of one client's connections. This machine has none, as a proxy on it may serve many clients."""
FEW_CONNECTIONS = 10
"""Connections that any client may have while the server isn't full."""
RESERVED_CONNECTIONS = 10
"""This fraction (1/n) of all connections is reserved for clients that have few."""

SMALL_BODY = 64 * KIB
RESERVED_FOR_SMALL = 4
"""This fraction (1/n) of the memory for request bodies is reserved for small ones."""
VALUE_BYTES = 24
"""Each value of a body counts as this many bytes more. A decoded value takes up to 250 bytes, however short its text.
With this, a request that waits for the log holds at most 8 times its share."""

LARGE_ANSWER = 64 * KIB
"""From this size on an answer is sent in pieces, and counts in UNSENT_BYTES."""
UNSENT_BYTES = 256 * MIB
"""All large answers that are being sent. One that goes to several clients counts once."""

LONG_ANSWERS = 100
"""Long answers of one caller that are made or wait for it."""
LONG_ANSWERS_AT_WORK = 2
"""Those that are made at a time. More would end no sooner, and need memory for all."""

COST_IN_LOG = 256 * KIB
"""The cost (core/quota.py) of one caller's commands in the log at a time. A single command may have more."""
LEAST_COST = COST_IN_LOG // 32
"""Each command counts at least so much there."""

# Rate: how much in a second.

BURST_SECONDS = 2.0
"""The size of a caller's bucket, in seconds of the rate: what may come at once after a pause."""
MOST_BUCKETS = 20_000
"""The most callers whose rate is remembered. A forgotten one begins with a full bucket again."""
WRITTEN_A_SECOND = 8 * MIB
"""Request bodies that one token may write to the log. For ordinary callers, the rows that they rewrite count, too."""
WARNINGS_A_SECOND = 2.0
"""Warnings that one caller's requests add to the server's log, such as failed logins."""
WAKE_UPS_A_SECOND = 100
"""Blocking queries, of all callers, that are woken for a change that isn't urgent."""
WAKE_UP_BURST = 200

# The scheduler: the time of the event loop. No turn of the loop should take more than 50 ms.

SLICE = 0.001
"""Long work runs so long at a time, and after this time a round lets nobody else begin."""
LONGEST_SLICE = 0.005
LEAST_SHARE = 0.25
"""On a busy loop a round lasts this part of the processor time since the last one, up to LONGEST_SLICE. Otherwise
costly work would starve."""
LONGEST_REST = 0.05
"""The longest rest after a round. A round also looks long if the process was stopped during it."""
FREE_SECONDS = 0.008
"""Light requests needn't wait for so long in each turn of the loop."""
BUSY_WRITES = 8
"""With so many writes in flight, the loop's turns are long anyway."""

LIGHT_BODY = 2 * KIB
"""A request with a body up to this size is light. HCL of this size is parsed in the loop, and more in a thread."""
LIGHT_QUERY = 256
"""The longest query of a light request. A longer one may have a filter that is costly to compile."""
LARGE_INPUT = 32 * KIB
"""From this size on, input waits for the scheduler before it is parsed."""
MANY_LINES = 1000
"""Input with more line ends may be a body in tiny chunks, so it waits, too."""
SMALL_INPUT = 4 * KIB
"""Such input is parsed in pieces of this size. A longer head waits as well."""
ANSWER_PIECE = 256 * KIB
"""A large answer is written in pieces of this size: each is a tenth of a millisecond of work."""

# Estimates of the work that follows in later turns of the loop, where the scheduler can't measure it.

INPUT_SECONDS = 0.0003
"""A piece of a body: its request takes it, and the next one is read."""
WELCOME_SECONDS = 0.0002
"""A new connection, with its first read."""
HANDSHAKE_SECONDS = 0.0015
"""The first step of a TLS handshake."""

# The cap on TLS handshakes.

HANDSHAKES_IN_A_TURN = 0.05
"""Processor time for the handshakes of one turn of the loop. Further ones fail."""
