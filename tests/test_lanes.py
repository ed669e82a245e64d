"""No test is lost or repeated between the two queues."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from tests.lanes import Lanes


@pytest.mark.parametrize(("waiting", "computing"), [(3, 20), (20, 3)])
def test_each_kind_begins_at_once_and_each_test_runs_once(
    waiting: int, computing: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.lanes.CORES", 1)
    tests = [f"tests/process/a::{n}" for n in range(waiting)] + [f"tests/new/a::{n}" for n in range(computing)]
    lanes = Lanes(Mock(getvalue=lambda name: ["2*popen"]), Mock())
    sent: dict[Mock, list[int]] = {Mock(shutting_down=False): [] for _ in range(2)}
    for node, own in sent.items():
        node.send_runtest_some = own.extend
        lanes.add_node(node)
        lanes.add_node_collection(node, tests)
    lanes.schedule()
    assert [own[0] for own in sent.values()] == [waiting, 0]
    done = []
    while any(sent.values()):
        for node, own in sent.items():
            if own:
                done.append(own.pop(0))
                lanes.mark_test_complete(node, done[-1])
    assert sorted(done) == list(range(len(tests)))
    assert not lanes.has_pending
