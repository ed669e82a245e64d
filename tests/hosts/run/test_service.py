"""`volstore run` looks after a whole service: checks, hooks, several volumes, and waits that must end."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.world import PLUGIN, needs_root, until
from tests.hosts.node.frontends.helpers import steps
from tests.hosts.run.runs import pair, resumed_without_servers, service  # noqa: F401  # fixtures
from tests.process.builds import PREVIOUS_RELEASE, release
from volstore.hosts.node.holds.hold_users import process

pytestmark = needs_root
# ruff: noqa: F811

QUICK = ("--health-interval=0.1s", "--health-retries=2", "--health-timeout=30s")


def problems(service):
    found = service.fleet.ask("GET", f"/v1/volume/csi/{service.volume}/problems")
    return {problem["Kind"]: problem["Text"] for problem in found}


@contextlib.contextmanager
def shell_in(directory):
    with subprocess.Popen(["sleep", "300"], cwd=directory) as shell:
        try:
            yield
        finally:
            shell.kill()


def test_a_failing_check_hands_over_between_the_hooks_and_a_slow_start_is_no_failure(pair, service, tmp_path):
    a, b = pair
    log, well = tmp_path / "log", tmp_path / "well"
    hooks = (f"--on-start=echo up $VOLSTORE_VOLUME >> {log}", f"--on-stop=echo down >> {log}")
    up = f"up {service.volume}"
    run = service.start(a, *QUICK, *hooks, f"--health-cmd=test -e {well} || ! echo no database")
    until(lambda: "hasn't passed yet" in service.errors(), service.errors)
    service.start(b)
    service.reaches("a:holding b:waiting", up, "a starts")
    well.touch()
    until(lambda: "check passes" in service.errors(), service.errors)
    well.unlink()
    service.reaches("b:holding a:waiting", up, "a starts", "a stops", "down", "b starts")
    assert "its health check exited with 1: no database" in service.errors()
    assert run.poll() is None


def test_a_service_that_fails_everywhere_backs_off_and_is_a_problem(pair, service):
    for host in pair:
        service.start(host, "--on-start=exit 4")
    until(lambda: "starts again after a pause" in service.errors(), service.errors)
    assert "--on-start exited with 4" in problems(service)["service-failing"]
    assert service.log() == []


@pytest.mark.parametrize("path", [None, "-"])
def test_a_shell_in_the_volume_lets_the_service_start_again_in_place(pair, service, path, tmp_path):
    a, b = pair
    script = f'echo "$VOLSTORE_PATH" > {tmp_path}/where; until [ -e {tmp_path}/crash ]; do sleep 0.05; done; exit 9'
    first = service.start(a, path=path, command=["sh", "-c", script])
    where = until(lambda: (tmp_path / "where").exists() and (tmp_path / "where").read_text().strip(), service.errors)
    if "gets no cgroup" in service.errors():
        pytest.skip("there is no cgroup v2 to write to")
    service.start(b)
    service.reaches("a:holding b:waiting")
    with shell_in(where):
        (tmp_path / "crash").touch()
        assert first.wait(60) == 9
        assert "sleep[" in service.errors()
        service.start(a, path=path)
        service.reaches("a:holding b:waiting", "a starts")
        moved = service.volstore("volume", "move", "--wait=3s", service.volume, "b")
        assert (moved.returncode, "Waiting: " in moved.stderr) == (1, True), moved.stderr
    service.reaches("b:holding a:waiting", "a starts", "a stops", "b starts")


@pytest.mark.parametrize("new_agent", [False, True])
def test_a_killed_run_does_not_start_again_beside_the_container_that_it_has_left(pair, service, tmp_path, new_agent):
    """Another use keeps the claim here, as the hold of that container would. So the volume never tries to leave."""
    a = pair[0]
    path = a.mount(volume=service.volume)
    first = service.start(a, path="-")
    service.reaches("a:holding", "a starts")
    if "gets no cgroup" in service.errors():
        pytest.skip("there is no cgroup v2 to write to")
    (inside := tmp_path / "inside").mkdir()
    script = f"mount --bind {path} {inside}; echo; exec sleep 300"
    with subprocess.Popen(["unshare", "-m", "sh", "-ec", script], stdout=subprocess.PIPE) as container:
        try:
            assert container.stdout.readline()
            first.kill()
            first.wait()
            if new_agent:
                a.kill_agent()
                a.start_agent()
                a.ready()
            service.start(a, path="-")
            until(lambda: "a container still has" in service.errors(), service.errors)
            assert service.log() == ["a starts"]
        finally:
            container.kill()
    service.reaches("a:holding", "a starts", "a starts")
    service.runs[-1].terminate()
    service.runs[-1].wait(60)
    a.unmount(volume=service.volume)


def test_a_host_that_is_well_again_says_so_although_its_run_has_ended(pair, service):
    """The test reports as a run does in an outage. Another mount keeps the volume here, and with it the report."""
    a = pair[0]
    a.mount(volume=service.volume)
    run = service.start(a, path="-")
    service.reaches("a:holding", "a starts")
    steps(a, Do="report", Kind="run", Volume=service.volume, Event="stuck", Text="its storage hangs")
    assert "its storage hangs" in problems(service)["service-down"]
    run.terminate()
    run.wait(60)
    until(lambda: not problems(service), lambda: problems(service))
    a.unmount(volume=service.volume)


def test_a_service_that_ends_while_no_server_answers_starts_again_in_place(pair, service):
    a, b = pair
    first = service.start(a, command=["sh", "-c", "trap 'exit 9' USR1; echo on >&2; while :; do sleep 0.05; done"])
    until(lambda: "\non" in service.errors(), service.errors)
    service.start(b)
    service.reaches("a:holding b:waiting")
    earlier = service.fleet.ask("GET", "/v1/standbys", volume_id=service.volume)[0]["CreateIndex"]
    service.fleet.servers[0].kill()
    try:
        first.send_signal(signal.SIGUSR1)
        assert first.wait(60) == 9
        service.start(a)
        until(lambda: service.log() == ["a starts"], service.errors)
    finally:
        service.fleet.serve()

    def has_joined():
        rows = service.fleet.ask("GET", "/v1/standbys", volume_id=service.volume)
        return rows[0]["NodeName"] == "a" and rows[0]["CreateIndex"] > earlier

    until(has_joined, service.queue)
    service.reaches("a:holding b:waiting", "a starts")


def test_a_service_starts_again_whose_turn_ended_before_a_server_had_answered_a_new_node_agent(pair, service, tmp_path):
    a, well = pair[0], tmp_path / "well"
    well.touch()
    service.start(a, *QUICK, f"--health-cmd=test -e {well} || ! echo no database")
    service.reaches("a:holding", "a starts")
    until(lambda: not service.fleet.ask("GET", "/v1/standbys", volume_id=service.volume)[0]["Unready"], service.errors)
    service.fleet.servers[0].kill()
    try:
        a.kill_agent()
        a.start_agent()
        until(lambda: a.run("mounts")[0] == 0, a.text)
        time.sleep(1)  # The run connects to the new node agent, and says nothing about that while it serves.
        well.unlink()
        until(lambda: "standby: no server has answered" in service.errors(), service.errors)
        well.touch()
    finally:
        service.fleet.serve()
    service.reaches("a:holding", "a starts", "a stops", "a starts")
    assert "no database" in service.volstore("volume", "history", service.volume).stdout
    for host in pair:
        host.ready()


def test_a_new_node_agent_starts_nothing_beside_the_container_of_a_command_that_was_killed(pair, service, tmp_path):
    """The turn ends before any server has answered the new node agent."""
    a, well, inside = pair[0], tmp_path / "well", tmp_path / "inside"
    well.touch()
    inside.mkdir()
    path = a.mount(volume=service.volume)
    ignored_stop = ("--stop-signal=WINCH", "--stop-timeout=1s")
    run = service.start(a, *QUICK, *ignored_stop, f"--health-cmd=test -e {well}", path="-")
    service.reaches("a:holding", "a starts")
    until(lambda: not service.fleet.ask("GET", "/v1/standbys", volume_id=service.volume)[0]["Unready"], service.errors)
    script = f"mount --bind {path} {inside}; echo; exec sleep 300"
    with subprocess.Popen(["unshare", "-m", "sh", "-ec", script], stdout=subprocess.PIPE) as container:
        try:
            assert container.stdout.readline()
            service.fleet.servers[0].kill()
            try:
                a.kill_agent()
                a.start_agent()
                until(lambda: a.run("mounts")[0] == 0, a.text)
                well.unlink()
                until(lambda: "standby: no server has answered" in service.errors(), service.errors)
                well.touch()
            finally:
                service.fleet.serve()
            until(lambda: "a container still has" in service.errors() or service.log()[1:], service.errors)
            assert service.log() == ["a starts"]
        finally:
            container.kill()
    service.reaches("a:holding", "a starts", "a starts")
    run.terminate()
    run.wait(60)
    for host in pair:
        host.ready()
    a.unmount(volume=service.volume)


def test_a_standby_whose_mount_fails_leaves_its_turn_to_the_next(pair, service):
    a, b = pair
    service.fleet.faults(Fault(call="NodeStageVolume", kind="fails", times=999))
    try:
        service.start(a)
        service.reaches("a:holding")
        service.start(b)
        until(lambda: "can't be mounted here, so node b gets its turn" in service.errors(), service.errors)
    finally:
        service.fleet.faults()  # Both hosts' drivers have these faults.
    service.reaches("b:holding a:waiting", "b starts")


def test_several_volumes_are_taken_together_or_not_at_all(pair, service):
    a, b = pair
    service.fleet.volume(second := f"{service.volume}-wal")
    b.mount(volume=second)
    for host, queue in zip(pair, ("a:waiting", "a:waiting b:waiting"), strict=True):
        service.start(host, f"--volume={second}:{host.user}/wal", "--on-start=test -e $VOLSTORE_PATH_2/data")
        service.reaches(queue)
    assert not a.holds(service.volume)
    b.unmount(volume=second)
    service.reaches("a:holding b:waiting", "a starts")
    assert service.volstore("volume", "move", second, "b").returncode == 0
    service.reaches("b:holding a:waiting", "a starts", "a stops", "b starts")
    assert (a.holds(second), b.holds(second)) == (False, True)


def test_a_run_that_has_stood_still_asks_before_its_command_goes_on(pair, service):
    a = pair[0]
    run = service.start(a)
    service.reaches("a:holding", "a starts")
    subprocess.run(["sh", "-c", f"kill -STOP {run.pid}; sleep 5.5; kill -CONT {run.pid}"], check=True)
    until(lambda: "running" in service.errors().partition("the command is frozen")[2], service.errors)
    run.send_signal(signal.SIGHUP)
    service.reaches("a:holding", "a starts", "a reloads")


def leaves_a_process(file):
    """Return a shell command that starts a process in a session of its own, and writes that process's ID to a file."""
    return f"cd /; setsid sleep 300 & echo $! > {file}"


