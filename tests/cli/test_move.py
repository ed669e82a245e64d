"""`volume move` tells a slow service from a failing one when its time is over."""

from types import SimpleNamespace

import pytest

from tests.registry.core.standbys import KEY, claim, leave, running
from volstore.cli.attachments.standbys import _standby
from volstore.registry.core.standbys.commands import MoveVolume
from volstore.registry.core.standbys.rows import Standing
from volstore.registry.core.standbys.standing import ReportStanding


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


@pytest.mark.parametrize(("names", "expected"), [(["a", "b"], "a"), (["b"], "a1b2")])
def test_the_name_of_another_node_is_not_the_beginning_of_a_standbys_id(names, expected):
    client = SimpleNamespace(get=lambda path: [{"Name": name} for name in names])
    assert _standby(client, [{"NodeID": "a1b2", "NodeName": "b"}], "a") == expected
