"""docs/guides/tasks.md on three hosts: each command prints what the page shows, and no commit is lost by mistake.

The scenarios run in this order, because each leaves the cluster as the next one needs it.
"""

import re
import shlex
import shutil
from dataclasses import replace
from functools import partial

import pytest

from tests.machines.lab import at_once
from tests.machines.test_replicas_root_disks import SETTINGS
from tests.machines.three_hosts import IMAGE, commands_of, turns_of
from tests.pasted import agreed, steps
from tests.real_hosts.host import CHECKOUT

PAGE = CHECKOUT / "docs/guides/tasks.md"
INSTALL = commands_of(3)[1][0]

pytestmark = pytest.mark.skipif(not (shutil.which("restic") and shutil.which("rclone")), reason="no restic or rclone")


def steps_of(heading):
    """The page shows only some lines of each output."""
    section = re.search(rf"^#+ {heading}\n(.*?)(?=^#+ |\Z)", PAGE.read_text(), re.M | re.S)[1]
    found = steps(re.sub(r"^   ", "", section, flags=re.M).replace("20 GiB", "320 MiB"))
    return [replace(step, shown="…".join(["", *step.shown.splitlines(), ""])) for step in found]


def run(three, name, step, command):
    def on_terminal():
        return three.type(name, f"script -qec {shlex.quote(command)} /dev/null").replace("\r", "")

    if command == "systemctl reboot":
        three.hosts[name].reboot()
    elif command.endswith("--watch"):
        three.until(lambda: step.agrees(on_terminal()), f"{command} prints {step.shown}")
    else:
        assert step.agrees(printed := three.type(name, command)), f"{step.command} has printed:\n{printed}"


def follow(three, heading, part=slice(None), instead_of_a="a"):
    """Types the steps of a task. Returns the number of commands."""
    typed = 0
    for step in steps_of(heading)[part]:
        command, place = re.fullmatch(r"(.*?) +# on (.*)", re.sub(r"\ba\b", instead_of_a, step.command)).groups()
        command = command.replace("volstore service install … ", f"{INSTALL.rpartition(' ')[0]} ")
        command = command.replace("volstore service install …", INSTALL)
        for names in turns_of(place):
            typed += len(at_once(*(partial(run, three, name, step, agreed(command)) for name in names)))
    return typed


def with_a_as_holder(three):
    if three.settle()[0].name != "a":
        three.type("a", "volstore service move pg a")
        three.settle()


def started(three):
    return three.sql("select pg_postmaster_start_time()")


def problems(three):
    details = three.get("/v1/operator/health")["Details"]
    return [problem["Text"] for problem in details if problem.get("Weight") != "notice"]


def becomes_healthy(three):
    hosts = three.settle()
    three.until(lambda: not problems(three), "health has no problem")
    return hosts


def names_next(three, command):
    """Returns the command that the status on c prints, and that begins with these words."""
    status = partial(three.type, "c", "volstore status || true")
    return three.until(lambda: re.search(f"{command}[^`\\n]*", status()), f"the status names {command}")[0]


def settings(three):
    """The lines of the volume's status that an owner has chosen."""
    status = three.type("c", "volstore volume status pg")
    found = re.findall(r"^(?:(?:Protected|Backup Schedule|Not Backed Up) *= .*|Failover is \w+)", status, re.M)
    assert len(found) == 4, status
    return found


def back_up(three):
    """Returns the commits that the backup must have."""
    committed = three.committed()
    three.type("c", "volstore volume backup create pg")
    return committed


def test_a_file_comes_back_and_the_volume_grows_while_the_database_runs(three):
    with_a_as_holder(three)
    since = started(three)
    three.start_backup_target()
    three.follow(4)
    password = re.search(r"^Password *= (.*)$", "".join(three.printed), re.M)[1]
    three.words["--password-file password.txt"] = f"--password-file <(echo {shlex.quote(password)})"
    back_up(three)
    follow(three, "Get a file back")
    three.type("a", "cmp pg_hba.conf /srv/pg/pg_hba.conf")
    three.words |= {"80GiB": "1200MiB", "20GiB": "320MiB"}
    follow(three, "Grow a volume")
    assert int(three.type("a", "df -m --output=size /srv/pg").split()[1]) > 256
    assert (three.settle()[0].name, started(three)) == ("a", since)


def test_the_database_is_updated(three):
    with_a_as_holder(three)
    three.publish_image("pg:2")
    three.words["postgres:17.7-trixie"] = f"{IMAGE}:2"
    follow(three, "Update the database")
    assert becomes_healthy(three)[0].name == "b"
    with_a_as_holder(three)
    assert three.type("a", "docker ps --format '{{.Image}}'") == "pg:2\n"
    three.words[INSTALL.split()[-1]] = f"{IMAGE}:2"