def pid_in(file, service):
    pid = int(until(lambda: file.exists() and file.read_text().strip(), service.errors))
    if "gets no cgroup" in service.errors():
        os.kill(pid, signal.SIGKILL)
        pytest.skip("there is no cgroup v2 to write to")
    return pid


def test_a_hook_does_not_outlive_a_killed_run(pair, service, tmp_path):
    """Its program could otherwise take a cloud's address back from the next host."""
    a, b = pair
    first = service.start(a, f"--on-start={leaves_a_process(tmp_path / 'pid')}; wait")
    left = pid_in(tmp_path / "pid", service)
    service.start(b)
    service.reaches("a:holding b:waiting")
    first.kill()
    service.reaches("b:holding", "b starts")
    assert process(left) is None


def test_what_the_hooks_leave_behind_ends_with_the_turn(pair, service, tmp_path):
    a, b = pair
    hooks = (f"--on-{hook}={leaves_a_process(tmp_path / hook)}" for hook in ("start", "stop"))
    service.start(a, *hooks)
    of_start = pid_in(tmp_path / "start", service)
    service.start(b)
    service.reaches("a:holding b:waiting", "a starts")
    assert process(of_start) is not None
    assert service.volstore("volume", "move", service.volume, "b").returncode == 0
    service.reaches("b:holding a:waiting", "a starts", "a stops", "b starts")
    assert (process(of_start), process(pid_in(tmp_path / "stop", service))) == (None, None)


