"""The recipe "Add a field to a row or a command" works as it is printed, and the field stays with its volume."""

import os
import re
import subprocess
import sys

import pytest

from tests.checkout import ROOT
from tests.process.builds import OPEN_LEVEL, at_the_open_level
from tests.registry.core.machine import Machine

_IMPORTS = """
from typing import Annotated
from msgspec.structs import replace
from volstore.registry.core.store.extras import Extras, Since
"""
_STORY = """
import sys
from tests.registry.core.machine import machine_with_plugin, volume
from volstore.registry.api.events.summaries import change_words
from volstore.registry.core.commands import DECLARATIONS, level_of
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.history import changes
from volstore.registry.core.kept.commands import RestoreVolume
from volstore.registry.core.volumes import labels, rows
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes, ReviewExtras, ReviewVolume

machine = machine_with_plugin()

def step(command, reviewer):
    global machine
    machine.done(command)
    digest, machine = machine.fsm.digest(), machine.restored()
    assert machine.fsm.digest() == digest
    row = machine.state.volume("default", "v") or machine.state.kept.named("default", "v")[0].volume
    assert (row.extras.reviewer, type(row) is rows.ExtendedVolume) == (reviewer, bool(reviewer)), command
    return row

def labelling(text):
    return RegisterWithFacts(RegisterVolumes((volume(),)), {("default", "v"): {labels.FACT: text}})

def last_change():
    return list(machine.state.recorder.table.changes(("default", "v")))[-1]

review = ReviewVolume("default", "v", ReviewExtras("storage team"))
level, DECLARATIONS[ReviewVolume].level = level_of(review), 9
assert (level_of(review), level_of(ReviewVolume("default", "v"))) == (level, 9)

step(RegisterVolumes((volume(),)), "")
reviewed = step(review, "storage team")
assert "storage team" in change_words(last_change())
assert type(changes.undone(reviewed, last_change())) is rows.StatedVolume
assert step(RegisterVolumes((volume(context={"a": "b"}),)), "storage team").context == {"a": "b"}
assert step(labelling('{"k":"v"}'), "storage team").meta == {"k": "v"}
assert step(labelling(labels.NONE), "storage team").meta == {}
step(DeregisterVolume("default", "v"), "storage team")
assert last_change().row.extras.reviewer == "storage team"
step(RestoreVolume("default", "v"), "storage team")
sys.stdout.buffer.writelines(machine.fsm.capture().chunks())
step(labelling('{"k":"v"}'), "storage team")
assert step(ReviewVolume("default", "v"), "").meta == {"k": "v"}
"""


def test_a_new_field_stays_with_its_volume_and_a_build_without_the_field_refuses_it():
    recipe = (ROOT / "docs/contributing/recipes.md").read_text().partition("## Add a field to")[2].partition("\n## ")[0]
    field, command = re.findall(r"```python\n(.*?)```", recipe.replace("OPEN_LEVEL", str(OPEN_LEVEL)), re.DOTALL)
    tree = at_the_open_level()
    rows, commands = (tree / "volstore/registry/core/volumes" / name for name in ("rows.py", "commands.py"))
    rows.write_text(_IMPORTS + rows.read_text().replace("\n\n_NO_EXTRAS = ", f"{field}\n_NO_EXTRAS = "))
    commands.write_text(
        commands.read_text() + _IMPORTS + "from volstore.registry.core.commands import management_only\n" + command
    )
    environment = os.environ | {"PYTHONPATH": f"{tree}:{ROOT}"}
    done = subprocess.run([sys.executable, "-P", "-c", _STORY], env=environment, capture_output=True, timeout=120)
    assert done.returncode == 0, done.stderr.decode()
    with pytest.raises(ValueError, match=r"unknown field `reviewer`|feature level"):
        Machine().fsm.restore([done.stdout])
