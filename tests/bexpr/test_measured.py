"""Random filters, with what Nomad 1.11.3 (go-bexpr 0.1.16) answered to each for its list of one job: `measured.jsonl`.

Its first line is the job, as far as the filters ask of it.
"""

import json
from operator import itemgetter
from pathlib import Path
from typing import Any

import pytest

from volstore.bexpr import EvaluationError, SyntaxFault, compile_filter
from volstore.bexpr.schema import (
    BOOL,
    DYNAMIC,
    INT,
    INT64,
    STRING,
    UINT64,
    Getter,
    Nullable,
    Record,
    Schema,
    Sequence,
    Table,
)

FIRST, *MEASURED = map(json.loads, (Path(__file__).parent / "measured.jsonl").read_text("utf-8").splitlines())


def record(name: str, *strings: str, **others: Schema) -> Record:
    shapes: dict[str, Schema] = {**dict.fromkeys(strings, STRING), **others}
    fields: dict[str, tuple[Schema, Getter]] = {field: (shape, itemgetter(field)) for field, shape in shapes.items()}
    return Record(fields, f"structs.{name}")


TASK = record(
    "Task", "Name", "Driver", "User", "KillSignal",
    Config=Table(DYNAMIC), Env=Table(STRING), Meta=Table(STRING), Leader=BOOL,
)  # fmt: skip
GROUP = record("TaskGroup", "Name", Count=INT, Tasks=Sequence(Nullable(TASK)), Meta=Table(STRING))
PERIODIC = record("PeriodicConfig", "Spec", "SpecType", "TimeZone", Enabled=BOOL, ProhibitOverlap=BOOL)
JOB = record(
    "Job", "Region", "Namespace", "ID", "ParentID", "Name", "Type", "Status",
    Priority=INT, AllAtOnce=BOOL, Stable=BOOL, Version=UINT64, SubmitTime=INT64, CreateIndex=UINT64,
    Datacenters=Sequence(STRING), Meta=Table(STRING),
    Constraints=Sequence(Nullable(record("Constraint", "LTarget", "RTarget", "Operand"))),
    TaskGroups=Sequence(Nullable(GROUP)),
    Periodic=Nullable(PERIODIC),
    Update=record("UpdateStrategy", MaxParallel=INT, AutoRevert=BOOL, Canary=INT),
)  # fmt: skip


def answered(text: str) -> dict[str, Any]:
    try:
        return {"found": compile_filter(text, JOB).begin()(FIRST["row"])}
    except SyntaxFault as fault:
        return {"syntax": str(fault)}
    except EvaluationError as error:
        return {"error": str(error)}


@pytest.mark.parametrize("measured", MEASURED, ids=itemgetter("filter"))
def test_a_filter_is_answered_as_nomad_answers_it(measured: dict[str, Any]) -> None:
    assert {"filter": measured["filter"], **answered(measured["filter"])} == measured
