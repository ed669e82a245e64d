"""The page of fields names what the code accepts. The page is written by hand, because the code has no texts for it."""

from tests.docs.tables import names, rows
from volstore.formats.hcl import class_file, volume_file
from volstore.registry.api import classes
from volstore.registry.api.volumes import body
from volstore.registry.core.claims import rules
from volstore.registry.core.classes.commands import planned
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import ACCESS_MODES_TODAY, READER_AS_INIT_WRITES, SINGLE_NODE_MODES

PAGE = "reference/fields.md"


def fields(title):
    """The pairs of a field's name in files and its name in the API, which is "" if the API lacks the field."""
    return sorted(
        pair
        for in_files, in_api, *_ in rows(PAGE, title)
        for pair in zip(names(in_files), names(in_api) or [""], strict=True)
    )


def test_the_fields_of_a_volume():
    of_api = body.VOLUME.schema()["properties"]
    read = [(name, api_name if api_name in of_api else "") for name, (api_name, _) in volume_file.VOLUME.items()]
    assert fields("Fields of a volume") == sorted(read)
    assert set(of_api) <= {api_name for _, api_name in read}


def test_the_fields_of_a_class():
    read = [(name, api_name) for name, (api_name, _) in class_file._CLASS.items()]
    assert fields("Fields of a class") == sorted(read)
    assert set(classes.BODY.members) == {"Name", *(api_name for _, api_name in read)}


def test_the_defaults_of_a_class():
    stored = classes.class_view(planned(State(), classes.class_command(name="c", plugin_id="p")))
    (capability,) = stored.capabilities
    said = {names(first)[0]: default for first, *_, default in rows(PAGE, "Fields of a class")}
    assert names(said["capability"]) == [capability.access_mode, capability.attachment_mode]
    for name in ("failover", "protected", "delete_on_remove"):
        assert said[name] == f"`{str(getattr(stored, name)).lower()}`", name


def test_the_access_modes():
    writers = {
        **dict.fromkeys(rules.READER_ONLY_MODES, "none"),
        **dict.fromkeys(rules._ONE_WRITER, "one allocation"),
        **dict.fromkeys(rules._WRITERS_OF_ANY_JOB, "any"),
    }
    assert sorted(rows(PAGE, "Access modes")) == sorted(
        [f"`{mode}`", "one" if mode in SINGLE_NODE_MODES else "any", writers.get(mode, "the allocations of one job")]
        for mode in ACCESS_MODES_TODAY
        if mode != READER_AS_INIT_WRITES
    )
