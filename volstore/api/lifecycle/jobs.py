"""The endpoints that begin jobs on volumes (volstore/core/lifecycle/jobs.py)."""

from __future__ import annotations

from volstore.api.lifecycle.operations import DETACH, Waiting
from volstore.api.lifecycle.volumes import WRITES, BegunView, answer, may_change
from volstore.api.volumes.endpoints import MISSING_ID
from volstore.core.lifecycle.jobs import BeginJob
from volstore.core.rules import operations_in
from volstore.http import toolkit as http


def job_endpoint(kind: str, summary: str) -> http.Write:
    """Make the endpoint `PUT /v1/volume/csi/{id}/KIND`, which begins a job without parameters and waits for its end."""

    async def begin(call: http.Call) -> http.Reply:
        waiting = Waiting(call)
        done = await http.commit(call, BeginJob(kind, call.query.namespace, call.path_id(MISSING_ID)))
        ids = operations_in(done.outcome)
        await waiting.succeeded(ids)
        return answer(call, BegunView(waiting.views(ids)))

    return http.Write(
        route=f"PUT /v1/volume/csi/{{id}}/{kind}",
        name=f"{kind}Volume",
        before_body=may_change,
        denial=WRITES,
        summary=summary,
        answer=BegunView,
        parameters=(http.NAMESPACE, DETACH, http.WAIT),
        statuses=(404, 409, 502),
        reply=begin,
    )
