"""`volume move` tells a slow service from a failing one when its time is over."""

import pytest

from tests.core.standbys import KEY, claim, leave, running
from volstore.core.standbys.commands import MoveVolume
from volstore.core.standbys.rows import Standing
from volstore.core.standbys.standing import ReportStanding


@pytest.mark.parametrize(
    ("is_failing", "code", "words"), [(False, 0, "has the volume, but it is locked"), (True, 1, "the time is over")]
)
async def test_only_a_failing_service_fails_the_move(registries, cli, is_failing, code, words):
    machine = running()
    machine.done(MoveVolume(*KEY, "b"))
    leave(machine, "a")
    machine.done(claim("b"))
    machine.done(ReportStanding(*KEY, "b", "run", Standing(unready="it is locked", is_failing=is_failing)))
    registry, url = await registries()
    registry._machine.load(list(machine.state.capture().chunks()))()
    result = await cli("volume", "move", "--address", url, "--wait", "1ms", "v", "b")
    assert result.code == code, result
    assert words in result.stderr
