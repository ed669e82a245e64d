"""The fixed limits of the HTTP server, in one table. Those that an operator sets are in `HttpSettings`.

Sizes are in bytes, times in seconds. A caller is a token, a node or an address; a client is an address.
"""

KIB, MIB = 1024, 1024 * 1024

HEALTH = "/v1/agent/health"
"""Requests for this path are never limited.

Behind a proxy, strangers share the address of the proxy's own health checks.
"""

# How much may be held at a time (capacity.py).

IPV6_PREFIX = 64
"""All IPv6 addresses with the same first 64 bits count as one client, because a client may use any address of its
network.
"""
CLIENT_CONNECTIONS = 1000
"""The default limit of one client's connections.

Loopback addresses have no limit, as a local proxy may serve many clients.
"""
FEW_CONNECTIONS = 10
"""A client with fewer connections than this may use the reserved connections."""
RESERVED_CONNECTIONS = 10
"""One in so many connections is reserved for clients that have few."""

MOST_HEADERS = 100
PIPELINED_BYTES = 64 * KIB
"""A connection isn't read any further once so many bytes have arrived behind the request that is being answered.

The reading doesn't pause at once, because the event loop notices a hang-up only while it reads.
"""
UNREAD_BODY = 64 * KIB
"""A connection isn't read any further while so many bytes of a body wait for the request's handler."""
FRAMING_FOR_A_BYTE = 32
"""Each byte of data in a chunked body may come with so many bytes of sizes, line ends and chunk extensions. What
exceeds that counts against `max_header_bytes`, together with the trailers.
"""

SMALL_BODY = 64 * KIB
RESERVED_FOR_SMALL = 4
"""One part in so many of the memory for request bodies is reserved for small bodies."""
VALUE_BYTES = 24
"""Each value of a body counts as this many bytes more. A decoded value takes up to 250 bytes, however short its text.
With this, a request that waits for the log holds at most 8 times its share."""

LARGE_ANSWER = 64 * KIB
"""From this size on an answer is sent in pieces, and counts in UNSENT_BYTES."""
UNSENT_BYTES = 256 * MIB
"""The most bytes of all large answers that are being sent. An answer that goes to several clients counts once."""

LONG_ANSWERS = 100
"""The most long answers of one caller that are being made or are waiting."""
LONG_ANSWERS_AT_WORK = 2
"""The most long answers of one caller that are made at a time. More would finish no sooner, and take more memory."""

COST_IN_LOG = 256 * KIB
"""The most that one caller's commands in the log may cost at a time (core/quota.py). A single command may cost more."""
LEAST_COST = COST_IN_LOG // 32
"""Each command counts at least this much against COST_IN_LOG."""

# How much may happen in a second (rate.py).

BURST_SECONDS = 2.0
"""The size of a caller's bucket, in seconds of the rate: what may come at once after a pause."""
MOST_BUCKETS = 20_000
"""The most callers whose rate is remembered. A forgotten caller begins with a full bucket again."""
WRITTEN_A_SECOND = 8 * MIB
"""The bytes of request bodies that one token may write to the log.

For ordinary callers, the rows that they rewrite count too.
"""
WARNINGS_A_SECOND = 2.0
"""How many warnings, such as failed logins, one caller's requests may add to the server's log."""
WAKE_UPS_A_SECOND = 100
"""How many blocking queries, of all callers together, are woken for changes that aren't urgent."""
WAKE_UP_BURST = 200

# The time of the event loop (scheduler.py). No pass of the loop should take more than 50 ms.

SLICE = 0.001
"""Long work runs for so many seconds at a time. A round that has lasted this long lets no further task begin."""
LONGEST_SLICE = 0.005
LEAST_SHARE = 0.25
"""On a busy loop, a round lasts this share of the processor time since the previous round, up to LONGEST_SLICE.
Otherwise costly work would starve.
"""
LONGEST_REST = 0.05
"""The longest rest after a round.

Without a limit, a round in which the process was paused would cause a very long rest.
"""
FREE_SECONDS = 0.008
"""In each pass of the event loop, light requests run for so many seconds before they must wait for the scheduler."""
WOKEN_AT_ONCE = 256
"""At most so many blocking queries, and so many streams, are woken in one pass of the event loop."""
BUSY_WRITES = 8
"""With so many writes in flight, each pass of the event loop is long anyway."""

LIGHT_BODY = 2 * KIB
"""A request with a body up to this size is light.

HCL up to this size is parsed in the event loop, and larger HCL in a thread.
"""
LIGHT_QUERY = 256
"""The longest query of a light request. A longer query may have a filter that is costly to compile."""
LARGE_INPUT = 32 * KIB
"""From this size on, input waits for the scheduler before it is parsed."""
MANY_LINES = 1000
"""Input with more line ends than this may be a body in tiny chunks, so it waits for the scheduler too."""
LINES_FOR_A_PIECE = 10
"""Handing a piece of input to the parser costs as much as so many lines."""
SMALL_INPUT = 4 * KIB
"""A chunked body is parsed in pieces of this size.

A request's head that is longer than this waits for the scheduler.
"""
ANSWER_PIECE = 256 * KIB
"""A large answer is written in pieces of this size: each is a tenth of a millisecond of work."""

# Estimates of the work that follows in later passes of the event loop, where the scheduler can't measure it.

INPUT_SECONDS = 0.0003
"""The work for a piece of a body: the request takes the piece, and the next piece is read."""
WELCOME_SECONDS = 0.0002
"""The work for a new connection, including its first read."""
HANDSHAKE_SECONDS = 0.0015
"""The work for the first step of a TLS handshake."""

# The cap on TLS handshakes.

HANDSHAKES_IN_A_PASS = 0.05
"""The most processor time for handshakes in one pass of the event loop. Further handshakes fail."""
