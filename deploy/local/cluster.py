"""`make cluster`: three servers on this machine, each with its log in a file, until Ctrl-C stops them.

    python deploy/local/cluster.py [--dir DIR] [--fresh] [--port PORT] [--secure]

HTTP on 127.0.0.1:4646, :4656 and :4666, Raft on the next port of each. Data, configuration and logs are kept in --dir
(.volstore-cluster) for the next time; --fresh begins again. The servers get the sample plugin of `make run`, and the
time-outs of `volstore setup`. While a server runs, its process ID is in NAME.pid.

While the servers run on those ports, the context `make-cluster` names all three, so that a `volstore` command without
an address also works when s1 is down. If you use a context of your own, that context stays in use.

With --secure, `volstore setup` makes the servers, with TLS and access control, and as root also a node.
"""

import argparse
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
import tomllib
from pathlib import Path

import secured

from volstore.cli.nodes.heartbeats import Heartbeats
from volstore.client import ClientError, Connection, SyncClient
from volstore.client.connection import DEFAULT_ADDRESS
from volstore.common.addresses import host_and_port
from volstore.linux.mounts import mountinfo
from volstore.registry.server.sample import sample_report
from volstore.terminal import contexts
from volstore.terminal.output import Failed

SERVERS = ("s1", "s2", "s3")
START_WITHIN, STOP_WITHIN = 60.0, 20.0
_MARKER = "made-by-make-cluster"
_CONTEXT = "make-cluster"
_ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--dir", type=Path, default=Path(".volstore-cluster"))
    parser.add_argument("--fresh", action="store_true", help="remove what is in --dir first")
    parser.add_argument("--port", type=int, help="the first HTTP port of a new cluster, instead of 4646")
    parser.add_argument("--secure", action="store_true", help="rehearse `volstore setup`")
    given = parser.parse_args()
    folder: Path = given.dir
    if folder.exists() and any(folder.iterdir()) and not (folder / _MARKER).is_file():
        print(f"{folder} was not made by this command, so it is left alone: give another --dir", file=sys.stderr)
        return 2
    if secured.runs_in(folder):
        print(
            f"The cluster in {folder} runs already: stop it, or kill the processes in its .pid files", file=sys.stderr
        )
        return 1
    if not given.fresh and ((folder / "s1.toml").exists() if given.secure else secured.is_in(folder)):
        made = "without" if given.secure else "with"
        print(f"The cluster in {folder} was made {made} --secure: to begin again, add --fresh", file=sys.stderr)
        return 2
    if given.fresh and folder.exists():
        if left := mountinfo.read().below(str(folder.resolve())):
            print(f"--fresh would empty what is mounted in {folder}: first unmount {', '.join(left)}", file=sys.stderr)
            return 2
        shutil.rmtree(folder)
    folder.mkdir(exist_ok=True, mode=0o700)
    (folder / _MARKER).touch()
    # An exception, so that the servers are stopped even if a signal comes before all of them run.
    for number in _ENDING:
        signal.signal(number, _interrupt)
    if given.secure:
        return secured.rehearse(folder, given.port)
    volstore = [sys.executable, "-P", "-m", "volstore"]
    if not (folder / "s1.toml").exists():
        port = [] if given.port is None else ["--port", str(given.port)]
        if code := subprocess.call(
            [*volstore, "init", "cluster", f"--servers={len(SERVERS)}", f"--dir={folder}", *port]
        ):
            return code
    settings = [tomllib.loads((folder / f"{name}.toml").read_text()) for name in SERVERS]
    urls = [f"http://{server['http_addr']}" for server in settings]
    if given.port not in (None, host_and_port(settings[0]["http_addr"])[1]):
        print(f"The cluster in {folder} is at {urls[0]}: another --port needs --fresh", file=sys.stderr)
        return 2
    if why := _why_not_listen([server[name] for server in settings for name in ("http_addr", "raft_addr")]):
        print(
            f'{why}. Stop `make run` or Nomad, or begin again: make cluster ARGS="--fresh --port 5646"', file=sys.stderr
        )
        return 1
    servers: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for name in SERVERS:
            with (folder / f"{name}.log").open("ab") as log:
                command = [*volstore, "agent", "--config", str(folder / f"{name}.toml")]
                # Its own session: Ctrl-C at the terminal is for this process, which stops the servers in order.
                servers[name] = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
            (folder / f"{name}.pid").write_text(f"{servers[name].pid}\n")
            print(f"{name} runs as process {servers[name].pid}, its log is {folder / f'{name}.log'}")
        beats = _sample(",".join(urls))
        _set_context(urls)
        print(
            f"The servers answer at {', '.join(urls)}; Ctrl-C stops them.\nTry in a second terminal:\n"
            f"  export PATH={shlex.quote(str(Path(sys.executable).parent))}:$PATH VOLSTORE_ADDR={','.join(urls)}\n"
            "  volstore volume init - | volstore volume register -\n"
            "  volstore server members\n"
            f"In a browser: {urls[0]}/ui/",
            flush=True,
        )
        return _watch(servers, folder, beats)
    except ClientError as error:
        print(f"The cluster doesn't answer: {error}. The logs in {folder} say why", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 0
    finally:
        _stop(servers, folder)
        _remove_context(urls)


def _set_context(urls: list[str]) -> None:
    """Tell the commands that would ask only s1, at the default address, of the other servers too."""
    if DEFAULT_ADDRESS not in urls:
        return
    try:
        known = contexts.load()
        if known.current in ("", _CONTEXT):
            known.named[_CONTEXT], known.current = {"address": ",".join(urls)}, _CONTEXT
            contexts.save(known)
            print(f"While the servers run, commands find them by the context {_CONTEXT} in {contexts.path()}")
    except Failed as error:
        print(f"Without VOLSTORE_ADDR, commands will ask only {SERVERS[0]}: {error}", file=sys.stderr)


def _remove_context(urls: list[str]) -> None:
    try:
        if DEFAULT_ADDRESS in urls and _CONTEXT in contexts.load().named:
            contexts.remove(_CONTEXT)
    except (Failed, OSError) as error:
        print(f"Can't remove the context {_CONTEXT}: {error}", file=sys.stderr)


def _why_not_listen(addresses: list[str]) -> str:
    for address in addresses:
        try:
            socket.create_server(host_and_port(address)).close()
        except OSError as error:
            return f"Can't listen on {address}: {os.strerror(error.errno or 0)}"
    return ""


def _sample(addresses: str) -> Heartbeats:
    """Report the sample nodes, as soon as there is a leader. Raises ClientError."""
    patient = SyncClient(Connection(addresses), patience=START_WITHIN)
    nodes = sample_report()

    def report(id: str) -> float:
        return float(patient.put(f"/v1/node/{id}", nodes[id])["HeartbeatTTL"]) / 1e9

    beats = Heartbeats(SyncClient(Connection(addresses), timeout=2.0, patience=0), report)
    for id in nodes:
        beats.schedule(id, report(id))
    return beats


def _interrupt(_number: int, _frame: object) -> None:
    # make passes its own SIGTERM on, and people press Ctrl-C twice. A second signal must not break the stop.
    for number in _ENDING:
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def _watch(servers: dict[str, subprocess.Popen[bytes]], folder: Path, beats: Heartbeats) -> int:
    """Wait until all servers have ended. One that ends is reported, but not restarted, so that one can look at it."""
    while servers:
        for name, process in list(servers.items()):
            if (code := process.poll()) is not None:
                del servers[name]
                (folder / f"{name}.pid").unlink(missing_ok=True)
                print(f"{name} ended with code {code}; the last lines of {folder / f'{name}.log'} say why", flush=True)
        if len(servers) > len(SERVERS) // 2:
            beats.beat()
        time.sleep(0.2)
    return 1


def _stop(servers: dict[str, subprocess.Popen[bytes]], folder: Path) -> None:
    """Stop one server after the other, so that each leader can transfer its leadership."""
    for name, process in servers.items():
        process.terminate()
        try:
            process.wait(STOP_WITHIN)
        except subprocess.TimeoutExpired:
            print(f"{name} did not stop within {STOP_WITHIN:g} s and is killed", file=sys.stderr)
            process.kill()
            process.wait()
        (folder / f"{name}.pid").unlink(missing_ok=True)
    print("All stopped", flush=True)


if __name__ == "__main__":
    sys.exit(main())
