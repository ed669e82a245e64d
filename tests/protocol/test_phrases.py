"""The messages of released programs are still recognised. The texts here are those of version 0.4.0."""

import pytest

from cluster.member import lost_logs
from volstore.protocol import phrases


@pytest.mark.parametrize(
    ("error", "is_held"),
    [
        ("it is in use by volstore run at /srv/db", True),
        ("it is in use by a container (mount 0123456789ab), volstore run", True),
        ("it is in use by the mount at /srv/db", False),
        ("/srv/volstore run is busy", False),
    ],
)
def test_the_hold_of_a_service_is_recognised(error, is_held):
    assert phrases.is_held_by_run(error) == is_held


@pytest.mark.parametrize("advice", ["it is being unmounted there", "it is about to be released"])
def test_a_claim_that_ends_is_recognised(advice):
    assert phrases.is_leaving(f"volume in use: db1: container db on a (since 12:00; {advice})")


def test_the_errors_of_a_backup_target_are_recognised():
    assert phrases.WRONG_PASSWORD in "on node a: wrong password: /b is a backup target that has another one"
    assert phrases.NO_CATALOGUE in "on node a: /b is no backup target: it lacks the catalogue volstore/."


def test_the_log_uses_the_phrase_that_drills_wait_for():
    assert phrases.WENT_BACK in lost_logs.WENT_BACK
