"""`volstore service install` and `uninstall` with a real systemd."""

import shlex

from tests.hosts.lab import until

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
    b.sh(install(*WORDS))
    first = process(a), process(b)
    for host in (a, b):
        repeated = host.sh(install(*WORDS))
        assert "Wrote" not in repeated
        assert "Warning" not in repeated
    assert (process(a), process(b)) == first

    assert "former command line" in a.sh(install("second"))
    b.sh(install("second"))
    assert process(a) == first[0]
    assert process(b) != first[1]
    b.power_cut()
    b.boot()
    until(lambda: "is on node a" in b.sh(f"systemctl show -P StatusText {UNIT}"), "b waits again")
    assert queue() == ["a:holding", "b:waiting"]

    a.sh("volstore service uninstall db")
    is_given(["second"])
    assert a.sh("find /etc -name 'volstore-run*'; systemctl list-units --all --no-legend 'volstore-run*'") == ""

    failed = a.run("volstore service install typo /srv/typo -- true")
    assert (failed.returncode, "volstore-run-typo.service has ended" in failed.stdout) == (1, True), failed.stdout
    a.sh("volstore service uninstall typo")
    a.write(f"/etc/systemd/system/{UNIT}.service", "# mine\n")
    for typed in (install(), "volstore service uninstall db"):
        assert "is left as it is" in a.run(typed).stdout