def test_a_run_that_has_stood_still_in_its_hook_asks_before_it_starts_the_command(pair, service, tmp_path):
    run = service.start(pair[0], f"--on-start=until [ -e {tmp_path}/go ]; do sleep 0.05; done")
    until(lambda: "running --on-start" in service.errors(), service.errors)
    with resumed_without_servers(run, service):
        time.sleep(1)
        (tmp_path / "go").touch()
        time.sleep(2)
        assert service.log() == []
    service.reaches("a:holding", "a starts")


def test_a_frozen_command_is_not_restarted_because_it_fails_its_check(pair, service, tmp_path):
    """The new command would write before any server has said that this host wasn't fenced."""
    check = f"--health-cmd=[ -e {tmp_path}/thawed ] || ! grep -q 'is frozen' {tmp_path}/stderr"
    run = service.start(pair[0], *QUICK, "--stop-timeout=1s", check)
    until(lambda: "check passes" in service.errors(), service.errors)
    with resumed_without_servers(run, service):
        until(lambda: "is frozen" in service.errors(), service.errors)
        time.sleep(6)
        assert service.log() == ["a starts"]
        (tmp_path / "thawed").touch()
    run.send_signal(signal.SIGHUP)
    service.reaches("a:holding", "a starts", "a reloads")


