"""Backups from end to end, with real restic, real databases and real targets.

tests/hosts/node/backups has the targets that are full, away, append-only, locked or damaged in each part.
"""

import json
import re

import pytest

from tests.hosts.node.backups import servers
from tests.hosts.node.backups.helpers import flip_a_byte, largest
from tests.hosts.node.backups.servers import REST_PORT, REST_SECRETS, S3_PORT, S3_SECRETS
from tests.real_hosts.backups import (
    FOLDER,
    PASSWORD,
    cluster,
    crawling,
    erase,
    serve,
    setup_command,
    trap,
    write_secrets,
)
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import HUB, until

_SQLITE = """\
import sqlite3
db = sqlite3.connect("/srv/lite/db")
db.execute("create table rows (id integer primary key, filler)")
db.executemany("insert into rows values (?, randomblob(2000))", ((id,) for id in range(3000)))
db.commit()
open("/run/lite-runs", "w").close()
while True:
    db.execute("delete from rows where id in (select id from rows order by random() limit 50)")
    db.executemany("insert into rows (filler) values (randomblob(2000))", [()] * 50)
    db.commit()
    __import__("time").sleep(0.02)
"""
_SQLITE_CHECK = (
    "import sqlite3; db = sqlite3.connect('/srv/lite/db');"
    "print(*db.execute('pragma integrity_check').fetchone(), *db.execute('select count(*) from rows').fetchone())"
)
_POSTGRES = "$(echo /usr/lib/postgresql/*/bin)"
_PSQL = "runuser -u postgres -- psql -qAt -d postgres"
_BALANCED = (
    "select count(*) > 0 and sum(delta) = (select sum(abalance) from pgbench_accounts) "
    "and sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history"
)


def listed(lab, volume):
    return lab.api("GET", f"/v1/volumes/backups?volume_id={volume}")


def states(lab, volume):
    return [backup["State"] for backup in listed(lab, volume)]


def fill(host, volume, megabytes=1):
    """Give a volume a new file, and return the checksum of its files."""
    return inside(host, volume, f"head -c {megabytes}M /dev/urandom > $(cat /proc/sys/kernel/random/uuid)")


def inside(host, volume, script="true"):
    """Run a script in a volume's directory, and return the checksum of the volume's files."""
    return host.sh(f"volstore run {volume} /srv/v -- sh -ec 'cd /srv/v; {script}; cat * | md5sum' 2>/dev/null")


def start_postgres(host):
    command = f"volstore run --user postgres --stop-signal INT pg /srv/pg -- {_POSTGRES}/postgres -D /srv/pg"
    host.sh(f"systemd-run --quiet --unit pg -p Delegate=yes -p KillMode=mixed {command}")
    until(lambda: host.run("pg_isready").returncode == 0, "PostgreSQL runs", 120)


def recipe():
    """The manual's commands that restore a backup without volstore."""
    page = (CHECKOUT / "docs/setups/backup-targets.md").read_text()
    section = re.split(r"\n#+ .*without volstore.*\n", page, flags=re.I)[1]
    return re.search(r"^```sh\n(.*?)^```$", section, re.M | re.S)[1]


