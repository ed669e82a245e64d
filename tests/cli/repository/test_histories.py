"""After any series of commits, applying an earlier commit gives that commit's export again, also in a new registry."""

import copy
import json
import random

import pytest

from tests.cli.repository.helpers import METHOD, rules

WRITER = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
READER = WRITER | {"AccessMode": "multi-node-reader-only"}
ZONES = [{"Segments": {"zone": zone}} for zone in "ab"]
NAMESPACES, NAMES = ("default", "shop", "billing"), "abc"
VALUES = {
    "namespace": {
        "Description": ["one", 'a "${b}"'],
        "Meta": [{"a": "1"}, {"a": "2", "cost-centre": "0420"}],
        "NodePoolConfiguration": [{"Allowed": []}, {"Default": "x", "Denied": ["b", "a"]}],
        "Capabilities": [{}, {"EnabledTaskDrivers": ["docker"]}],
    },
    "plugin": {"Registered": [True]},
    "class": {
        "Parameters": [{"a": "0770"}, {"a": "2"}],
        "Namespaces": [["shop", "billing", "default"], ["*"]],
        "Prefix": ["db", "web"],
        "DefaultSize": [2**30, 1000],
        "KeepDeleted": ["0s", "1h"],
        "Capabilities": [[READER, WRITER], [WRITER, READER]],
        "MountOptions": [{"MountFlags": ["ro", "vers=4"]}],
        "SnapshotSchedule": [{"Every": "1h", "Keep": "24h"}],
        "Failover": ["automatic", "manual"],
    },
    "policy": {"Description": ["one", "two\nlines"], "Rules": [rules(name) for name in NAMESPACES]},
    "role": {"Description": ["one"], "Policies": [["a"], ["b"], ["a", "b"], ["b", "a"]]},
    "auth-method": {"Default": [True], "MaxTokenTTL": ["2h", "90m"], "TokenLocality": ["global"]},
    "binding-rule": {"Description": ["one"], "Selector": ["a in list.groups", 'value.b == "c/d"']},
    "volume": {
        "Name": ["one", "two"],
        "ExternalID": [f"disk-{number}" for number in range(8)],
        "PluginID": ["a", "b"],
        "RequestedCapabilities": [[WRITER], [READER, WRITER], [WRITER, READER]],
        "MountOptions": [{"FSType": "xfs"}, {"MountFlags": ["noatime", "vers=4.1"]}],
        "Context": [{"a": "1"}, {"a": "1", "b": "2"}],
        "Parameters": [{"a": "1"}, {"a": "2"}],
        "Meta": [{"owner": "a"}, {"owner": "b", "cost": "1"}],
        "Capacity": [10, 20],
        "RequestedCapacityMin": [5, 8],
        "RequestedCapacityMax": [25, 30],
        "RequestedTopologies": [{"Required": ZONES}, {"Required": ZONES[::-1]}, {"Preferred": ZONES}],
        "Protected": [False],
        "Failover": ["manual", "automatic"],
        "BackupPause": ["5s"],
    },
}
NEEDED = {
    "Rules",
    "Policies",
    "MaxTokenTTL",
    "TokenLocality",
    "ExternalID",
    "PluginID",
    "RequestedCapabilities",
    "Registered",
}


def new(rng, kind):
    name = rng.choice(NAMES)
    return {
        "namespace": {"Name": rng.choice(NAMESPACES)},
        "plugin": {"ID": name, "Registered": True},
        "class": {"Name": name, "PluginID": "a"},
        "policy": {"Name": name, "Rules": rules("default")},
        "role": {"Name": name, "Policies": ["a"]},
        "auth-method": METHOD | {"Name": name},
        "binding-rule": {"AuthMethod": name, "BindType": "policy", "BindName": rng.choice(NAMES)},
        "volume": {"Namespace": rng.choice(NAMESPACES), "ID": name, "PluginID": "a", "RequestedCapabilities": [WRITER]}
        | {"ExternalID": rng.choice(VALUES["volume"]["ExternalID"])},
    }[kind]


def commit(rng, objects):
    """Add, delete, rename, move and edit objects. Many commits are slips, which the plan must refuse."""
    objects = copy.deepcopy(objects)
    for _ in range(rng.randint(1, 3)):
        kind, dice = rng.choice([*VALUES, *["volume"] * 7]), rng.random()
        present = [it for it in objects if it[0] == kind]
        if not present or dice < 0.25:
            objects.append((kind, new(rng, kind)))
            continue
        chosen, field = rng.choice(present), rng.choice(list(VALUES[kind]))
        if dice < 0.4:
            objects.remove(chosen)
        elif dice < 0.6:
            names = ("Namespace", "ID") if kind == "volume" else ("Name", "ID", "BindName")
            chosen[1].update({name: value for name, value in new(rng, kind).items() if name in names})
        elif dice < 0.7 and field not in NEEDED:
            chosen[1].pop(field, None)
        else:
            chosen[1][field] = rng.choice(VALUES[kind][field])
    return objects


def files_of(objects):
    return {f"{number}.json": definition for number, (_, definition) in enumerate(objects)}


def changed(before, after):
    return {name for name in before | after if before.get(name) != after.get(name)}


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 12))])
async def test_every_state_can_be_reached_from_every_other(sites, seed):
    site, rng, actions = await sites(), random.Random(seed), set()
    objects = [("plugin", {"ID": "a", "Registered": True}), ("policy", {"Name": "a", "Rules": rules("default")})]
    objects += [("namespace", {"Name": name}) for name in NAMESPACES]
    await site.applied(files_of(objects))
    history = [(objects, export := await site.export())]
    for _ in range(80):
        is_revert = rng.random() < 0.3
        proposed, expected = rng.choice(history) if is_revert else (commit(rng, objects), None)
        files = rng.choice((expected, files_of(proposed))) if is_revert else files_of(proposed)
        index, planned = site.state.index, await site.apply(files, "--json", "--out=plan.json")
        if planned.code == 1 and not is_revert:
            assert ((await site.apply(files)).code, site.state.index) == (1, index)
            continue
        assert planned.code != 1, planned
        applied = await site("apply", "plan.json")
        assert applied.code == 0, applied
        before, export, objects = export, await site.export(), proposed
        assert expected is None or not changed(export, expected), planned
        assert bool(changed(before, export)) == (planned.code == 2), planned
        assert (await site.apply(files, "--dry-run")).code == 0, planned
        history.append((objects, export))
        actions |= {action for action, count in json.loads(planned.stdout)["Counts"].items() if count}
    assert actions >= {"create", "update", "deregister", "delete", "restore", "move"}
    rebuilt = await sites()
    await rebuilt.applied(export)
    assert await rebuilt.export() == export
