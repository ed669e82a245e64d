"""Members share their keys under faults, and the simulator finds each way to get that wrong."""

from collections.abc import Collection
from dataclasses import replace

import pytest

from cluster.sealing import Keyring
from tests.simulation.holes import Hole
from tests.simulation.run import draw_plan, run
from volstore.registry.core.acl.commands import PutClusterKeys
from volstore.registry.core.acl.rows import ClusterKeys
from volstore.registry.server.leader import cluster_keys
from volstore.registry.server.leader.cluster_keys import next_change, opened

PLAN = draw_plan(
    1,
    seconds=6.0,
    kinds=lambda _random: {"replace": 6, "kill": 6},
    changes={"registry": True, "shares_keys": True, "nodes": 3, "clients": 2, "think": 0.4},
)


def seal_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(cluster_keys, "majority", lambda _voters: 1)


def forget_old_keys(patch: pytest.MonkeyPatch) -> None:
    def current_only(keys: ClusterKeys, own: Keyring) -> dict[int, bytes]:
        return {id: key for id, key in opened(keys, own).items() if id == keys.current}

    patch.setattr(cluster_keys, "opened", current_only)


def keep_former_members(patch: pytest.MonkeyPatch) -> None:
    def change(keys: ClusterKeys, own: Keyring, name: str, members: Collection[str]) -> PutClusterKeys | None:
        return next_change(keys, own, name, {*members, *(holder.name for holder in keys.holders)})

    patch.setattr(cluster_keys, "next_change", change)


def test_keys_follow_replaced_members_and_the_seed_decides_them() -> None:
    result = run(PLAN, trace=True)
    assert result.violation is None
    assert result.counts["seals"] > 1
    assert run(PLAN, trace=True).trace == result.trace


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("hole", "said"),
    [(seal_alone, "no majority opens"), (forget_old_keys, "can't open"), (keep_former_members, "a former holder")],
)
def test_a_mistake_in_sharing_keys_is_found(hole: Hole, said: str) -> None:
    violation = run(replace(PLAN, settings=replace(PLAN.settings, hole=hole))).violation
    assert violation is not None
    assert said in violation[1]
