"""Of two restores from the log that race for one disk, only the first brings its volume back."""

import pytest

from tests.registry.core.machine import Machine, volume
from volstore.registry.core.store import levels
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.registration import NO_OTHER_ID


def restore(id):
    return RegisterVolumes((volume(id, external_id="disk"),), if_exists=412, empty={("default", id): (NO_OTHER_ID,)})


@pytest.mark.parametrize(("level", "is_refused"), [(15, False), (levels.RESTORES_ADD_NO_ID, True)])
def test_the_applier_refuses_the_second_restore(level, is_refused):
    machine = Machine(level=level)
    machine.report("n1")
    machine.done(restore("first"))
    assert ("registered as volume first" in machine.do(restore("second")).text) == is_refused
    assert (machine.state.volume("default", "second") is None) == is_refused
    machine.register(volume("on-purpose", external_id="disk"))
