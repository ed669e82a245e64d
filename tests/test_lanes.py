"""No test is lost or repeated between the two queues."""

from __future__ import annotations

from functools import partial
from unittest.mock import Mock

import pytest

from tests.lanes import Lanes


@pytest.mark.parametrize("folder", ["process", "cli"])
@pytest.mark.parametrize(("waiting", "computing"), [(3, 20), (20, 3)])
def test_the_kinds_begin_in_their_order_and_each_test_runs_once(
    folder: str, waiting: int, computing: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.lanes.CORES", 1)
    tests = [f"tests/{folder}/a::{n}" for n in range(waiting)] + [f"tests/new/a::{n}" for n in range(computing)]
    lanes = Lanes(Mock(getvalue=lambda name: ["2*popen"]), Mock())
    sent: dict[Mock, list[int]] = {Mock(shutting_down=False): [] for _ in range(2)}
    for node, own in sent.items():
        node.send_runtest_some = own.extend
        node.shutdown = partial(setattr, node, "shutting_down", True)
        lanes.add_node(node)
        lanes.add_node_collection(node, tests)
    lanes.schedule()
    assert [own[0] for own in sent.values()] == [0, 1 if folder == "process" else waiting]
    done = []
    while any(sent.values()):
        for node, own in sent.items():
            if own:
                done.append(own.pop(0))
                lanes.mark_test_complete(node, done[-1])
    assert sorted(done) == list(range(len(tests)))
    assert not lanes.has_pending
