"""Which command lines name a service's volume. tests/real_hosts/test_run_containers.py has the real engines."""

import shlex

import pytest

from volstore.hosts.run.containers.clients import volume_named_in, without_unsafe_policy


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("docker run --rm -v db:/data image", "db"),
        ("/usr/bin/docker container run -itv other:/other --volume=wal:/wal:z image", "wal"),
        ("podman run --mount type=volume,source=db,dst=/data image", "db"),
        ("docker run --mount=src=db,dst=/data,volume-driver=volstore image", "db"),
        ("docker run --name db -v /srv/db:/db -v db2:/data -v db.read-only:/old db", ""),
        ("docker run image tool -v db", ""),
        ("docker exec app tool -v db", ""),
        ("tool run -v db:/data image", ""),
        ("", ""),
    ],
)
def test_a_client_names_a_volume_only_as_the_source_of_a_mount(command, expected):
    assert volume_named_in(shlex.split(command), ("db", "wal")) == expected


@pytest.mark.parametrize(
    "expected",
    [
        "docker run -d --restart always -v /srv/db:/data --restart=no image --name db",
        "podman container run --restart=on-failure --name=db -v db:/data --restart=no -- image",
        "docker run --restart always --name db -v /srv/db:/data image",
        "podman run --restart always --name db -v /srv/db:/data --restart=no image",
        "podman run --restart on-failure --name db -v /srv/db:/data image",
        "docker run -v db:/data image --restart always",
        "docker run --restart no -v db:/data image",
        "tool run --restart always image",
    ],
)
def test_a_policy_is_turned_off_only_if_it_could_bring_back_an_earlier_turns_container(expected):
    typed = expected.replace(" --restart=no", "")
    assert without_unsafe_policy(typed.split(), ["db"]) == expected.split()
