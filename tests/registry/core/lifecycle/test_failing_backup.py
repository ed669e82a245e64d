"""The problem of a backup that keeps failing heads a notification, so it begins with the volume."""

from tests.registry.core.replicas.cluster import KEY
from tests.registry.core.replicas.saving import Saving
from volstore.registry.core.volume_backups.commands import BackUpVolume
from volstore.registry.health.volumes import operations


def test_the_text_names_the_volume_once_and_the_operation_last():
    site = Saving()
    id = site.done(BackUpVolume(*KEY)).text.split()[-1]
    for _ in range(operations.FAILURES):
        site.pass_(30)
        site.fail(id, "UNAVAILABLE")
    (problem,) = operations.of_all(site.state)
    assert problem.text == f"the backup of volume v failed 3 times: no (operation {id})"
