"""Refusals name the container, service or path behind a claim, and the command that its owner would run."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import release
from tests.registry.health.wording import claim, holding, shown
from volstore.protocol.volume_users import USED_BY, User, count_users, reported_users
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.health.wording import for_people

PG = User("container", "pg", engine="docker")
DEREGISTER = DeregisterVolume("default", "v")


def used_by(*users, **changes):
    machine = holding()
    stub = {USED_BY: [user.reported() for user in users]}
    machine.done(PutAllocationsAnywhere((replace(machine.state.allocation("a9"), stub=stub, **changes),)))
    return machine


@pytest.mark.parametrize(
    ("users", "named", "advice"),
    [
        ([PG], "container pg", "with: docker stop pg"),
        ([User("service", "pg.service", "/srv")], "service pg", "with: systemctl stop pg.service"),
        ([User("service", "", "/srv")], "volstore run at /srv", "stop that to free it"),
        ([User("fstab", path="/srv"), PG], "mount /srv, container pg", "with: umount /srv && docker stop pg"),
        ([User("mount", path="/a node n9 $x")], "mount /a node n9 $x", "with: volstore unmount '/a node n9 $x'"),
        ([User("container", "--all", engine="podman")], "container --all", "stop that to free it"),
        ([User("container", "pg", engine="reboot;")], "container pg", "stop that to free it"),
    ],
)
def test_a_refusal_names_the_user_and_how_to_end_it(users, named, advice):
    machine = used_by(*users)
    text = shown(machine, DEREGISTER)
    assert text.startswith(f"volume in use: v: claimed by {named} on web-9 (since ")
    assert text.endswith(f"{advice})")
    assert f"has it for {named}" in shown(machine, claim("a2"))


def test_no_command_is_advised_that_can_not_help():
    assert shown(used_by(PG, desired_status="stop"), DEREGISTER).endswith("it is about to be released)")
    machine = used_by(PG)
    release(machine, "a9")
    assert shown(machine, DEREGISTER).endswith("it is being unmounted there)")
    machine.done(SetNodeStatus("n9", "down"))
    assert shown(machine, DEREGISTER).endswith("again, or, if that host is off for good: volstore node fence -- web-9)")


def test_the_users_of_another_namespace_are_not_named():
    machine = used_by(PG)
    assert "pg" not in for_people(machine.state, machine.do(claim("a2")).text, "other")


@pytest.mark.parametrize(
    ("kinds", "number"),
    [("", 1), ("service", 1), ("container service", 1), ("container container service", 2), ("fstab service", 2)],
)
def test_a_service_is_no_further_user_beside_its_containers(kinds, number):
    assert count_users({USED_BY: [User(kind).reported() for kind in kinds.split()]}) == (0, number)


@pytest.mark.parametrize(("beside", "writers"), [("", 0), ("service", 1), ("container service", 1)])
def test_a_reading_container_is_no_writer_and_the_history_has_it_as_any_container(beside, writers):
    stub = {USED_BY: [User(kind).reported() for kind in ("reading-container", *beside.split())]}
    assert (count_users(stub), reported_users(stub)[0]) == ((1, writers), User("container"))
