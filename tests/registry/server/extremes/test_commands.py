"""No value in any field of any command stops a server, at once or later.

The commands come from the story of tests/releases, which has every kind, and their fields come from their types. With
FUZZ=SEED in the environment, every value of every field gets a trial of its own, which takes many minutes.
"""

import asyncio
import importlib
import itertools
import math
import os
import time
from collections import defaultdict
from functools import partial
from random import Random
from unittest import mock

import pytest

from tests.registry.server.extremes import trials, values
from tests.releases import trees
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.usage.commands import ReportConditions
from volstore.registry.health.storage.board import Usage
from volstore.registry.health.storage.storage_board import Contents, Limit, Report

pytestmark = pytest.mark.xdist_group("extremes")
SEED = int(os.environ.get("FUZZ", "0"))


@pytest.fixture(scope="module")
def steps():
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(trees.FOLDER)
        patch.setattr("story.say_that_it_is_told", lambda: None)
        patch.setattr("story_of_level_11._numbers", itertools.count(1))
        stories = [importlib.import_module(name) for name in ("story", "story_of_a_wrong_count")]
        with mock.patch("time.time_ns", itertools.count(1_800_000_000 * 10**9, 10**6).__next__):
            return [step for story in stories for step in asyncio.run(trials.steps_of(story.tell))]


@pytest.fixture(scope="module")
def places(steps):
    """For each field: its name, a step that has it, its extreme values, and how to put a value into the command."""
    found = defaultdict(list)
    for step in steps:
        for name, extremes, put in values.fields(step.stamped.command):
            found[name].append((name, step, extremes, put))
    choices = ([place for place in all_ if place[1].is_accepted] or all_ for all_ in found.values())
    random = Random(SEED)
    return [random.choice(among) if SEED else among[-1] for among in choices]


async def trial(api, name, step, value, put, *, reads):
    try:
        trials.begin(api, step)
        if trials.send(api, step, put(value)):
            if reads:
                await trials.read_all(api)
            trials.go_on(api, step)
    except Exception as error:
        error.add_note(f"with {name} = {value!r:.60}")
        raise


def test_the_story_has_every_command(steps):
    assert {type(step.stamped.command) for step in steps} == set(DECLARATIONS), "add it to the open level's story"


async def test_every_value_of_every_field_one_after_another(api, steps, places):
    for step in steps:
        if commands := [put(value) for _, its, extremes, put in places if its is step for value in extremes]:
            Random(SEED).shuffle(commands)
            trials.begin(api, step)
            for command in commands:
                trials.send(api, step, command)
            trials.go_on(api, step)


async def test_the_largest_number_in_every_field_and_the_commands_that_use_it(api, places):
    random = Random(SEED)
    for name, step, extremes, put in places:
        if extremes is values.NUMBERS:
            await trial(api, name, step, 2**63 - 1, put, reads=bool(SEED) or random.random() < 0.1)


async def test_the_largest_number_in_neighbouring_fields_at_once(api, places):
    """A rule such as "keep is at least every" refuses an extreme number unless its neighbour is extreme too."""

    def put_all(command, names, value):
        for name in names:
            command = next((put(value) for its, _, put in values.fields(command) if its == name), command)
        return command

    neighbours = defaultdict(dict)
    for name, step, extremes, _ in places:
        if extremes is values.NUMBERS:
            neighbours[name.rpartition(".")[0]][name] = step
    for whole, steps_by_name in neighbours.items():
        step, *others = steps_by_name.values()
        if others:
            put = partial(put_all, step.stamped.command, steps_by_name)
            await trial(api, f"all numbers of {whole}", step, 2**64 - 1, put, reads=False)


async def test_any_value_in_any_field_and_the_commands_that_use_it(api, places):
    random = Random(SEED)
    cases = [(name, step, value, put) for name, step, extremes, put in places for value in extremes]
    for case in cases if SEED else random.sample(cases, 100):
        await trial(api, *case, reads=random.random() < 0.1)


async def test_extreme_measurements_which_bypass_the_log(api, steps):
    trials.begin(api, next(step for step in steps if isinstance(step.stamped.command, ReportConditions)))
    registry, state = api.registry, api.registry.state
    assert state.attachments.rows
    for used, free, whole in itertools.product((0, 1, 2**63 - 1), repeat=3):
        for row in state.attachments.rows:
            registry.usage.tell(row.key, Usage(used, free, whole, used, free, whole), time.monotonic())
        disks = {volume.external_id: (whole, whole) for volume in state.oldest_volumes()}
        limits = tuple(Limit(kind, used, free) for kind in ("space", "inodes", "pool-metadata"))
        for node in state.nodes():
            for plugin_id in node.node_plugins:
                report = Report("name", limits=limits, contents=Contents(disks, disks, whole))
                registry.storage.tell((plugin_id, node.id), report, time.monotonic())
        assert all(math.isfinite(sample.value) for family in trials.observe(registry) for sample in family.samples)
        await trials.read_all(api)
