"""The errors that a client may see: an HTTP status, and a text that says what would be right."""

from volstore.protocol.refusals import NEEDS_UPGRADE, NO_LEADER, NOT_APPLIED


class ApiError(Exception):
    """A request is answered with the HTTP status `status` and with `text`.

    `reason` is a code from volstore/protocol/refusals.py, by which programs decide. `retry_after` is in seconds.
    `allow` lists the methods for an answer with the status 405.
    """

    def __init__(
        self,
        status: int,
        text: str,
        reason: str = "",
        *,
        retry_after: int | None = None,
        allow: tuple[str, ...] | None = None,
    ) -> None:
        super().__init__(text)
        self.status = status
        self.text = text
        self.reason = reason
        self.retry_after = retry_after
        self.allow = allow


class NoLeader(ApiError):
    """No leader was found before the deadline. `may_happen` is true if the write may still be applied later. `fault`
    says why this server can't take part in the cluster, whoever leads it."""

    def __init__(self, *, may_happen: bool | None = None, fault: str = "") -> None:
        text = f"This node can't take part in the cluster: {fault}" if fault else "No cluster leader"
        if may_happen is not None:
            text += ": the write may still be applied" if may_happen else ": the write was not applied"
        reason = NOT_APPLIED if may_happen is False else "" if fault else NO_LEADER
        super().__init__(503, text, reason, retry_after=1)
        self.may_happen = may_happen


class NotKnownToAll(ApiError):
    """A member runs a release that doesn't know this command, so nothing was proposed."""

    def __init__(self, text: str) -> None:
        super().__init__(503, text, NEEDS_UPGRADE, retry_after=10)


class Overloaded(ApiError):
    """The server refused the request because one of its limits was reached. Nothing was done."""

    def __init__(self, text: str) -> None:
        super().__init__(429, text, retry_after=1)
