"""The names of holds' users: found beside the mount, and shown by a real server."""

import asyncio
from types import SimpleNamespace

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.hosts.node.frontends.helpers import mount, run_hold, umount
from tests.hosts.node.helpers import one_host
from volstore.hosts.node.holds import hold_names, hold_starters, hold_stop
from volstore.hosts.node.holds.hold_store import Hold, HoldKey
from volstore.protocol.volume_users import HOLD_SUFFIX, User

CONTAINER = hold_stop.Container("docker", "c" * 64)


@pytest.mark.parametrize(
    ("starts_in_round", "name", "can_write", "expected"),
    [
        (2, "pg", True, User("container", "pg", engine="docker")),
        (2, "pg", False, User("reading-container", "pg", engine="docker")),
        (0, None, True, User("container", "c" * 12, engine="docker")),
        (99, "pg", True, User("container")),
    ],
)
def test_a_container_is_looked_for_until_it_runs_and_then_no_more(
    monkeypatch, starts_in_round, name, can_write, expected
):
    """Until the engine has named it, the container is still starting, and has the host's writable mounts."""
    key = HoldKey("container", "m", "default", "db")
    hold = Hold(key=key, boot_id="b", allocation_id=HOLD_SUFFIX, target="/t", directory="/t", origin=("", ""))
    searches, named, told = [], [], []

    async def search(table, base, targets):
        searches.append(targets)
        return {"/t": {CONTAINER: can_write or not named} if len(searches) > starts_in_round else {}}

    async def container_name(container):
        named.append(container)
        if name is None:
            raise hold_starters.NotAnswered("Docker has ended")
        return name

    monkeypatch.setattr(hold_stop, "containers_by_target", search)
    monkeypatch.setattr(hold_starters, "container_name", container_name)
    reconciler = SimpleNamespace(table=list, paths=SimpleNamespace(base="/"), plugins=SimpleNamespace(all=list))
    holds = SimpleNamespace(every=lambda: [hold], name_users=lambda allocation_id, users: told.append(users))
    names = hold_names.HoldNames(reconciler, holds)
    for _ in range(hold_names.TRIES + 2):
        asyncio.run(names.look())
    assert (told, len(searches)) == ([[expected]], min(starts_in_round + 2, hold_names.TRIES))


@needs_root
def test_the_servers_learn_who_comes_and_goes(fleet):
    host = one_host(fleet)
    first, second = host.user / "first", host.user / "second"

    def holder():
        return fleet.ask("GET", "/v1/volume/csi/db1/overview")["Overview"]["Holder"]

    assert mount(host, first)[0] == 0
    assert holder() == f"mount {first} on {host.name}"
    run_hold(host, Path=str(second))
    until(lambda: holder() == f"mount {first}, volstore run at {second} on {host.name}", host.text)
    assert umount(host, first)[0] == 0
    until(lambda: holder() == f"volstore run at {second} on {host.name}", host.text)
    run_hold(host, "end-hold", AtOnce=True)
    until(lambda: holder() == "", host.text)
