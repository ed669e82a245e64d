"""Jobs and deletes in the logs of earlier levels."""

import pytest

from tests.registry.core.lifecycle.fleet import Fleet
from tests.registry.core.lifecycle.helpers import BY_NAME, DELETE, finish, of_class, refusal
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.cluster_commands import AdoptLevel
from volstore.registry.core.legacy.commands import BeginJob
from volstore.registry.core.store.levels import LEVEL


@pytest.mark.parametrize("kind", ["count", "backup", "delete"])
def test_the_retired_command_begins_nothing(kind):
    fleet = Fleet(level=11)
    fleet.create()
    assert fleet.do(BeginJob(kind, "default", "v")).text == f'validation: there is no kind of job named "{kind}"'


def test_volumes_that_the_release_put_into_one_directory_are_not_deleted():
    fleet = Fleet(level=9)
    fleet.done(PutClass(VolumeClass(name="fast", plugin_id="p", parameters={"subDir": BY_NAME})))
    finish(fleet, of_class("v")), finish(fleet, of_class("w"))
    fleet.done(AdoptLevel(LEVEL))
    assert "volume w lies in the same directory" in refusal(fleet.do(DELETE))
