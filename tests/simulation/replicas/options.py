"""The options of `drbdsetup` without which DRBD doesn't behave like its model."""

NEEDED = {
    "new-resource": {"on-no-data-accessible": "suspend-io"},
    "attach": {"fencing": "resource-and-stonith", "on-io-error": "call-local-io-error"},
    "connect": {"protocol": "C", "cram-hmac-alg": "sha256"},
    "net-options": {},
    "disconnect": {"force": "yes"},
    "detach": {"force": "yes"},
}
HARMLESS = {
    "attach": "discard-zeroes-if-aligned rs-discard-granularity al-extents c-min-rate c-fill-target c-max-rate"
    " c-plan-ahead",
    "connect": "timeout ping-timeout ping-int connect-int verify-alg csums-alg max-buffers shared-secret",
    "net-options": "shared-secret",
}
"""Any other option fails a test until somebody has thought about it, as `allow-two-primaries`, `after-sb-0pri` or
`disk-flushes` would end the protocol's promises."""


def check_options(verb, *arguments):
    """Return the command's options by their names."""
    given = dict(word[2:].partition("=")[::2] for word in arguments if word.startswith("--"))
    if verb in NEEDED:
        deciding = {name: value for name, value in given.items() if name not in HARMLESS.get(verb, "").split()}
        assert deciding == NEEDED[verb], f"drbdsetup {verb} has {deciding}, and the model assumes {NEEDED[verb]}"
    return given


def resync_limit(*arguments):
    """The bytes a second that `drbd_rs_number_requests` allows. Ten times a second, it asks for at most half of
    `max-buffers` in blocks of 4 KiB."""
    given = {"max-buffers": "2048", "c-max-rate": "100M"} | check_options("", *arguments)
    return min(int(given["max-buffers"]) // 2 * 4096 * 10, int(given["c-max-rate"].removesuffix("M")) * 2**20)
