"""`volstore service install` and `uninstall` with a real systemd."""

import shlex
import shutil

from tests.process.builds import BEFORE_0_8, release
from tests.real_hosts.lab import until

WORDS = [
    "a b",
    "",
    ";",
    "100%",
    "%n",
    "$HOME",
    "${HOME}",
    "$$",
    "it's",
    '"',
    "\\",
    "\\n",
    "1\n2\t3",
    "é€\u2028😀",
    "-x",
    "#",
]
SCRIPT = 'printf "%s\\0" "$PWD" "$@" >"$VOLSTORE_PATH/new"; cd "$VOLSTORE_PATH"; mv new words; exec sleep infinity'
DIRECTORY = "/etc/my %n $app\\"
UNIT = "volstore-run-db"


def install(*words):
    command = shlex.join(["volstore", "service", "install", "db", "/srv/db", "--", "sh", "-c", SCRIPT, "sh", *words])
    return f"mkdir -p '{DIRECTORY}'; cd '{DIRECTORY}'; {command}"


def test_a_unit_is_installed_updated_and_removed(lab):
    lab.start_server()
    a, b = lab.nodes("a", "b")
    lab.register("db")

    def is_given(words):
        file = lab.shared / "db/words"
        until(lambda: file.exists() and file.read_text().split("\0")[:-1] == [DIRECTORY, *words], f"it got {words}")

    def queue():
        return [f"{row['NodeName']}:{row['State']}" for row in lab.api("GET", "/v1/standbys")]

    def process(host):
        return host.sh(f"systemctl show -P MainPID {UNIT}")

    for typed, cause in (
        ("volstore service install --health-retries 2 db /srv/db -- true", "needs --health-cmd"),
        ("volstore service install db /srv/db -- mydb", "there is no program mydb"),
        ("cp /bin/true /root/mydb; PATH=$PATH:/root volstore service install db /srv/db -- mydb", "write /root/mydb"),
        ("mkdir /srv/in; cd /srv/in; volstore service install db /srv/in -- true", "which a standby lacks"),
        ("cd $(mktemp -d); volstore service install db /srv/db -- true", "which a boot removes"),
        ("volstore service install db /srv/db -- echo \uffff", "noncharacters"),
        ("volstore service uninstall db", "isn't installed on this host"),
    ):
        refused = a.run(typed)
        assert (bool(refused.returncode), cause in refused.stdout) == (True, True), refused.stdout
    assert a.sh("find /etc -name 'volstore-run*'") == ""

    a.sh(install(*WORDS))
    is_given(WORDS)
    assert {f"PWD={DIRECTORY}", "HOME=/root"} <= set(a.sh(f"cat /proc/{process(a).strip()}/environ").split("\0"))
    b.sh(install(*WORDS))
    first = process(a), process(b)
    for host in (a, b):
        repeated = host.sh(install(*WORDS))
        assert "Wrote" not in repeated
        assert "Warning" not in repeated
    assert (process(a), process(b)) == first

    assert "former command line" in a.sh(install("second"))
    b.sh(f"sed -i /^Environment=/d /etc/systemd/system/{UNIT}.service")  # That makes it a unit of 0.5.0.
    b.sh(install("second"))
    assert "PWD=" not in b.sh(f"systemctl cat {UNIT}")
    assert process(a) == first[0]
    assert process(b) != first[1]
    b.power_cut()
    b.boot()
    until(lambda: "is on node a" in b.sh(f"systemctl show -P StatusText {UNIT}"), "b waits again")
    assert queue() == ["a:holding", "b:waiting"]

    a.sh("volstore volume move db b")
    is_given(["second"])
    until(lambda: process(a) not in (first[0], "0\n") and "a:waiting" in queue(), "a takes its new command line up")
    assert a.sh(f"cat /proc/{process(a).strip()}/cmdline").endswith("second\0")

    a.sh("volstore service uninstall db")
    assert a.sh("find /etc -name 'volstore-run*'; systemctl list-units --all --no-legend 'volstore-run*'") == ""

    failed = a.run("volstore service install typo /srv/typo -- true")
    assert (failed.returncode, "volstore-run-typo.service has ended" in failed.stdout) == (1, True), failed.stdout
    a.sh("volstore service uninstall typo")
    a.write(f"/etc/systemd/system/{UNIT}.service", "# mine\n")
    for typed in (install(), "volstore service uninstall db"):
        assert "is left as it is" in a.run(typed).stdout


