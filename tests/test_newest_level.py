"""The tests check the rules and the commands of a real cluster, which adopts the newest feature level at once."""

import re
import time
from pathlib import Path

import pytest

from tests.hosts.node.simulation.holds import HoldsWorld
from tests.hosts.node.simulation.lifecycle import LifecycleWorld
from tests.hosts.node.simulation.world import World
from tests.registry.core.lifecycle import simulation as lifecycle
from tests.registry.core.machine import Machine
from tests.registry.core.replicas.lives import Lives
from tests.registry.core.volume_backups import simulation as volume_backups
from tests.registry.http.registry import InProcessRegistry
from tests.simulation.failover import world as failover
from tests.simulation.machine import RegistryFlavour
from tests.simulation.replicas import servers as replicas
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.server.leader.timekeeping import LogClock

TESTS = Path(__file__).parent
STATES = {
    "Machine": lambda: Machine().state,
    "InProcessRegistry": lambda: InProcessRegistry().state,
    "the log": lambda: RegistryFlavour().machine(LogClock(time.monotonic, time.time_ns)).fsm.state,
    "node agents": lambda: World(0).state,
    "node agents with holds": lambda: HoldsWorld(0).state,
    "node agents with creates and deletes": lambda: LifecycleWorld(0).state,
    "failover": lambda: failover.World(0).state,
    "lifecycle": lambda: lifecycle.World(0).state,
    "volume backups": lambda: volume_backups.World(0).state,
    "replicas": lambda: replicas.Servers()._fresh.state,
    "lives of replicas": lambda: Lives(0).state,
}
WITH_RETIRED_COMMANDS = {
    # The tests of old logs.
    "registry/core/legacy",
    # These check a law or a right for every command that a log can hold.
    "registry/core/acl/access.py",
    "registry/core/acl/management.py",
    "registry/core/acl/test_access_laws.py",
    "registry/core/kept/test_after_restore.py",
    "registry/core/steps.py",
    "registry/core/store/test_frozen.py",
    "registry/core/test_disk_rights.py",
    # These check today's rules on rows that only a retired command could store.
    "registry/api/test_history.py",
    "registry/api/test_secrets.py",
    "cli/volumes/test_apply.py",
    "registry/core/acl/test_grants.py",
    "registry/core/test_fence_devices.py",
    "simulation/failover/world.py",
    # Some of these deliberate bugs lie in the restore of 0.3.0.
    "registry/core/lifecycle/planted.py",
}


@pytest.mark.parametrize("name", STATES)
async def test_fixtures_and_simulators_begin_at_the_newest_level(name):
    assert STATES[name]().level == LEVEL


def test_only_the_listed_tests_import_retired_commands():
    imports = re.compile(
        r"^\s*(from|import) volstore\.registry\.core\.legacy(\.commands| import commands)", re.MULTILINE
    )
    paths = [path.relative_to(TESTS) for path in TESTS.rglob("*.py") if imports.search(path.read_text())]
    places = {next((one for one in WITH_RETIRED_COMMANDS if path.is_relative_to(one)), str(path)) for path in paths}
    assert places == WITH_RETIRED_COMMANDS
