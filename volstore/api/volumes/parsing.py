"""Parses volume files (HCL or JSON) for clients without a parser, like the console."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from volstore.api.common.views import View, encode
from volstore.api.volumes.endpoints import may_register
from volstore.core.store.errors import ApiError
from volstore.formats.hcl import volume_file
from volstore.http.json.reader import read_json
from volstore.http.json.replies import Json, Reply
from volstore.http.json.schema import REQUESTS, Object, Text
from volstore.http.limits.scheduler import apart
from volstore.http.limits.table import LIGHT_BODY
from volstore.http.server.call import Call
from volstore.http.server.declaration import Admin

LONGEST = 32 * 1024
"""The most characters of a file."""


class ParsedView(View):
    """The volumes in the form of a register's body. `Warnings` are sentences. `KeepSecrets`: register them with
    keep_secrets=true."""

    keep_secrets: bool
    volumes: list[dict[str, Any]]
    warnings: list[str]


class ParseRequest(Struct, frozen=True):
    source: str = ""

    def __repr__(self) -> str:
        """A volume file may have secrets in it."""
        return "ParseRequest(…)"


_BODY: Object[ParseRequest] = Object(ParseRequest, {"Source": ("source", Text(longest=LONGEST))}, passed=REQUESTS)


async def _parse(call: Call) -> Reply:
    return await apart(lambda: _parsed(call)) if len(call.body) > LIGHT_BODY else _parsed(call)


def _parsed(call: Call) -> Reply:
    body = read_json(call.body, _BODY)
    try:
        parsed = volume_file.parse(body.source, "file")
    except volume_file.VolumeFileError as error:
        raise ApiError(400, f"validation: {error}") from None
    return Reply(json=Json(encode(ParsedView(parsed.keeps_secrets, parsed.volumes, parsed.warnings))))


PARSE = Admin(
    route="PUT /v1/volumes/parse",
    name="parseVolumeFile",
    need=may_register,
    denial='csi-write-volume in {namespace}, and plugin { policy = "read" }',
    summary="Read a volume file, in HCL or JSON, into the volumes that a register takes; nothing is registered",
    answer=ParsedView,
    body=_BODY,
    reply=_parse,
)
