"""Hosts around a hub, which is a network namespace that routes between them and may run a server.

The machine's own network isn't changed, and all of a lab's processes are in one cgroup: several labs can run at once.
"""

import json
import os
import shutil
import subprocess
import sys
import time
import uuid
from pathlib import Path

from tests.real_hosts.host import Host, remove_cgroup

HUB = "10.27.0.1"
_VOLSTORE = [sys.executable, "-m", "volstore"]
_PATIENT = {"heartbeat_interval": "200ms", "election_timeout_min": "1500ms", "election_timeout_max": "3s"}
"""For servers that share two cores with engines."""
_PLUGIN = """\
[Unit]
Before=volstore-node.service

[Service]
ExecStart=/opt/volstore/bin/volstore plugin dir /srv/shared --shared
Restart=always

[Install]
WantedBy=multi-user.target
"""


def until(condition, what, seconds=60):
    """The first true value of `condition()`."""
    end = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.2)
    return found


def _toml(**values):
    return "".join(f"{key} = {json.dumps(value)}\n" for key, value in values.items())


class Lab:
    """`shared` is /srv/shared on every host. The plugin `dir` has its volumes there."""

    def __init__(self, root, directory):
        self.root, self.directory = root, directory
        self.shared = directory / "shared"
        self.shared.mkdir()
        self.servers = [f"http://{HUB}:4646"]
        self.hosts = []
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        cgroups = next(Path(mount[1]) for mount in mounts if mount[2] == "cgroup2")
        self.cgroup = cgroups / f"lab-{os.getpid()}-{uuid.uuid4().hex[:4]}"
        (self.cgroup / "hub").mkdir(parents=True)
        self._started, self._server = [], None
        # If this program dies, the hub's input ends, and it kills all that the lab has started.
        hub = ["unshare", "-n", "sh", "-c", f"echo; read never; echo 1 > {self.cgroup}/cgroup.kill"]
        self._hub = subprocess.Popen(hub, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert self._hub.stdout.readline(), "no network namespace could be made"
        self._inside = ["nsenter", "-t", str(self._hub.pid), "-n"]
        self.in_hub(f"ip link set lo up; ip addr add {HUB}/32 dev lo; echo 1 > /proc/sys/net/ipv4/ip_forward")

    def close(self):
        for host in self.hosts:
            host.power_cut()
        self._hub.communicate()
        for process in self._started:
            process.kill()
            process.wait()
        remove_cgroup(self.cgroup)
        for host in self.hosts:
            shutil.rmtree(host.disk)

    # The hub

    def _environment(self):
        variables = {name: os.environ[name] for name in ("PATH", "PYTHONDONTWRITEBYTECODE") if name in os.environ}
        return {**variables, "HOME": str(self.directory), "VOLSTORE_ADDR": ",".join(self.servers)}

    def _run(self, arguments, input="", timeout=180):
        return subprocess.run(
            [*self._inside, *arguments], input=input, capture_output=True, text=True, timeout=timeout,
            env=self._environment(), cwd=self.directory,
        )  # fmt: skip

    def _output(self, arguments, input="", **more):
        done = self._run(arguments, input, **more)
        assert done.returncode == 0, f"{arguments}: exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def in_hub(self, script, **more):
        return self._output(["sh", "-ec", script], **more)

    def start_in_hub(self, arguments, **more):
        """The process is killed when the lab closes."""
        enter = ["sh", "-ec", f'echo $$ > {self.cgroup}/hub/cgroup.procs; exec "$@"', "-", *self._inside]
        more = {"env": self._environment(), "cwd": self.directory, **more}
        self._started.append(subprocess.Popen([*enter, *arguments], **more))
        return self._started[-1]

    def volstore(self, *arguments, input=""):
        return self._output([*_VOLSTORE, *arguments], input)

    def api(self, method, path, body=None):
        """The answer of the first server that can be reached."""
        sending = [] if body is None else ["--data-binary", "@-"]
        curl = ["curl", "-sS", "--fail-with-body", "--connect-timeout", "2", "-X", method, *sending]
        for server in self.servers:
            done = self._run([*curl, server + path], json.dumps(body))
            if done.returncode not in (7, 28):  # no connection
                break
        assert done.returncode == 0, f"{method} {path}: {done.stderr}{done.stdout}"
        return json.loads(done.stdout or "null")

    # The registry

    def start_server(self, settings=""):
        """One server in the hub, with the data of the last one."""
        file = self.directory / "volstore.toml"
        file.write_text(_toml(name="hub", data_dir="data", http_addr=f"{HUB}:4646", insecure_bind=True) + settings)
        with (self.directory / "server.log").open("a") as log:
            self._server = self.start_in_hub([*_VOLSTORE, "agent", "--config", file], stdout=log, stderr=log)
        self._wait_for_leader()

    def kill_server(self):
        self._server.kill()
        self._server.wait()

    def serve_on(self, hosts, settings=""):
        """A server on each of these hosts, as volstore.service."""
        self.servers = [f"http://{host.address}:4646" for host in hosts]
        members = [f"{host.name}={host.address}:4647" for host in hosts]
        for host in hosts:
            own = {"name": host.name, "http_addr": f"{host.address}:4646", "raft_addr": f"{host.address}:4647"}
            text = _toml(**own, **_PATIENT, servers=members, data_dir="/var/lib/volstore/data", insecure_bind=True)
            host.write("/etc/volstore/volstore.toml", text + settings)
            host.sh("systemctl enable --now --no-block volstore")
        self._wait_for_leader()

    def _wait_for_leader(self):
        for server in self.servers:
            asking = ["curl", "-sf", "-m", "10", f"{server}/v1/nodes"]
            until(lambda asking=asking: self._run(asking).returncode == 0, f"{server} answers", 180)

    def register(self, volume_id, access_mode="single-node-writer"):
        """A volume whose files are in `shared / volume_id`."""
        (self.shared / volume_id).mkdir()
        capability = {"AccessMode": access_mode, "AttachmentMode": "file-system"}
        volume = {"ID": volume_id, "Name": volume_id, "ExternalID": volume_id, "PluginID": "dir"}
        self.api("PUT", f"/v1/volume/csi/{volume_id}", {"Volumes": [{**volume, "RequestedCapabilities": [capability]}]})

    # Hosts

    def host(self, name, binds=None, devices=(), wait=True):
        """A booted host on which volstore is installed, and nothing of it is enabled."""
        host = Host(self, name, len(self.hosts) + 1, {self.shared: "/srv/shared", **(binds or {})}, devices)
        self.hosts.append(host)
        host.boot(wait)
        return host

    def join(self, hosts, settings=""):
        """Enables the node agent and the plugin `dir` on these hosts, and waits until the registry has both."""
        plugins = ["dir=/run/volstore/plugins/dir/csi.sock"]
        for host in hosts:
            host.write("/etc/volstore/node.toml", _toml(servers=self.servers, plugins=plugins) + settings)
            host.write("/etc/systemd/system/csi-dir.service", _PLUGIN)
            host.sh("systemctl enable --now --no-block csi-dir volstore-node")

        def ready():
            if not self.api("GET", "/v1/plugins?type=csi"):
                return False
            ids = {node["Name"]: node["ID"] for node in self.api("GET", "/v1/nodes")}
            instances = self.api("GET", "/v1/plugin/csi/dir")["Nodes"]
            return all(instances.get(ids.get(host.name), {}).get("Healthy") for host in hosts)

        until(ready, "the nodes report their plugins", 180)

    def nodes(self, *names, settings=""):
        hosts = [self.host(name, wait=False) for name in names]
        for host in hosts:
            host.wait_for_boot()
        self.join(hosts, settings)
        return hosts