def test_all_hosts_reboot_and_copy_nothing_whole(three):
    for name, host in three.hosts.items():
        follow(three, "Reboot all hosts", instead_of_a=name)
        three.settle()
        assert three.tools.whole_resyncs(host) == 0


def test_the_package_is_upgraded_while_the_database_runs(three):
    with_a_as_holder(three)
    since, asking = started(three), "systemctl show -P MainPID volstore volstore-node volstore-replicated"
    before = {name: set(three.type(name, asking).split()) for name in "abc"}
    follow(three, "Upgrade volstore", slice(2))
    assert not any(before[name] & set(three.type(name, asking).split()) for name in "abc")
    assert (three.settle()[0].name, started(three)) == ("a", since)
    follow(three, "Upgrade volstore", slice(2, None))
    assert three.settle()[0].name == "b"


def test_a_volume_comes_back_and_the_revert_can_be_undone(three):
    with_a_as_holder(three)
    saved = back_up(three)
    three.sql("create table later ()")
    before_revert = three.committed()
    follow(three, "Get a volume back")
    undoing = re.search(r"volstore volume revert --from-bin.*", "".join(three.printed[-2:]))[0]
    three.commits()
    assert three.sql("select count(*) from pg_tables where tablename = 'later'") == ["0"]
    assert saved <= set(three.sql("select number from rows"))
    three.type("a", f"volstore service stop pg; {undoing}; volstore service start pg")
    three.go_on_from(before_revert)
    three.sql("drop table later")
    becomes_healthy(three)


def test_one_lost_host_takes_four_commands_and_loses_nothing(three):
    with_a_as_holder(three)
    three.words["LOST_NODE"] = next(node["ID"][:8] for node in three.get("/v1/nodes") if node["Name"] == "a")
    three.lose("a")
    three.serves(three.hosts["b"])
    names_next(three, "volstore node replace")
    typed = follow(three, "One lost host", slice(1))
    three.bring_fresh("a")
    typed += follow(three, "One lost host", slice(1, 3))
    assert three.words["LOST_NODE"] in names_next(three, "volstore volume copy replace")
    assert typed + follow(three, "One lost host", slice(3, None)) == 4
    three.settle()
    for _ in three.get("/v1/volumes/kept"):  # Earlier scenarios have left disks in the bin.
        three.type("c", names_next(three, "volstore volume copy replace --disk"))
    becomes_healthy(three)
    three.type("c", "volstore volume bin empty --yes")
    with_a_as_holder(three)


def test_two_lost_hosts_take_ten_commands_and_keep_the_settings(three):
    three.type("c", "volstore volume backup schedule pg --every 12h --exclude /nothing; volstore volume protect pg")
    chosen, saved = settings(three), back_up(three)
    three.lose("ab")
    names_next(three, "runuser -u volstore -- volstore operator recover")
    three.words["operator recover"] = "operator recover --yes"
    typed = follow(three, "Two lost hosts", slice(3))
    names_next(three, "volstore node replace --hosts-checked")
    typed += follow(three, "Two lost hosts", slice(3, 4))
    three.bring_fresh("ab")
    typed += follow(three, "Two lost hosts", slice(4, 7))
    names_next(three, "volstore volume revert")
    typed += follow(three, "Two lost hosts", slice(7, 8))
    names_next(three, "volstore operator failover resume --after-restore")
    assert typed + follow(three, "Two lost hosts", slice(8, None)) == 10
    three.go_on_from(saved)
    becomes_healthy(three)
    assert settings(three) == chosen


def test_three_lost_hosts_take_eight_commands_and_get_the_settings_back(three):
    chosen, saved = settings(three), back_up(three)
    three.lose("abc")
    three.bring_fresh("abc")
    assert follow(three, "Three lost hosts") == 8
    three.learn_token()
    three.go_on_from(saved)
    holder, standby = becomes_healthy(three)
    assert settings(three) == chosen
    holder.power_cut()
    three.serves(standby)
    holder.boot()


def test_the_service_is_retired_and_its_volume_can_come_back(three):
    with_a_as_holder(three)
    three.type("a", "volstore volume unprotect pg")
    follow(three, "Retire a service")
    assert [three.type(name, "docker ps -q") for name in "ab"] == ["", ""]
    assert (three.get("/v1/volumes?type=csi"), problems(three)) == ([], [])
    three.type("a", "volstore volume restore pg")
    three.follow(3, slice(1, 2))
    three.settle()


def test_a_host_that_is_removed_no_longer_resets_itself(three):
    assert three.type("c", SETTINGS).split() == ["10", "errors=panic", "0"]
    three.type("c", "volstore setup remove --yes")
    assert three.type("c", SETTINGS).split() == ["0", "errors=continue", "0"]
    assert three.type("c", "find /etc/systemd -name 'volstore-reset*'") == ""
    three.commits()