def test_a_command_that_dies_while_it_is_frozen_does_not_start_again_without_a_server(pair, service, tmp_path):
    a = pair[0]
    command = ["sh", "-c", f"echo $$ > {tmp_path}/pid; exec sleep 300"]
    run = service.start(a, f"--on-stop=touch {tmp_path}/undone", command=command)
    pid = pid_in(tmp_path / "pid", service)
    with resumed_without_servers(run, service):
        until(lambda: "is frozen" in service.errors(), service.errors)
        os.kill(pid, signal.SIGKILL)
        assert run.wait(90) == 128 + signal.SIGKILL
        service.start(a)
        time.sleep(5)
        assert (service.log(), (tmp_path / "undone").exists()) == ([], False)
    service.reaches("a:holding", "a starts")


def is_growing(file):
    size = file.stat().st_size
    time.sleep(1)
    return file.stat().st_size > size


def test_hooks_and_checks_do_nothing_after_a_standstill_until_a_server_answers(pair, service, tmp_path):
    """A hook could take a cloud's address from the next host, and a check could write to the volume."""
    a, ticks = pair[0], tmp_path / "ticks"
    tick = f"echo >> {ticks}"
    on_stop = f"--on-stop=touch {tmp_path}/stops; until [ -e {tmp_path}/go ]; do {tick}; sleep 0.05; done"
    run = service.start(a, *QUICK, f"--health-cmd={tick}", on_stop)
    until(lambda: "check passes" in service.errors(), service.errors)
    for count in (1, 2):
        with resumed_without_servers(run, service):
            until(lambda count=count: service.errors().count("stood still") == count, service.errors)
            time.sleep(1)
            assert not is_growing(ticks)
        until(lambda: is_growing(ticks), service.errors)
        run.terminate()
        until((tmp_path / "stops").exists, service.errors)
    (tmp_path / "go").touch()
    assert run.wait(60) == 3


def test_a_host_gives_its_address_up_after_a_standstill_until_a_server_answers(pair, service):
    """The next host may have the address. The run has a network namespace of its own."""
    if shutil.which("arping") is None:
        pytest.skip("there is no arping")
    network = "ip link add lan type veth peer name far; ip link set lan up; ip link set far up"
    prefix = ["unshare", "-n", "sh", "-ec", f'{network}; exec "$@"', "-"]
    run = service.start(pair[0], "--address=10.27.0.50/24@lan", prefix=prefix)
    service.reaches("a:holding", "a starts")

    def has_address():
        return b"10.27.0.50" in subprocess.check_output(["nsenter", "-t", str(run.pid), "-n", "ip", "address"])

    assert has_address()
    with resumed_without_servers(run, service):
        until(lambda: not has_address(), service.errors)
    run.send_signal(signal.SIGHUP)
    service.reaches("a:holding", "a starts", "a reloads")
    assert has_address()