@pytest.mark.timeout(900)
def test_busy_databases_come_back_whole_in_a_new_cluster_and_with_plain_restic(lab):
    storage, target = lab.directory / "s3", f"s3:http://{HUB}:{S3_PORT}/backups"
    wait_for_s3 = serve(lab, servers.s3_server(storage, HUB), S3_PORT, storage)
    (a,) = cluster(lab, "a")
    a.write("/root/s3.env", "".join(f"{name}={value}\n" for name, value in S3_SECRETS.items()))
    a.write("/root/writer.py", _SQLITE)
    a.sh(f"""
        volstore volume create pg --class default; volstore volume create lite --class default
        volstore run pg /srv/pg -- sh -ec "chown postgres /srv/pg; runuser -u postgres -- {_POSTGRES}/initdb -N /srv/pg"
    """)
    start_postgres(a)
    a.sh(f"cd /; runuser -u postgres -- {_POSTGRES}/pgbench -qi postgres")
    wait_for_s3()
    password = re.search(r"Password\W+(\S+)", a.sh(setup_command(target, "/root/s3.env")))[1]
    a.sh(f"systemd-run --quiet --unit load --uid postgres {_POSTGRES}/pgbench -c 2 -R 50 -T 900 postgres")
    a.sh("systemd-run --quiet --unit lite -p Delegate=yes volstore run lite /srv/lite -- python3 /root/writer.py")
    until(lambda: a.run("test -e /run/lite-runs").returncode == 0, "SQLite is written")

    a.sh("volstore volume backup schedule lite --pause never")
    assert "may be damaged" in a.sh("volstore volume backup create lite")
    for volume in ("lite", "pg"):
        a.sh(f"volstore volume backup schedule {volume} --pause 60s; volstore volume backup create {volume}")
    assert (states(lab, "lite"), states(lab, "pg")) == (["inconsistent", "good"], ["good"])
    assert a.sh("systemctl is-active pg lite load").split() == ["active"] * 3
    before = listed(lab, "pg")

    erase(lab)
    (c,) = cluster(lab, "c")
    setup = setup_command(target)
    write_secrets(c, **S3_SECRETS)
    assert "wrong password" in c.run(setup).stdout
    write_secrets(c, **S3_SECRETS, RESTIC_PASSWORD=password)
    c.sh(f"{setup}; volstore volume create pg --from-backup pg; volstore volume create lite --from-backup lite")

    assert [backup["ID"] for backup in listed(lab, "pg")] == [backup["ID"] for backup in before]
    assert c.sh(f'volstore run lite /srv/lite -- python3 -c "{_SQLITE_CHECK}" 2>/dev/null') == "ok 3000\n"
    start_postgres(c)
    c.sh(f"cd /; runuser -u postgres -- {_POSTGRES}/pg_amcheck --install-missing --heapallindexed postgres")
    assert c.sh(f"cd /; {_PSQL} -c '{_BALANCED}'") == "t\n"

    lite = listed(lab, "lite")[-1]
    given = f"TARGET={target} FOLDER={lite['Folder']} ID={lite['ID']} DIRECTORY=/srv/plain"
    printed = c.sh(f"systemctl stop volstore-node; set -a; . /root/secrets; {given}\n{recipe()}")
    assert (f"folder={lite['Folder']}" in printed, f"id={lite['ID']}" in printed) == (True, True)
    assert '"top_directory"' in printed
    assert c.sh(f'python3 -c "{_SQLITE_CHECK.replace("/lite/", "/plain/")}"') == "ok 3000\n"


@pytest.mark.timeout(900)
def test_a_node_agent_that_is_killed_at_each_step_loses_nothing(lab):
    (a,) = cluster(lab, "a")
    write_secrets(a)
    setup = f"{setup_command(FOLDER)} --new"
    a.sh("volstore volume create db1 --class default")
    first = fill(a, "db1")

    def despite_kills(command, *steps):
        for words in steps:
            trap(a, "kill", words)
        a.sh(command, 600)
        assert a.sh("ls /run/traps") == ""

    despite_kills(setup, "init")
    despite_kills("volstore volume backup create db1", "init", "--tag=repository", "--tag=data", "--tag=good")
    second = fill(a, "db1", 5)

    trap(a, "crawl", "--tag=data")
    a.sh("volstore volume backup create --detach db1")
    pid = crawling(a)
    unit = a.sh(f"grep -o 'volstore-restic-.*scope' /proc/{pid}/cgroup").strip()
    assert a.sh(f"systemctl show -P MemoryMax {unit}").strip().isdecimal()
    assert PASSWORD not in a.sh(f"systemctl show {unit}; ps axww; cat /run/restic-calls")
    a.sh("systemctl kill --kill-whom=main -s KILL volstore-node")
    until(lambda: a.run(f"systemctl is-active {unit}").returncode != 0, "restic has died with the node agent")
    until(lambda: states(lab, "db1") == ["good"] * 3, "the backup is made after all", 180)

    # The attempt that was killed after its record has left a good backup too.
    oldest, old, new = (f"db1/{backup['ID']}" for backup in listed(lab, "db1"))
    despite_kills(f"volstore volume backup delete --yes {oldest}", "forget", "prune")
    despite_kills(f"volstore volume create db2 --from-backup {old}", "dump", "restore")
    a.sh(f"volstore volume create db3 --from-backup {new}; volstore volume backup check db1")
    assert (inside(a, "db2"), inside(a, "db3"), states(lab, "db1")) == (first, second, ["good"] * 2)
    assert sorted(volume["ID"] for volume in lab.api("GET", "/v1/volumes?type=csi")) == ["db1", "db2", "db3"]
    assert PASSWORD not in a.sh("journalctl --no-pager") + (lab.directory / "server.log").read_text()
    # The folders must exist, but the node agent and systemd may remove a file while grep searches.
    folders = "/var/lib/volstore /run/volstore /run/systemd/transient"
    assert a.run(f"ls -d {folders} >/dev/null; grep -rlsF {PASSWORD} {folders}").stdout == ""


