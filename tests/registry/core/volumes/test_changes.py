"""Which registers of an existing volume write nothing, and which may change its name and its parameters."""

import pytest
from msgspec.structs import replace

from tests.registry.core.kept.conftest import Site
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import Machine, fingerprint, volume
from tests.registry.core.volumes.helpers import FULL, ZONE_A, but
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.claims.rows import READY_TO_FREE
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.lifecycle.commands import CreateVolumes, RegisterAndExpand
from volstore.registry.core.nodes.plugin_commands import RegisterPlugin
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.merging import moves_kept_secrets
from volstore.registry.core.volumes.registration import NO_CONTEXT, NO_PARAMETERS
from volstore.registry.core.volumes.rows import MountOptions

KEY = "default", "v"
TOP_LEVEL = but(FULL, requested_capabilities=(), access_mode="single-node-writer", attachment_mode="file-system")
SPELLINGS = pytest.mark.parametrize("given", [FULL, TOP_LEVEL], ids=["capabilities", "top-level"])


def registered(given=FULL, level=15):
    machine = Machine(level)
    machine.report("n1")
    machine.done(RegisterVolumes((given,)))
    machine.fsm.take_events()
    return machine


@SPELLINGS
@pytest.mark.parametrize("kind", [RegisterVolumes, RegisterAndExpand])
def test_the_same_definition_moves_no_index_and_leaves_no_trace(given, kind):
    machine = registered(given)
    command = RegisterWithFacts(kind((given,), failover={KEY: "manual"}), {KEY: {"protected": "true"}})
    machine.done(command)
    machine.report("n1", node_plugins={"p": fingerprint(provider_version="2.0")})
    machine.fsm.take_events()
    state, row, index = machine.state, machine.volume("v"), machine.state.index
    history = state.recorder.table.changes(KEY)
    machine.done(command)
    assert machine.volume("v") is row
    assert (machine.fsm.take_events(), state.recorder.table.changes(KEY)) == ([], history)
    assert not state.volume_changed_since(*KEY, index)


def test_below_level_15_the_same_definition_moves_the_index():
    machine = registered(level=14)
    machine.done(RegisterVolumes((FULL,)))
    assert machine.volume("v").modify_index == machine.state.index


@pytest.mark.parametrize(
    "command",
    [
        RegisterVolumes((but(FULL, secrets={"password": "new"}),)),
        RegisterVolumes((but(FULL, mount_options=MountOptions("ext4", ("ro",))),)),
        RegisterVolumes((but(FULL, capacity=7 * 10**9),)),
        RegisterVolumes((TOP_LEVEL,)),
        RegisterVolumes((FULL,), failover={KEY: "manual"}),
        RegisterWithFacts(RegisterVolumes((FULL,)), {KEY: {"protected": "true"}}),
    ],
)
def test_any_change_moves_the_index_and_only_that_of_its_volume(command):
    machine, other = registered(), but(FULL, id="w", external_id="other")
    index = machine.done(RegisterVolumes((other,))).index
    if isinstance(command, RegisterVolumes):
        command = replace(command, volumes=(*command.volumes, other))
    machine.done(command)
    assert [machine.volume(id).modify_index for id in "vw"] == [machine.state.index, index]


def test_a_volume_learns_its_provider_without_a_change():
    machine = Machine()
    machine.done(RegisterPlugin("p"))
    index = machine.register(volume()).index
    machine.report("n1")
    machine.register(volume())
    assert (machine.volume("v").provider, machine.volume("v").modify_index) == ("ebs", index)


@SPELLINGS
def test_an_unused_volume_takes_another_name_and_other_parameters(given):
    machine = registered(given)
    machine.done(RegisterVolumes((but(given, name="new", parameters={"type": "gp3"}),)))
    row = machine.volume("v")
    assert (row.name, row.parameters, row.external_id, row.secrets) == ("new", {"type": "gp3"}, "ext", FULL.secrets)


@SPELLINGS
@pytest.mark.parametrize(("level", "left"), [(14, [FULL.context, FULL.parameters]), (15, [{}, {}])])
def test_context_and_parameters_are_removed_on_request(given, level, left):
    machine, bare = registered(given, level), but(given, context={}, parameters={}, secrets={})
    command = RegisterVolumes((bare,), keep_secrets=True, empty={KEY: (NO_CONTEXT, NO_PARAMETERS)})
    assert moves_kept_secrets(machine.state, bare, command) == (level == 15)
    machine.done(command)
    assert [machine.volume("v").context, machine.volume("v").parameters] == left


def spelled(top_level, **fields):
    modes = {"access_mode": "single-node-writer", "attachment_mode": "file-system", "requested_capabilities": ()}
    return wanted(**(modes if top_level else {}), **fields)


@pytest.mark.parametrize("top_level", [False, True])
@pytest.mark.parametrize(
    ("fields", "empty"), [({"name": "new"}, ()), ({"parameters": {"a": "2"}}, ()), ({}, (NO_PARAMETERS,))]
)
def test_a_volume_is_in_use_until_its_node_has_given_the_disk_up(top_level, fields, empty):
    site = Site()
    site.done(RegisterVolumes((spelled(top_level, external_id="old", parameters={"a": "1"}),)))
    change = RegisterVolumes((spelled(top_level, **fields),), empty={KEY: empty})
    assert site.take().status == 200
    assert "claimed by allocation a1" in site.do(change).text
    site.claim("v")  # The claim is gone, and the attachment is still there.
    assert "node n1 has its disk attached" in site.do(change).text


@pytest.mark.parametrize("top_level", [False, True])
def test_a_created_disk_can_be_renamed_and_stays_described_as_it_was_made(top_level):
    site = Site()
    before = site.create(parameters={"a": "1"})
    assert site.take().status == 200
    site.done(ReleaseClaim(*KEY, "a1", READY_TO_FREE))
    site.hosts_report()
    for fields, empty, words in (
        ({"parameters": {"a": "2"}}, (), "its disk was created with the present parameters"),
        ({"clone_id": "other"}, (), "clone ID cannot be updated"),
        ({}, (NO_PARAMETERS,), "its disk was created here"),
    ):
        assert words in site.do(RegisterVolumes((spelled(top_level, **fields),), empty={KEY: empty})).text
    renamed = spelled(top_level, name="new", topologies=ZONE_A.required)
    site.done(RegisterVolumes((renamed,), empty={KEY: ("context", "parameters")}))
    row = site.volume("v")
    assert (row.name, row.external_id) == ("new", before.external_id)
    assert (row.parameters, row.topologies, row.context) == (before.parameters, before.topologies, before.context)
    assert site.do(CreateVolumes((wanted("w", name="v"),))).status == 409  # The driver still knows the disk as "v".
    assert site.create("x", name="new").external_id != row.external_id


def test_a_create_with_another_name_is_no_rename():
    site = Site()
    site.create()
    outcome = site.do(CreateVolumes((wanted(name="second"),)))
    assert (outcome.status, site.volume("v").name) == (409, "v")
    assert "a new disk needs another ID" in outcome.text
