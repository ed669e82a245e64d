"""docs/guides/database.md on three guests, each of which is a server and a node. A client in the hub inserts rows
all the time, and notes each commit.

The commands come from the guide, with these differences. The lab has done step 1. Sizes are smaller, and b has
the spare disk that the guide offers in place of the pool file. No image can be pulled, so a stand-in runs the guests'
PostgreSQL. The backups and the notifications go to servers in the hub.
"""

import json
import re
import shlex
import subprocess
import sys
from functools import partial

from tests.invitations import on_a_terminal, with_tokens
from tests.machines import package
from tests.machines.lab import HUB, at_once
from tests.machines.replicas import Replicas
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.root import POSTGRESQL

GUIDE = (CHECKOUT / "docs/guides/database.md").read_text()
STEPS = re.split(r"^\*\*\d\. ", GUIDE, flags=re.M)
_PULLED = re.search(r" (postgres:\S+)", GUIDE)[1]
ADDRESS = "10.0.0.50"
PATIENT_SERVER = "[Service]\nEnvironment=VOLSTORE_RAFT_MULTIPLIER=5\n"
"""With shorter time-outs, emulated servers elect one leader after another."""
SHARED_DISK = "/dev/disk/by-id/virtio-shared0"
SAVE_IMAGES = f"docker save pg | dd of={SHARED_DISK} bs=1M conv=fsync"
LOAD_IMAGES = f"systemctl start docker; dd if={SHARED_DISK} bs=1M count=8 iflag=direct status=none | docker load"
_NTFY = f"""import http.server
class Topic(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
http.server.socketserver.TCPServer(("{HUB}", 8001), Topic).serve_forever()"""
DATA = "/var/lib/postgresql/data"
_AS_POSTGRES = "/usr/bin/setpriv --reuid postgres --regid postgres --clear-groups"
IMAGE = "".join(f"-v {path}:{path}:ro " for path in ("/usr", "/lib", "/lib64", "/etc/passwd", "/etc/group")) + "pg"
START = f"chown postgres {DATA}; chmod 700 {DATA}; exec {_AS_POSTGRES} {POSTGRESQL}/postgres -D {DATA}"
# Each file costs an emulated guest much time, so the hub makes the database, and drops its templates.
_NEW_DATABASE = f"""cd /var/tmp; rm -rf data
{POSTGRESQL}/initdb -N -k --no-locale --wal-segsize 1 -A trust data >&2; cd data
echo 'host all all all trust' >>pg_hba.conf
cat >postgresql.conf <<END
listen_addresses = '*'
unix_socket_directories = ''
shared_buffers = 16MB
max_wal_size = 16MB
dynamic_shared_memory_type = mmap
recovery_init_sync_method = syncfs
END
{POSTGRESQL}/postgres --single -D . postgres >&2 <<END
update pg_database set datistemplate = false
drop database template0
drop database template1
create table rows as select 0::bigint as number
END
tar -c ."""
# A connection to a host that hangs or is off would never end, so each connection has a time limit.
_CLIENT = """while sleep 1; do
    while sleep {pause}; do echo "insert into rows values ($(date +%s%N)) returning number;"; done |
        timeout {limit} {psql}
done 2>/dev/null >>{noted}"""


def turns_of(place):
    """For the words behind `# on`. A turn has the names of the hosts that run a command side by side."""
    return ["abc"] if place == "each host" else place.split(", then on ")


def commands_of(step):
    """Each command of a step, with its turns."""
    found = re.findall(r"^(.*?) +# on (.*)$", STEPS[step].replace("\\\n", ""), re.M)
    assert found, f"step {step} of the guide has no commands"
    return [(command, turns_of(place)) for command, place in found]


def pack_database(lab, shared_disk):
    """The archive reaches the guests on a shared disk."""
    lab.in_hub(f"{shlex.join(lab.debian)} {_AS_POSTGRES} sh -ec {shlex.quote(_NEW_DATABASE)} 1<>{shared_disk}")


