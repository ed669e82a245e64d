"""Problems as the API shows them, and the endpoint for those of one volume."""

from __future__ import annotations

import time
from functools import partial
from itertools import islice

from volstore.api.common.resource import immediate
from volstore.api.common.views import View
from volstore.core.attachments.problems import Problem, of_volume
from volstore.core.state import State
from volstore.http.auth.rights import READ_VOLUME, Need
from volstore.http.json.parameters import NAMESPACE, READS
from volstore.http.server.declaration import NotFound, Read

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


def _problems(namespace: str, id: str, state: State) -> list[ProblemView]:
    volume = state.volume(namespace, id)
    if volume is None:
        raise NotFound("volume not found")
    found = islice(of_volume(state, volume, time.time_ns()), MOST)
    return [problem_view(one) for one in found]


READ = Read(
    route="GET /v1/volume/csi/{id}/problems",
    name="readVolumeProblems",
    need=Need(READ_VOLUME),
    summary="What is wrong with a volume now: its mounts, its nodes, its plugin",
    answer=list[ProblemView],
    parameters=(NAMESPACE, *READS),
    statuses=(404,),
    ask=lambda call: immediate(partial(_problems, call.query.namespace, call.path_id("missing volume ID"))),
    blocking=False,
)
