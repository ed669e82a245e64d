"""A node reports a backup, and a user restores it into another class, whose disk is sized by the count of files.

With 2**52 files, the last command stopped every server of 0.4.0 that applied it. As a program, this is a server that
tells that story: `python story_of_a_wrong_count.py TRACE agent FLAGS`.
"""

import json
import sys
import time

import inside
import story_of_level_11 as level_11
from story import Teller
from story_of_level_9 import MIB, ONE_WRITER, named, running


async def until_the_restore(do, files):
    await do("advance-time", base=0, elapsed=0, wall=time.time_ns())
    await do("adopt-level", level=11)
    await do("put-namespace", name="prod")
    await level_11.hosts(do)
    await level_11.targets(do)
    row = {"namespaces": ["*"], "plugin_id": level_11.PLUGIN, "capabilities": ONE_WRITER, "default_size": MIB}
    await do("put-class-v3", row=row | {"name": "sized"})
    await do("create-volumes", volumes=[{"id": "db"}], classes={("default", "db"): "sized"})
    await level_11.finish(do)
    await do("back-up-volume", **named("db"))
    (job,) = running(do)
    made = {"id": "a" * 64, "time": 1_800_000_000, "source": {"volume": "db"}, "size": 1, "consistent": True}
    report = json.dumps({"made": made | {"files": files}})
    await do("report-call", id=job.id, attempt=job.attempt, code="OK", result={"context": {"report": report}})


async def tell(log, machine, files=2):
    do = Teller(log, machine)
    await until_the_restore(do, files)
    await do("create-from-backup", **named("new"), backup="db", class_name="sized")
    await level_11.finish(do)


if __name__ == "__main__":
    sys.exit(inside.serve(*sys.argv[1:], telling=lambda log, machine: tell(log, machine, files=2**52)))
