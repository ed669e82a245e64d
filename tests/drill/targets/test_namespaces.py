"""Commands that set up the drill's network: one that is broken off halfway still comes to its end."""

import asyncio
from pathlib import Path

import pytest

from tests.process.agents import until
from volstore.drill.targets import namespaces
from volstore.drill.targets.namespaces import Network, run
from volstore.drill.targets.target import TargetError


async def test_a_command_that_is_cancelled_while_it_is_given_its_input_gets_all_of_it(tmp_path: Path) -> None:
    begun, read = tmp_path / "begun", tmp_path / "read"
    go_on = tmp_path / "go-on"
    script = f"touch {begun}; while ! test -e {go_on}; do sleep 0.01; done; cat > {read}.tmp; mv {read}.tmp {read}"
    task = asyncio.create_task(run(["sh", "-c", script], "x" * (1 << 20)))
    await until(begun.exists)
    task.cancel()
    await asyncio.sleep(0)
    go_on.touch()
    with pytest.raises(asyncio.CancelledError):
        async with asyncio.timeout(60):
            await task
    assert read.stat().st_size == 1 << 20


async def test_links_that_are_joined_when_that_is_cancelled_are_not_joined_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A flapping link is healed at any moment."""
    done: list[str] = []
    ends: list[BaseException] = [asyncio.CancelledError(), TargetError("no such namespace")]

    async def ip(commands: list[str], *options: str) -> None:
        done.extend(command.split()[1] for command in commands)
        if done[-1] == "delete" and ends:
            raise ends.pop(0)

    monkeypatch.setattr(namespaces, "_ip", ip)
    network, pairs = Network(["a", "b"]), [("a", "b")]
    await network.cut(pairs)
    with pytest.raises(asyncio.CancelledError):
        await network.join(pairs)
    await network.join(pairs)
    assert done == ["add", "delete"]
    await network.cut(pairs)
    with pytest.raises(TargetError):
        await network.join(pairs)
    await network.join(pairs)
    assert done == ["add", "delete", "add", "delete", "delete"]