@pytest.mark.timeout(900)
def test_backups_give_way_to_a_service_and_outlast_their_volume_and_the_registry(lab):
    storage = lab.directory / "rest"
    wait_for_server = serve(lab, servers.rest_server(storage, HUB), REST_PORT, storage)
    a, b = cluster(lab, "a", "b")
    write_secrets(a, **REST_SECRETS)
    wait_for_server()
    a.sh(setup_command(f"rest:http://{HUB}:{REST_PORT}") + " --new; volstore volume create db1 --class default")
    first = fill(a, "db1", 5)

    # A move during a backup. The attempt on the old host ends, and the new host makes the backup.
    a.sh("volstore mount db1 /srv/db")
    trap(a, "crawl", "--tag=data")
    operation = lab.api("PUT", "/v1/volume/csi/db1/backup?detach=true", {})["Operations"][0]["ID"]
    pid = crawling(a)
    until(lambda: lab.api("GET", f"/v1/operation/{operation}").get("TotalBytes") == 5 << 20, "it shows progress")
    trap(a, "hang", "--tag=data")  # Until the new host claims the volume, the old host may get the next attempt too.
    a.sh("volstore unmount db1")
    b.sh("volstore mount db1 /srv/db")
    assert a.run(f"kill -0 {pid}").returncode != 0
    until(lambda: states(lab, "db1") == ["good"], "the next holder makes the backup", 180)
    a.sh("rm -f /run/traps/*")
    b.sh("volstore unmount db1")

    # After a move, no unchanged file is read.
    lab.volstore("operator", "backup", "save", "registry.snap")
    a.sh("volstore mount db1 /srv/db; volstore volume backup create db1; volstore unmount db1")
    until(lambda: "backup_made" in a.journal("volstore-node"), "the journal has the backup")
    made = [
        json.loads(line) for line in a.sh("journalctl -o cat -u volstore-node").splitlines() if "backup_made" in line
    ]
    assert [(one["files"], one["files_read"]) for one in made] == [(1, 0)]

    # The registry goes back to a time before that backup, and the list is read from the target again.
    lab.volstore("operator", "backup", "restore", "--yes", "registry.snap")
    until(lambda: states(lab, "db1") == ["good"] * 2, "both backups are listed", 180)
    lab.volstore("operator", "failover", "resume", "--after-restore", "--yes")
    # A delete is refused until both hosts have reported their mounts again, whereas a mount waits for that.
    b.sh("volstore mount db1 /srv/again; volstore unmount db1")

    # A new volume of the same name gets a repository of its own.
    a.sh("volstore volume delete --yes db1; volstore volume create db1 --class default")
    inside(a, "db1", "head -c 1M /dev/urandom > large; echo sound > small")
    a.sh("volstore volume backup create db1")
    old, _, new = listed(lab, "db1")
    flip_a_byte(largest(storage / new["Folder"] / "data"))
    said = a.run(f"volstore volume create db2 --from-backup db1/{new['ID']}").stdout
    assert "damaged in the backup: '/large'." in said
    mount, delete = re.findall("`(.*?)`", said)
    assert a.sh(f"{mount}; cat /mnt/restored/small").endswith("sound\n")
    a.sh(f"volstore unmount /mnt/restored; {delete}")
    assert states(lab, "db1") == ["good", "good", "damaged"]
    assert "* the backups of volume db1" in a.run("volstore operator health").stdout
    until(lambda: not lab.api("GET", "/v1/volume/csi/db1").get("Attachments"), "the volume is unused")
    a.sh(f"volstore volume revert db1 --from-backup db1/{old['ID']}")
    assert inside(b, "db1") == first
    until(lambda: len(lab.api("GET", "/v1/volumes?type=csi")) == 1, "the failed restore has left no volume")
