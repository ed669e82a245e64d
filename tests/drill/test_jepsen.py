"""Histories for a foreign checker say what ours say: read back, they are judged the same."""

import json
import re
from pathlib import Path

import pytest

from tests.drill.checks.helpers import GOOD
from tests.drill.recorded import recorded
from volstore.drill.checks.history import writes
from volstore.drill.checks.linearizability import Operation, linearizable, register
from volstore.drill.checks.promises import operations_by_volume
from volstore.drill.jepsen import edn, main
from volstore.drill.record import Recording

_EVENT = re.compile(r"\{:process (\d+), :type :(invoke|ok|info), :f :(read|write), :value (nil|:absent|\".*\")\}")


def read_back(lines: list[str]) -> list[Operation]:
    """As Knossos reads them: a process does one thing at a time, and nothing after an `:info`."""
    asked: dict[str, tuple[int, str, str]] = {}
    gone: set[str] = set()
    found = []
    for at, line in enumerate(lines):
        event = _EVENT.fullmatch(line)
        assert event is not None, line
        process, kind, did, value = event.groups()
        assert process not in gone
        if kind == "invoke":
            assert process not in asked
            asked[process] = at, did, value
            continue
        start, begun, intended = asked.pop(process)
        assert begun == did
        assert intended == ("nil" if did == "read" else value)
        if kind == "info":
            gone.add(process)
        found.append(Operation(start, None if kind == "info" else at, *_meaning(did, value)))
    assert not asked
    return found


def _meaning(did: str, value: str) -> tuple[tuple[str, ...], object]:
    return (("read",), value) if did == "read" else (("write", value), True)


def test_a_real_drill_is_accepted_and_a_doctored_one_refused(tmp_path: Path) -> None:
    requests = recorded().requests
    with Recording(tmp_path / "requests.jsonl", {}) as recording:
        for request in requests:
            recording.note(request)
    assert main([str(tmp_path), str(tmp_path / "edn")]) == 0
    files = list((tmp_path / "edn").glob("*.edn"))
    assert {file.stem for file in files} == set(operations_by_volume(writes(requests), requests, ()))
    doctored = 0
    for file in files:
        lines = file.read_text().splitlines()
        assert linearizable(read_back(lines), register) is None
        reads = [at for at, line in enumerate(lines) if ':type :ok, :f :read, :value "' in line]
        if reads:
            lines[reads[-1]] = re.sub(r'"(.*)"', '"never written"', lines[reads[-1]])
            assert linearizable(read_back(lines), register) is not None
            doctored += 1
    assert doctored > 0


@pytest.mark.parametrize("history", [history for name, history in GOOD.items() if "comparison" not in name])
def test_a_history_that_is_linearizable_stays_so(history: list[Operation]) -> None:
    assert linearizable(read_back(list(edn(history))), register) is None


def test_an_operation_that_ends_before_another_begins_does_so_in_the_file() -> None:
    write, read = Operation(0, 1, ("write", "a"), True), Operation(2, 3, ("read",), None)
    assert linearizable(read_back(list(edn([write, read]))), register) is not None
    beside = Operation(1, 3, ("read",), None)
    assert linearizable(read_back(list(edn([write, beside]))), register) is None


def test_a_folder_without_a_recording_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([str(tmp_path), str(tmp_path)]) == 1
    assert "requests.jsonl" in capsys.readouterr().err
    (tmp_path / "requests.jsonl").write_text(json.dumps({"request": 1}))
    assert main([str(tmp_path), str(tmp_path)]) == 1
