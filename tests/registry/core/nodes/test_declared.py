"""The servers believe of a plugin what its controllers have declared, and nothing that its name suggests."""

import pytest

from tests.registry.core.nodes.declaring import ALL, VOLUME, ZFS, cluster
from volstore.protocol.plugin_properties import Properties, read
from volstore.registry.api.kept.snapshot_survival import snapshots_survive
from volstore.registry.core.joining.storage_class import AddStorageClass
from volstore.registry.core.lifecycle.disks.sizes import shrink_refusal


@pytest.mark.parametrize(
    ("declarations", "counts"), [([ALL, ALL], True), ([Properties()], False), ([ALL, Properties()], False)]
)
def test_a_promise_counts_if_every_controller_has_made_it(declarations, counts):
    machine = cluster(*declarations)
    assert snapshots_survive(machine.state, VOLUME) == counts
    assert (shrink_refusal(machine.state, VOLUME, 2**30) is None) == counts
    machine.do(AddStorageClass("p"))
    assert [row.default_size for row in machine.state.classes] == [4096] * counts


def test_the_plugins_of_the_release_keep_their_promises_although_they_declare_nothing():
    machine = cluster(Properties(), provider="lvm.csi.volstore")
    assert snapshots_survive(machine.state, VOLUME)
    machine.done(AddStorageClass("p"))
    assert machine.state.classes.get("p").default_size == 2**30


@pytest.mark.parametrize("size", ["", "-1", "1e9", "\N{ARABIC-INDIC DIGIT THREE}", "9" * 19])
def test_a_value_that_cant_be_read_is_no_declaration(size):
    assert read({"default_size": size, "keeps_snapshots": "yes", "host_key": "a\nb"}, "", ZFS) == Properties()