def rows_in(lab, data, log):
    """Starts PostgreSQL in the hub, on copies of these folders of data and of its log. Returns the table's rows."""
    debian, place = shlex.join(lab.debian), "/var/tmp/restored"
    copying = f"rm -rf {place}; cp -a {data} {place}; cd {place}; rm -rf pg_wal postmaster.pid; cp -a {log} pg_wal"
    lab.in_hub(f"{debian} sh -ec '{copying}; chown -R postgres .; chmod 700 .'")
    asking = f"{debian} {_AS_POSTGRES} {POSTGRESQL}/postgres --single -D {place} postgres"
    return set(re.findall(r'number = "(\d+)"', lab.in_hub(asking, input="select number from rows\n")))


class ThreeHosts:
    """`cluster` must be new. Only its guests are used."""

    def __init__(self, cluster):
        self.cluster, self.lab = cluster, cluster.lab
        self.tools = Replicas(cluster)
        self.hosts, self.on, self.until = self.tools.hosts, self.tools.on, self.tools.until
        self.printed = []
        self.words = {
            "10GiB": "256MiB",
            _PULLED: IMAGE,
            "pg_isready": f"{POSTGRESQL}/pg_isready -U postgres",
            "--health-cmd": "--health-timeout 2m --health-interval 30s --health-cmd",  # Emulated guests are slow.
            "s3:https://s3.example/backups --secrets-file s3.env": f"rest:http://{HUB}:8000/",
            "https://ntfy.sh": f"http://{HUB}:8001",
            " --watch": "",
            "apt-get install -y": "dpkg -i",
        }
        self._noted, self._given_up = self.lab.work / "committed", set()
        connection = f"'host={ADDRESS} connect_timeout={5 * self.lab.clock.slowdown} user=postgres'"
        self._psql = f"{shlex.join(self.lab.debian)} {POSTGRESQL}/psql -qAt -v ON_ERROR_STOP=1 {connection}"

    def follow(self, step, part=slice(None)):
        """Runs a step's commands. Returns what the last one has printed."""
        for command, turns in commands_of(step)[part]:
            for names in turns:
                printed = "".join(at_once(*(partial(self.type, name, command) for name in names)))
        return printed

    def type(self, name, command):
        """Like an owner, this keeps the token and the password that a command prints."""
        for word, ours in {**self.words, "50GiB": self.hosts[name].pool.option}.items():
            command = command.replace(word, ours)
        if command.startswith("volstore setup server") and "--join" not in command:
            command = on_a_terminal(command + "\n")  # A comment may follow the command.
        with self.tools.explaining():
            printed = self.hosts[name].sh(f"cd /root; {command}", timeout=400 * self.lab.clock.slowdown)
        if "--join" not in command and (token := re.search(r"setup server --join (\S+)", with_tokens(printed))):
            self.words["--join - "] = f"--join {token[1]} "
        self.printed.append(printed)
        return printed

    def _install(self, host):
        """The guide's step 1. The guests have no lists of packages, so dpkg stands in for apt-get."""
        package.copy(host, package.of_checkout(), "/root/volstore_1.deb")
        self.on(host, "rm /usr/sbin/policy-rc.d; dpkg -i /root/volstore_1.deb; ln -s /opt/restic/restic /usr/local/bin")
        host.write("/etc/systemd/system/volstore.service.d/lab.conf", PATIENT_SERVER)

    def boot(self):
        def boot_one(name):
            self.hosts[name] = self.tools.guest(name)
            self._install(self.hosts[name])

        self.cluster.kill_server()
        pack_database(self.lab, self.cluster.shared_disks[0])
        at_once(*(partial(boot_one, name) for name in "abc"))

    def lose(self, names):
        """The hosts are off, and their disks are empty."""
        for host in (self.hosts[name] for name in names):
            host.power_cut()
            host.root_disk.erase()
            host.own_disk.erase()

    def bring_fresh(self, names):
        """Hosts after the guide's step 1, with the service's own file and images."""

        def bring(host):
            host.boot()
            self._install(host)
            host.pool.make()
            self.on(host, f"ip route add default via {HUB}")  # By that route, setup tells this network from Docker's.
            if host.name != "c":
                self.on(host, f"{commands_of(3)[0][0]}; {LOAD_IMAGES}")

        at_once(*(partial(bring, self.hosts[name]) for name in names))

    def make_cluster(self):
        self.follow(2)
        self.learn_token()

    def learn_token(self):
        for file in ("ca.pem", "admin-token"):
            (self.lab.work / file).write_text(self.on(self.hosts["c"], f"cat /etc/volstore/{file}"))

    def take_over_database(self):
        self.on(self.hosts["a"], f"volstore mount pg /mnt/pg; tar -xf {SHARED_DISK} -C /mnt/pg; volstore unmount pg")
        self.publish_image("pg")

    def publish_image(self, name):
        """The shared disk stands in for the place from which hosts pull images."""
        change = shlex.quote(f"CMD {json.dumps(['/bin/sh', '-ec', START])}")
        self.on(self.hosts["a"], f"systemctl start docker; docker import -c {change} /busybox.tar {name}")
        self.on(self.hosts["a"], SAVE_IMAGES)
        self.on(self.hosts["b"], LOAD_IMAGES)

    def run_service(self):
        self.follow(3)
        at_once(*(partial(self.on, host, "sync -f /etc") for host in self.hosts.values()))
        self.start_client()

    def start_client(self):
        self._noted.write_text("0\n")  # This row was in the packed database.
        second = self.lab.clock.slowdown
        client = _CLIENT.format(psql=self._psql, noted=self._noted, pause=0.3 * second, limit=15 * second)
        self.lab.start_in_hub(["bash", "-c", client])

    def start_backup_target(self):
        (target := self.lab.work / "backups").mkdir(exist_ok=True)
        self.lab.start_in_hub(["rclone", "serve", "restic", f"--addr={HUB}:8000", target], stderr=subprocess.DEVNULL)
        self.lab.start_in_hub([sys.executable, "-c", _NTFY], stderr=subprocess.DEVNULL)

    def get(self, path):
        """Asks the server on c, and outlasts an election."""
        curl = "curl -sS --fail -m 15 --retry 8 --retry-delay 3 --retry-all-errors --cacert ca.pem -o answer"
        self.tools.hub(f"""{curl} -H "X-Nomad-Token: $(cat admin-token)" 'https://10.0.0.13:4646{path}'""")
        return json.loads((self.lab.work / "answer").read_text())

    def sql(self, query):
        return self.tools.hub(f"{self._psql} -c {shlex.quote(query)}").split()

    def committed(self):
        return set(self._noted.read_text().split("\n")[:-1])

    def go_on_from(self, saved):
        """After a restore, only the commits `saved` must be there, and those from now on."""
        self.commits()
        self._given_up |= self.committed() - saved

    def has_address(self, host):
        return f"{ADDRESS}/" in self.on(host, "ip -o address")

    def commits(self):
        before = len(self.committed())
        self.until(lambda: len(self.committed()) > before + 5, "the client commits")

    def serves(self, host):
        """Waits until the client commits on this host, and checks that no commit is lost."""
        self.until(lambda: self.has_address(host), f"{host.name} has the address")
        self.commits()
        lost = self.committed() - self._given_up - set(self.sql("select number from rows"))
        assert not lost, f"{len(lost)} commits are lost: {self._around(min(lost, key=int))}"

    def _around(self, number):
        """A commit's number is its time, so a gap after a lost commit shows that it was the last before a fault."""
        noted = sorted(self.committed(), key=int)
        at = noted.index(number)
        return f"the first is {number}, among {noted[max(at - 2, 0) : at + 3]}"

    def settle(self):
        """Waits for two current copies, a holder and a standby. Returns those two hosts."""
        seen = {}

        def roles():
            seen.update(copies=self.get("/v1/volume/csi/pg/copies")["Copies"], queue=self.get("/v1/standbys"))
            fit = {row["State"]: self.hosts[row["NodeName"]] for row in seen["queue"] if not row["Obstacle"]}
            if [copy["State"] for copy in seen["copies"]] != ["current"] * 2 or set(fit) != {"holding", "waiting"}:
                return None
            in_step = "ro:Primary/Secondary ds:UpToDate/UpToDate" in self.on(fit["holding"], "cat /proc/drbd")
            return in_step and (fit["holding"], fit["waiting"])

        try:
            holder, standby = self.until(roles, "two current copies, a holder and a standby")
        except AssertionError as error:
            error.add_note(f"{seen}\n{self.get('/v1/operator/health')['Details']}")
            raise
        self.serves(holder)
        self.until(lambda: not self.has_address(standby), f"{standby.name} has given up the address")
        self.until(lambda: not self.tools.succeeds(standby, "pgrep -x postgres"), "only the holder runs PostgreSQL")
        return holder, standby
