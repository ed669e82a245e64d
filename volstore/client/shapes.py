"""The types of the answers that the client hands on as the API has them: the event stream's lines, and plans."""

from typing import Any, Literal, NotRequired, TypedDict


class Event(TypedDict):
    """One changed object. `Payload` has the object as a read shows it, as in `Volume.read(event["Payload"]["Volume"])`.
    Only volstore has `Summary`, which describes the change in words."""

    Topic: str
    Type: str
    Key: str
    Namespace: str
    FilterKeys: list[str] | None
    Index: int
    Summary: str
    Payload: dict[str, Any]


class Missed(TypedDict):
    """The indexes whose events no server has any more, both ends included. `UnknownIndex` is an index that was asked
    for, and that the cluster has never had."""

    From: int
    To: int
    UnknownIndex: NotRequired[int]


class EventLine(TypedDict):
    """The changes of one write. A line with `Missed` has no `Time`, and its `Events` are empty."""

    Index: int
    Events: list[Event]
    Time: NotRequired[str]
    Missed: NotRequired[Missed]


class FieldChange(TypedDict):
    """A value that isn't set is None."""

    Field: str
    Old: Any
    New: Any


class Planned(TypedDict):
    """What a register would do with one volume. "A dry run" in docs/reference/api.md explains the fields."""

    ID: str
    Namespace: str
    Action: Literal["create", "update", "none", "deregister", "unknown"]
    Error: str
    Status: int
    Reason: str
    Changes: list[FieldChange]
    Hidden: dict[str, str]
    Ignored: list[FieldChange]
    Kept: list[str]
    SecretsOf: str
    ModifyIndex: int
    ModifyTime: int
    Bytes: int
    Grows: bool
    Warnings: list[str]