def test_slips_in_a_containers_mounts_are_named_and_lose_no_data(lab):
    lab.start_server()
    a, b = hosts = lab.nodes("a", "b")
    lab.register("db")
    a.sh("systemctl start docker; docker import -c 'VOLUME /pg/data' /bb.tar pg; docker save pg -o /srv/shared/pg.tar")
    b.sh("systemctl start docker; docker load -i /srv/shared/pg.tar")

    shutil.copytree(release(BEFORE_0_8), lab.shared / "release", symlinks=True)

    def installs(host, mount, option=""):
        """Today's `install` refuses most of these slips, but the units of 0.7.1 may have them."""
        program = (
            "volstore"
            if mount.endswith(":/pg/data") and "typo" not in mount
            else "PYTHONPATH=/srv/shared/release volstore"
        )
        run = f"docker run --rm --init --network none -v {mount} pg"
        run += " /bin/sh -c '/bin/touch /pg/data/row; /bin/sleep 600'"
        return host.sh(f"cd /; {program} service install {option} db /srv/db -- {run}")

    def problems():
        return " ".join(problem["Text"] for problem in lab.api("GET", "/v1/volume/csi/db/problems"))

    def corrects(mount):
        assert "service stop -- db" in installs(a, mount)
        a.sh("volstore service stop --yes db; volstore service start db")

    assert "no container mounts volume db" in installs(a, "/srv/typo:/pg/data")
    assert "would delete data" in a.run("volstore service uninstall db").stdout
    (lab.shared / "db/taken-over").touch()
    corrects("/srv/db:/pq/data")
    until(lambda: "has files in an unnamed volume at /pg/data" in problems(), "health names the path")
    corrects("/srv/db:/pg")
    installs(b, "/srv/db:/pg")
    until(lambda: "a local volume hides volume db at /pg/data" in problems(), "health names the path")
    assert "docker cp" in problems()
    assert "would delete data" in a.run("volstore volume move db b").stdout
    assert "give --yes" in a.run("volstore service stop db").stdout
    a.sh("volstore service stop --yes db")
    for host in reversed(hosts):
        host.sh("volstore service uninstall db")
    a.sh("volstore service forget db")
    assert "Its containers mount its volumes" in installs(a, "/srv/db:/pg/data")
    assert problems() == ""

    assert "its command differs from the holder's" in installs(b, "/srv/typo:/pg/data")
    assert "its command differs from the holder's" in problems()
    assert a.run("volstore volume move db b").returncode
    until(lambda: "lack volume db" in problems() and a.sh("docker ps -q"), "the service is back on a")
    assert "Warning" not in installs(b, "/srv/db:/pg/data")
    assert "untried-standby" in str(lab.api("GET", "/v1/volume/csi/db/problems?notices=true"))
    a.sh("volstore volume move db b")
    assert "untried-standby" not in str(lab.api("GET", "/v1/volume/csi/db/problems?notices=true"))

    # The standby binds the volume too high or elsewhere, so the image's own volume would stand in for the data.
    for mount in ("/srv/db:/pg", "/srv/db:/pq/data", "/srv/db/folder:/pg/data"):
        installs(a, mount)
        assert b.run("volstore service move db a").returncode
        until(lambda: "lack volume db" in problems() and b.sh("docker ps -q"), "the service is back on b")
    installs(a, "/srv/db/folder:/pg/data", "--may-differ")
    b.sh("volstore service move db a")


def test_a_script_that_misses_the_last_holders_volume_gives_the_turn_up_until_it_is_mended(lab):
    lab.start_server()
    a, b = lab.nodes("a", "b")
    lab.register("db")
    a.engine("docker")
    a.sh("docker save bb -o /srv/shared/bb.tar")
    b.sh("systemctl start docker; docker load -i /srv/shared/bb.tar")

    def installs(host, source):
        host.write(
            "/root/db", f"#!/bin/sh\nexec docker run --rm --init --network none -v {source}:/d bb sleep 600", "755"
        )
        host.sh("cd /; volstore service install db /srv/db -- /root/db")

    installs(a, "/srv/db")
    installs(b, "/srv/typo")
    assert a.run("volstore service move db b").returncode
    until(lambda: "lack volume db" in a.sh("volstore service status db") and a.sh("docker ps -q"), "a has it back")
    assert b.sh("docker ps -q") == ""
    installs(b, "/srv/db")
    a.sh("volstore service move db b")
