"""Which stopped containers are started again, and which paths stay sealed."""

import pytest

from volstore.hosts.node.holds import hold_stop
from volstore.hosts.node.holds.hold_starters import should_run
from volstore.linux.mounts import mount_points

EARLY, LATE, NEVER = "2020-01-01T00:00:00.123456789Z", "2040-01-01T01:00:00+01:00", "0001-01-01T00:00:00Z"
REFUSED = "error while mounting volume '': VolumeDriver.Mount: the registry can't be asked"
ID = "ab" * 32


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        (("docker", "unless-stopped", "exited", EARLY, REFUSED), True),
        (("docker", "always", "exited", EARLY, ""), False),
        (("docker", "always", "exited", EARLY, "port is already allocated"), False),
        (("docker", "no", "exited", EARLY, REFUSED), False),
        (("docker", "always", "created", NEVER, REFUSED), False),
        (("docker", "always", "running", EARLY, REFUSED), False),
        (("podman", "always", "exited", EARLY, ""), True),
        (("podman", "always", "exited", LATE, ""), False),
        (("podman", "on-failure", "exited", EARLY, ""), False),
        (("podman", "on-failure", "exited", LATE, "mounting volume"), True),
    ],
)
def test_only_containers_that_were_meant_to_run_are_started(facts, expected):
    assert should_run(*facts, booted=1.8e9) is expected


@pytest.mark.parametrize(
    ("cgroup", "engine"),
    [
        (f"0::/docker/{ID}", "docker"),
        (f"0::/system.slice/docker-{ID}.scope", "docker"),
        (f"0::/machine.slice/libpod-{ID}.scope/container", "podman"),
        (f"0::/system.slice/db.service/libpod-payload-{ID}", "podman"),
        (f"0::/machine.slice/libpod-conmon-{ID}.scope", None),
        ("0::/system.slice/docker.service", None),
    ],
)
def test_a_container_is_known_by_its_cgroup(monkeypatch, cgroup, engine):
    monkeypatch.setattr(hold_stop, "cgroup_of", lambda pid: f"{cgroup}\n")
    assert hold_stop.container_of(2) == (engine and (engine, ID))


def test_mount_points_come_from_fstab_and_from_units(tmp_path):
    (tmp_path / "link").symlink_to("/srv")
    (tmp_path / "fstab").write_bytes(
        b"# old /srv/old volstore _netdev\r\n\n"
        b"db1\t/srv/my\\040db/ volstore _netdev 0 0\r\n"
        b"/dev/sda /srv/\xe4 ext4 defaults\n"
        b"db2 %s/link/two volstore _netdev" % bytes(tmp_path)
    )
    (tmp_path / "srv-a.mount").write_text("[Mount]\r\nWhat=volstore:a\r\nWhere = /srv/a\r\nType=volstore\r\n")
    (tmp_path / "srv-b.mount").write_text("[Mount]\nWhere=/srv/b\n#Type=volstore\nType=nfs\n")
    assert mount_points.configured(tmp_path / "fstab", [tmp_path]) == {"/srv/my db", "/srv/two", "/srv/a"}
    assert mount_points.configured(tmp_path / "none", [tmp_path / "none"]) == set()
