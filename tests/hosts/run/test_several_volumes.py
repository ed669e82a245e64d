"""How `volstore run` mounts several volumes, against a played node agent that decides when each mount goes on."""

import asyncio
import json
import sys


async def test_mounts_overlap_after_their_claims_and_one_failure_ends_all_of_them(tmp_path):
    events, all_are_claimed = [], asyncio.Event()

    async def answer(reader, writer):
        def say(**line):
            writer.write(json.dumps(line).encode() + b"\n")

        asked = json.loads(await reader.readline())
        if asked["Do"] == "standby":
            say(Kind="turn", Text="it is this host's turn", Turn=0)
        elif asked["Do"] == "hold":
            events.append(f"asked {asked['Volume']}")
            say(Kind="waits", Text="another host has it")
            await asyncio.sleep(0.05)
            events.append(f"claimed {asked['Volume']}")
            say(Kind="step", Text="claimed")
            if asked["Volume"] == "c":
                all_are_claimed.set()
            elif asked["Volume"] == "b":
                await all_are_claimed.wait()
                say(Failed="b has no file system")
        else:
            events.append(f"{asked['Do']} {asked['Volume']}")
            say(Done="")
        await reader.read()
        writer.close()

    async with await asyncio.start_unix_server(answer, tmp_path / "s"), asyncio.timeout(60):
        command = ["-m", "volstore", "run", f"--socket={tmp_path / 's'}", "--volume=b:-", "--volume=c:-", "a", "-"]
        run = await asyncio.create_subprocess_exec(
            sys.executable, *command, "--", "true", stderr=asyncio.subprocess.PIPE
        )
        try:
            said = (await run.communicate())[1].decode()
        finally:
            if run.returncode is None:
                run.kill()
    mounts = [event for event in events if event.startswith(("asked", "claimed"))]
    assert mounts == ["asked a", "claimed a", "asked b", "claimed b", "asked c", "claimed c"]
    assert (run.returncode, said.splitlines()[-1]) == (1, "Error: b has no file system")
    assert {"end-hold a", "end-hold b", "end-hold c"} <= set(events)
