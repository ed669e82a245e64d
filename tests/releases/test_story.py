"""The story's chapters on backups and replicas run on this tree, so that the next release can be recorded."""

import importlib
from types import SimpleNamespace

from tests.releases import trees
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.volume_backups import commands


async def test_the_story_applies_every_command_of_backups_and_replicates_a_volume(monkeypatch):
    monkeypatch.syspath_prepend(trees.FOLDER)
    story, chapters = map(importlib.import_module, ("story", "story_of_level_11"))
    machine, applied = Fsm(), set()

    async def propose(entry, deadline):
        return SimpleNamespace(result=machine.apply(entry))

    class Noting(story.Teller):
        async def __call__(self, tag, **fields):
            applied.add(tag)
            return await super().__call__(tag, **fields)

    do = Noting(SimpleNamespace(propose=propose), machine)
    await do("adopt-level", level=11)
    await do("put-namespace", name="prod")
    await chapters.backups(do)

    assert [volume.topologies[0].segments["host"] for volume in do.state.volumes_in("default")] == [chapters.H] * 2

    await chapters.replicas(do)

    await importlib.import_module("story_of_level_12").tell(do)
    await importlib.import_module("story_of_level_13").tell(do)
    unused = [stored.table for stored in do.state.replicas.stored() if not stored.used]
    assert unused == [do.state.replicas.last_move]  # That table came with level 15.
    await importlib.import_module("story_of_recoveries").tell(do)
    assert own_facts(do.state, do.state.volume("default", "theirs"))["backup_thinning"] == "7 daily"
    await importlib.import_module("story_of_lost_hosts").tell(do)
    await importlib.import_module("story_of_clones").tell(do)
    await importlib.import_module("story_of_named_claims").tell(do)
    await importlib.import_module("story_of_level_15").tell(do)
    assert applied >= {"remove-lost-node", "claim-by-name", "release-by-name"}
    assert applied >= {tag for tag, kind in do.kinds.items() if kind.__module__ == commands.__name__} > set()
