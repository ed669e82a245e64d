"""Which containers the node agent stops for lack of a volume, and when it starts them. tests/real_hosts has real
engines."""

from types import SimpleNamespace

import pytest

from volstore.hosts.node.holds import bare_containers, hold_starters
from volstore.hosts.node.holds.bare_containers import BareContainers, bare_points
from volstore.linux.engines import containers
from volstore.linux.engines.containers import Container
from volstore.linux.mounts import mount_points, mountinfo
from volstore.linux.mounts.mountinfo import Mount, MountTable


def mount(device, root, point):
    return Mount(device, root, point, frozenset(), "ext4", False)


ROOT, VOLUME, BARE = mount("8:1", "/", "/"), mount("8:2", "/", "/srv/db"), mount("8:1", "/srv/db", "/data")


@pytest.fixture
def host(monkeypatch):
    host = SimpleNamespace(table=[ROOT], inside=[BARE], runs=True, has_policy=True, has_files=False, deeds=[])

    async def stop(container):
        host.runs = False
        host.deeds.append("stop")

    async def start(engine, names):
        host.runs, host.inside = True, [VOLUME._replace(point="/data")]
        host.deeds.append("start")

    def answering(answer):
        async def ask(*_):
            return answer()

        return ask

    async def in_child_at(path, function):
        return host.has_files if function is bare_containers._own_files else function(path)

    running = SimpleNamespace(container=Container("docker", "1"))
    monkeypatch.setattr(containers, "every", lambda: [running] * host.runs)
    monkeypatch.setattr(containers, "all_mounts", lambda _: host.inside)
    monkeypatch.setattr(mountinfo, "read", lambda: MountTable(host.table))
    monkeypatch.setattr(mount_points, "as_written", set)
    monkeypatch.setattr(bare_containers.user_path, "in_child_at", in_child_at)
    monkeypatch.setattr(hold_starters, "stop_container", stop)
    monkeypatch.setattr(hold_starters, "start_containers", start)
    monkeypatch.setattr(hold_starters, "has_restart_policy", answering(lambda: host.has_policy))
    monkeypatch.setattr(hold_starters, "lacking_folders", answering(list))
    return host


@pytest.mark.parametrize(
    ("inside", "is_bare"),
    [
        ([BARE], True),
        ([BARE._replace(root="/srv/db/sub")], True),
        ([BARE._replace(root="/srv/db2")], False),
        ([BARE._replace(root="/srv")], False),
        ([BARE._replace(device="8:2")], False),
        ([BARE, VOLUME._replace(point="/data")], False),
    ],
)
def test_only_the_directory_under_the_mount_is_bare(host, inside, is_bare):
    host.inside = inside
    assert bool(bare_points(None, MountTable([ROOT, VOLUME]), ["/srv/db"])) is is_bare


@pytest.mark.parametrize(
    ("has_policy", "has_files", "before", "after"),
    [(True, False, ["stop"], ["start"]), (False, False, ["stop"], []), (True, True, [], ["stop", "start"])],
)
async def test_a_later_node_agent_starts_the_container_after_the_mount(
    host, tmp_path, has_policy, has_files, before, after
):
    host.has_policy, host.has_files = has_policy, has_files
    await BareContainers(tmp_path / "stopped", lambda: ["/srv/db"]).look()
    assert host.deeds == before
    host.table, later = [ROOT, VOLUME], BareContainers(tmp_path / "stopped", lambda: ["/srv/db"])
    for _ in range(2):
        await later.look()
    assert host.deeds == before + after


async def test_a_mount_point_below_a_link_is_known_by_both_its_names(host, tmp_path, monkeypatch):
    written, real, asked = f"{tmp_path}/link/db", f"{tmp_path}/disk/db", []

    async def lacking_folders(engine, paths):
        asked.append(paths)

    (tmp_path / "link").symlink_to("disk")
    monkeypatch.setattr(mount_points, "as_written", lambda: {written})
    monkeypatch.setattr(hold_starters, "lacking_folders", lacking_folders)
    host.inside, watch = [BARE._replace(root=real)], BareContainers(tmp_path / "stopped", list)
    await watch.look()
    assert (host.deeds, asked) == (["stop"], [])
    host.table = [ROOT, VOLUME._replace(point=real)]
    await watch.look()
    assert (host.deeds, asked[0]) == (["stop", "start"], {written, real})
