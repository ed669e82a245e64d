"""The last reads of a drill."""

from unittest.mock import AsyncMock

import pytest

from volstore.drill.checks.final_state import read_finals
from volstore.drill.exchange import Answer, Exchange
from volstore.drill.targets.target import Access, TargetServer


@pytest.mark.parametrize("failure", [Answer(None, error="no connection", sent=False), Answer(503)])
@pytest.mark.parametrize("times", [2, 3])
async def test_a_busy_node_is_asked_three_times(failure: Answer, times: int, monkeypatch: pytest.MonkeyPatch) -> None:
    answers = [Answer(200, b'{"fsm_index": 1, "digest": "d"}'), *[failure] * times, Answer(200, b"[]")]
    monkeypatch.setattr(Exchange, "ask", AsyncMock(side_effect=answers))
    (final,) = await read_finals([TargetServer("s1", "http://s1")], Access(), "drill")
    assert bool(final.error) is (times == 3)
