"""Which command lines name a service's volume. tests/hosts/test_run_containers.py has the real engines."""

import shlex

import pytest

from volstore.run.clients import volume_named_in


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("docker run --rm -v db:/data image", "db"),
        ("/usr/bin/docker container run -itv other:/other --volume=wal:/wal:z image", "wal"),
        ("podman run --mount type=volume,source=db,dst=/data image", "db"),
        ("docker run --mount=src=db,dst=/data,volume-driver=volstore image", "db"),
        ("docker run --name db -v /srv/db:/db -v db2:/data -v db.read-only:/old db", ""),
        ("docker exec app tool -v db", ""),
        ("tool run -v db:/data image", ""),
        ("", ""),
    ],
)
def test_a_client_names_a_volume_only_as_the_source_of_a_mount(command, expected):
    assert volume_named_in(shlex.split(command), ("db", "wal")) == expected
