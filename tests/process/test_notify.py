"""Three real servers with access control tell a receiver on loopback, while the servers and the receiver fail."""

import tarfile

import aiohttp

from tests.process.agents import agents, formed, leader, until
from tests.process.helpers import bootstrapped, cli
from tests.registry.server.notify.receiver import SECRET, program, receiving


async def test_trouble_reaches_the_owner(tmp_path):
    with agents(tmp_path, 3, "--acl-enabled", "--log-level=debug") as servers:
        async with aiohttp.ClientSession() as session, receiving() as receiver:
            for server in servers:
                server.program = ["-m", "tests.registry.server.notify.hurried"]
                server.flags += ["--audit-file", str(tmp_path / f"{server.name}-audit.log")]
            servers[2].flags += ["--notify-program", str(program(tmp_path, "cat >>mail"))]
            for server in servers:
                server.start()
            await formed(session, servers)
            client, shown = await bootstrapped(session, servers[0].url), []

            async def volstore(*words):
                shown.append(await cli(*words, "--address", servers[1].url, "--token", client.headers["X-Nomad-Token"]))
                return shown[-1]

            def heard(heading, words):
                parts = [part for message in receiver.messages for part in message["message"].split("\n\n")]
                return sum(part.startswith(heading) and words in part for part in parts)

            async def health_says(words):
                shown.append((await client.do("GET", f"{servers[2].url}/v1/operator/health"))[1])
                return words in shown[-1]

            async def s1_leads():
                """A leader gives a transfer up after one election time-out, which a busy server may miss."""
                await client.do("PUT", f"{servers[0].url}/v1/operator/raft/transfer-leadership?id=s1")
                return await leader(session, servers) is servers[0]

            await volstore("notify", "setup", receiver.url, "--alive-url", receiver.url)
            assert heard("This is a test", "") == 1
            assert "program from the server s3 was delivered" in await volstore("notify", "test")
            await until(lambda: receiver.signs_of_life > 2)

            # The leader dies. Only s3 has the program, and is the last to have its turn.
            await until(s1_leads)
            servers[0].kill()
            await until(lambda: heard("New", "s1 does not answer"))
            await until(lambda: "s1 does not answer" in (tmp_path / "mail").read_text())

            # The last server restarts without a majority, and finds a receiver that hangs, and then refuses.
            receiver.status = None
            servers[1].kill()
            servers[2].kill()
            servers[2].start()
            await until(lambda: "didn't answer within" in servers[2].output())
            receiver.status = 503
            await until(lambda: health_says("the webhook fails on the server s3: the receiver answered 503"))
            receiver.status = 200
            await until(lambda: heard("New", "s3 finds no majority of the servers, and can't reach s1, s2"))

            # No process that has reported the dead leader is left, but the log knows of that report.
            for server in servers[:2]:
                server.start()
            await until(lambda: heard("Ended", "s3 finds no majority") and heard("Ended", "s1 does not answer"))
            assert heard("New", "- s1 does not answer") == 1

            await formed(session, servers)  # The messages needed only s1 and s3, and the commands ask s2.
            await volstore("operator", "debug", str(tmp_path / "debug.tar.gz"))
            with tarfile.open(tmp_path / "debug.tar.gz") as archive:
                shown += [archive.extractfile(file).read().decode() for file in archive if file.isfile()]
            await volstore("notify", "off")
            assert "Notifications = off" in await volstore("notify", "show")
    for text in (*shown, *(file.read_text() for file in tmp_path.glob("*.log")), str(receiver.messages)):
        assert SECRET not in text
