"""What `volstore run` tells its user, against a played node agent that decides when each line arrives."""

import asyncio
import json
import sys


async def test_the_reason_for_a_lost_turn_is_shown_although_the_next_line_follows_at_once(tmp_path):
    is_mounting = asyncio.Event()

    def lines(*said):
        return b"".join(json.dumps({"Kind": kind, "Text": text, "Turn": 0}).encode() + b"\n" for kind, text in said)

    async def answer(reader, writer):
        what = json.loads(await reader.readline())["Do"]
        if what == "standby":
            writer.write(lines(("turn", "it is this host's turn")))
            await is_mounting.wait()
            writer.write(lines(("queued", "v can't be mounted here"), ("queued", "v goes to another standby first")))
        elif what == "hold":
            is_mounting.set()
        else:
            writer.write(b'{"Done": ""}\n')
        await reader.read()
        writer.close()

    async with await asyncio.start_unix_server(answer, tmp_path / "s"), asyncio.timeout(60):
        command = ["-m", "volstore", "run", f"--socket={tmp_path / 's'}", "v", "-", "--", "true"]
        run = await asyncio.create_subprocess_exec(sys.executable, *command, stderr=asyncio.subprocess.PIPE)
        try:
            said = (await run.stderr.readuntil(b"goes to another standby first")).decode()
        finally:
            run.terminate()
            await run.communicate()
    assert "volstore run: standby: v can't be mounted here\n" in said
