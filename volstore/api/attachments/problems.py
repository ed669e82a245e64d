"""Problems as the API shows them, and the endpoint for those of one volume."""

from __future__ import annotations

import time
from dataclasses import dataclass
from itertools import islice

from volstore.api.common.views import View, encode
from volstore.core.attachments.problems import Problem, of_volume
from volstore.core.state import State
from volstore.http.auth.rights import READ_VOLUME, Need
from volstore.http.json.parameters import NAMESPACE, READS
from volstore.http.json.replies import Json, Reply
from volstore.http.server.declaration import AtOnce, NotFound, Read
from volstore.http.server.registry import Contact

MOST = 20
"""The most problems listed for one volume."""


class ProblemView(View):
    """`Text` is for people, `Kind` for programs. The IDs name what it is about; those that don't apply are empty."""

    kind: str
    namespace: str
    node_id: str
    plugin_id: str
    text: str
    volume_id: str


def problem_view(problem: Problem) -> ProblemView:
    return ProblemView(**problem._asdict())


@dataclass(frozen=True, slots=True)
class ReadProblems(AtOnce):
    namespace: str
    id: str

    async def answer(self, state: State, contact: Contact) -> Reply:
        volume = state.volume(self.namespace, self.id)
        if volume is None:
            raise NotFound("volume not found")
        found = islice(of_volume(state, volume, time.time_ns()), MOST)
        return Reply(json=Json(encode([problem_view(one) for one in found])))


READ = Read(
    route="GET /v1/volume/csi/{id}/problems",
    name="readVolumeProblems",
    need=Need(READ_VOLUME),
    summary="What is wrong with a volume now: its mounts, its nodes, its plugin",
    answer=list[ProblemView],
    parameters=(NAMESPACE, *READS),
    statuses=(404,),
    ask=lambda call: ReadProblems(call.query.namespace, call.path_id("missing volume ID")),
    blocking=False,
)
