"""The register of level 1, where it differs from the current one."""

import pytest

from tests.registry.core.legacy.machine import machine_with_plugin
from tests.registry.core.machine import claim, fingerprint, volume
from volstore.registry.core.volumes.rows import Capability, Volume

WRITER = Capability("single-node-writer", "block-device")
READER = Capability("multi-node-reader-only", "file-system")


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"external_id": "b"}, 'its external ID cannot be updated from "ext-v" to "b"'),
        ({"plugin_id": "q"}, 'its plugin cannot be updated from "p" to "q"'),
    ],
)
def test_a_field_that_names_the_storage_of_a_volume_cannot_be_updated(change: dict[str, str], words: str) -> None:
    machine = machine_with_plugin()
    machine.report("n2", node_plugins={"q": fingerprint()})
    machine.register(volume())
    before = machine.volume("v")
    outcome = machine.register(volume(**change))
    assert outcome.status == 409
    assert outcome.text.startswith(f"volume exists: v: {words}; ")
    assert machine.volume("v") is before


def test_a_volume_whose_plugin_changed_its_provider_cannot_be_updated() -> None:
    machine = machine_with_plugin()
    machine.register(volume())
    machine.report("n1", node_plugins={"p": fingerprint(provider="other")})
    outcome = machine.register(volume())
    assert (outcome.status, outcome.text) == (
        409,
        'volume exists: v: its provider cannot be updated from "ebs" to "other"; deregister the volume first',
    )


@pytest.mark.parametrize("mode", [0, 1, 2])
def test_a_volume_in_use_cannot_be_updated_and_the_refusal_names_who_holds_it(mode: int) -> None:
    machine = machine_with_plugin()
    machine.register(volume())
    machine.claim("v", claim("alloc1", "n1", mode))
    outcome = machine.register(volume())
    assert (outcome.status, outcome.text) == (
        409,
        "volume exists: v: cannot be updated while in use by allocation alloc1 (job web, node n1, "
        "since 1970-01-01T00:00:00Z; free it with: volstore volume detach v n1)",
    )


def test_a_refusal_names_at_most_three_holders() -> None:
    machine = machine_with_plugin()
    machine.register(volume())
    machine.claim("v", *(claim(f"a{number}") for number in range(5)))
    text = machine.register(volume()).text
    assert [f"allocation a{number} " in text for number in range(5)] == [True, True, True, False, False]
    assert text.endswith("volstore volume detach v n1) and 2 more")


@pytest.mark.parametrize(
    ("given", "modes", "capabilities"),
    [
        (
            volume(),
            ("multi-node-single-writer", "file-system"),
            (Capability("multi-node-single-writer", "file-system"),),
        ),
        (
            Volume(id="v", plugin_id="p", requested_capabilities=(WRITER, READER)),
            ("single-node-writer", "block-device"),
            (WRITER, READER),
        ),
        (volume(requested_capabilities=(WRITER,)), ("multi-node-single-writer", "file-system"), (WRITER,)),
        (
            volume(access_mode="", requested_capabilities=(WRITER,)),
            ("single-node-writer", "file-system"),
            (WRITER,),
        ),
    ],
)
def test_modes_and_capabilities_are_made_of_each_other(
    given: Volume, modes: tuple[str, str], capabilities: tuple[Capability, ...]
) -> None:
    machine = machine_with_plugin()
    assert machine.register(given).status == 200
    stored = machine.volume("v")
    assert ((stored.access_mode, stored.attachment_mode), stored.requested_capabilities) == (modes, capabilities)


@pytest.mark.parametrize(
    ("changes", "text"),
    [
        ({"access_mode": "single-node-multi-writer"}, "multi-node-single-writer, multi-node-multi-writer"),
        ({"capacity": -5}, "Capacity is -5: it is a number of bytes, at least 0"),
        ({"requested_capacity_min": 2, "requested_capacity_max": 1}, "Min 2 is greater than RequestedCapacityMax 1"),
    ],
)
def test_a_malformed_volume_is_refused_in_the_words_of_level_1(changes, text):
    outcome = machine_with_plugin().register(volume(**changes))
    assert (outcome.status, outcome.text.endswith(text)) == (400, True)
