"""Before level 11, a plugin's declarations change no command."""

from tests.registry.core.nodes.declaring import ALL, VOLUME, cluster
from volstore.registry.core.joining.storage_class import AddStorageClass
from volstore.registry.core.lifecycle.disks.sizes import shrink_refusal
from volstore.registry.core.store import levels


def test_beside_servers_of_the_release_a_declaration_changes_no_command():
    machine = cluster(ALL, level=levels.DECLARED_PROPERTIES - 1)
    assert machine.do(AddStorageClass("p")).status == 409
    assert shrink_refusal(machine.state, VOLUME, 2**30).status == 409