def test_a_run_that_has_stood_still_while_it_was_mounting_asks_before_it_starts_the_command(pair, service):
    a = pair[0]
    os.kill(a.driver.pid, signal.SIGSTOP)
    try:
        run = service.start(a)
        service.reaches("a:holding")
        run.send_signal(signal.SIGSTOP)
    finally:
        os.kill(a.driver.pid, signal.SIGCONT)
    try:
        until((a.user / service.volume / "data").exists, service.errors)
    except BaseException:
        run.send_signal(signal.SIGCONT)
        raise
    with resumed_without_servers(run, service):
        until(lambda: "stood still" in service.errors() or service.log(), service.errors)
        time.sleep(1)
        assert service.log() == []
    service.reaches("a:holding", "a starts")


@pytest.mark.parametrize(("variables", "status"), [({}, 143), ({"NOTIFY_SOCKET": "/nonexistent"}, 0)])
def test_only_a_service_exits_with_0_when_it_is_cut_short(pair, service, variables, status):
    script = f"trap 'exit 143' TERM; echo a starts > {service.folder}/log; while :; do sleep 0.05; done"
    run = service.start(pair[0], command=["sh", "-c", script], env=os.environ | variables)
    service.reaches("a:holding", "a starts")
    run.terminate()
    assert run.wait(60) == status


def test_a_failed_job_with_two_volumes_does_not_keep_the_service_from_starting(pair, service):
    a, second = pair[0], f"{service.volume}-out"
    service.fleet.volume(second)
    assert service.start(a, f"--volume={second}:{a.user}/out", command=["false"]).wait(60) == 1
    service.reaches("")
    service.start(a)
    service.reaches("a:holding", "a starts")


def test_a_run_of_the_last_release_and_a_node_agent_of_it_take_turns_with_this_one(pair, service):
    a, old = pair[0], release(PREVIOUS_RELEASE)
    c = service.fleet.host("c")
    c.start_driver()
    flags = {"address": service.fleet.servers[0].url, "plugin": f"{PLUGIN}={c.driver_settings.socket}", "name": "c"}
    flags |= {"state-dir": c.root / "state", "base-dir": c.paths.base, "socket": c.socket, "device-dir": c.root / "dev"}
    agent = [sys.executable, "-m", "volstore", "node", "run", *(f"--{name}={value}" for name, value in flags.items())]
    with subprocess.Popen(agent, cwd=old, stderr=subprocess.DEVNULL) as old_agent:
        try:
            c.ready()
            service.start(a, cwd=old)
            service.reaches("a:holding", "a starts")
            new_run = service.start(c, "--health-cmd=true")
            service.reaches("a:holding c:waiting", "a starts")
            assert service.volstore("volume", "move", service.volume, "c").returncode == 0
            service.reaches("c:holding a:waiting", "a starts", "a stops", "c starts")
            assert service.volstore("volume", "move", service.volume, "a").returncode == 0
            service.reaches("a:holding c:waiting", "a starts", "a stops", "c starts", "c stops", "a starts")
            new_run.terminate()
            until(lambda: service.queue() == "a:holding", service.queue)
        finally:
            old_agent.terminate()


@pytest.mark.parametrize(
    ("option", "said"),
    [
        ("--health-retries=2", "--health-retries needs --health-cmd"),
        ("--health-cmd= ", "must not be empty"),
        ("--on-stop=echo 'open", "--on-stop is no command for sh"),
        ("--storage-timeout=10ms", "at least 1s"),
        ("--address=10.0.0.50", "with the length of its prefix"),
        ("--address=10.0.0.255/24", "can't be the address of a service"),
        ("--volume=w", "write VOLUME:PATH"),
        ("--volume=v:/srv/other", "only once"),
        ("--volume=w:/srv/v/wal", "/srv/v/wal is in /srv/v"),
    ],
)
def test_a_bad_option_is_refused_before_the_node_agent_is_asked(option, said, tmp_path):
    command = [
        sys.executable,
        "-m",
        "volstore",
        "run",
        f"--socket={tmp_path}/none",
        option,
        "v",
        "/srv/v",
        "--",
        "true",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert (done.returncode, said in done.stderr) == (2, True), done.stderr
