"""Volumes of a class: what they take from it, its limits, and who may make and delete them."""

import pytest

from tests.registry.core.classes.storage import Storage, create
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.callers import rights_of
from volstore.registry.core.acl.commands import PutAclPolicy
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.classes.commands import DeleteClass
from volstore.registry.core.commands import may
from volstore.registry.core.lifecycle.commands import DeleteVolume, ExpandVolume, TakeSnapshots, WantedSnapshot
from volstore.registry.core.lifecycle.rows import Root
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import Capability, MountOptions

GIB = 2**30


@pytest.fixture
def storage():
    made = Storage()
    made.done(PutNamespace("prod"))
    options = MountOptions("ext4", ("noatime",))
    fields = {"parameters": {"a": "b"}, "secrets": {"key": "hush"}, "mount_options": options, "owner": "999"}
    assert made.put_class(default_size=GIB, max_size=4 * GIB, **fields).status == 200
    return made


def test_a_volume_keeps_the_copy_that_it_got_of_its_class(storage):
    volume = storage.create("db")
    assert (volume.name, volume.plugin_id, volume.capacity) == ("db", "p", GIB)
    assert (volume.parameters, volume.secrets) == ({"a": "b"}, {"key": "hush"})
    assert volume.mount_options == MountOptions("ext4", ("noatime",))
    assert storage.state.lifecycle.disk_of(volume).root == Root("data", owner="999")
    storage.put_class(parameters={"a": "c"}, owner="70")
    assert storage.volume("db") == volume
    assert storage.state.lifecycle.disk_of(volume).root == Root("data", owner="70"), "only the disk's facts follow"


def test_a_block_device_has_no_root(storage):
    storage.put_class("raw", capabilities=(Capability("single-node-writer", "block-device"),))
    assert storage.state.lifecycle.disk_of(storage.create("db", "raw")).root is None


@pytest.mark.parametrize(
    ("command", "status", "fault"),
    [
        (create("db", "slow"), 404, "class not found: slow"),
        (create("db", namespace="prod"), 403, 'doesn\'t serve namespace "prod"'),
        (create("db", requested_capacity_min=4 * GIB + 1), 400, "4294967297 B, and the largest of class fast is 4 GiB"),
        (create("db", requested_capacity_max=5 * GIB), 400, "the largest of class fast"),
        (create("db", parameters={"endpoint": "x"}, plugin_id="q"), 400, "leave out: PluginID, Parameters"),
        (create("db", snapshot_id="foreign"), 404, 'has no snapshot "foreign"'),
        (create("db", clone_id="foreign"), 404, 'has no volume with the external ID "foreign"'),
    ],
)
def test_a_refused_create_begins_nothing(storage, command, status, fault):
    outcome = storage.do(command)
    assert (outcome.status, fault in outcome.text) == (status, True), outcome
    assert not storage.state.lifecycle.operations


def test_the_present_largest_size_bounds_an_expansion(storage):
    storage.create("db")
    assert storage.do(ExpandVolume("default", "db", 5 * GIB)).status == 400
    storage.put_class(max_size=5 * GIB)
    storage.done(ExpandVolume("default", "db", 5 * GIB))
    storage.work()
    assert storage.volume("db").capacity == 5 * GIB


def test_a_copy_is_as_large_as_its_source(storage):
    disk = storage.create("db", requested_capacity_min=2 * GIB).external_id
    storage.done(TakeSnapshots("default", (WantedSnapshot("db", "s"),)))
    storage.work()
    assert storage.create("clone", clone_id=disk).capacity == 2 * GIB
    assert storage.create("restored", snapshot_id=storage.snapshots()[0].id).capacity == 2 * GIB
    assert "its source has 2 GiB" in storage.do(create("small", clone_id=disk, requested_capacity_min=GIB)).text


def test_two_first_uses_get_one_disk(storage):
    first = storage.done(create("db", if_missing=True))
    assert storage.done(create("db", if_missing=True, requested_capacity_min=2 * GIB)).text == first.text
    storage.work()
    assert storage.done(create("db", if_missing=True)).text == ""
    assert len(storage.calls) == 1


def test_a_class_with_volumes_stays_and_keeps_its_plugin(storage):
    def refusals():
        return storage.do(DeleteClass("fast")).status, storage.put_class(plugin_id="q").status

    storage.done(create("db"))
    assert refusals() == (409, 409)
    storage.work()
    assert refusals() == (409, 409)
    storage.done(DeregisterVolume("default", "db"))
    assert refusals() == (200, 200)


def test_a_node_deletes_only_where_it_may_mount_and_the_class_allows_it(storage):
    def allowed(id):
        rights = rights_of(storage.state, Caller(node_secret_hash=b"n1"), 0)
        return may(storage.state, rights, DeleteVolume("default", id, despite_snapshots=True))

    storage.put_class("scratch", delete_on_remove=True)
    storage.create("db")
    storage.create("tmp", "scratch")
    assert [allowed("db"), allowed("tmp")] == [False, False]
    rules = 'namespace "default" { capabilities = ["csi-mount-volume"] }'
    storage.done(PutAclPolicy("node-n1", "", rules, parse_policy(rules)))
    assert [allowed("db"), allowed("tmp"), allowed("unknown")] == [False, True, False]


@pytest.mark.parametrize(
    ("flags", "serves"),
    [
        (("noatime",), "*"),
        (("nfsvers=4.1", "hard,timeo=600", "-o uid=1000", "--region eu-west-1", "compress=zstd:3"), "*"),
        (("noatime", "password=hush"), "default"),
        (("vers=3.0,pass=hush",), "default"),
        (("uid=0 secret=hush",), "default"),
        (("--access-key hush",), "default"),
        (("unheard_of=hush",), "default"),
    ],
)
def test_a_mount_flag_counts_as_a_secret_unless_it_is_known_to_be_harmless(storage, flags, serves):
    assert storage.put_class("share", mount_options=MountOptions(mount_flags=flags)).status == 200
    assert storage.state.classes.get("share").namespaces == (serves,)
