"""What `service install` refuses, with an engine that answers from tables. tests/real_hosts has the real engines."""

import json
import shlex
import socket
from pathlib import PurePosixPath
from types import SimpleNamespace

import pytest

from volstore.hosts.layout import gathering, rules
from volstore.hosts.layout.rules import HostPath, Sort
from volstore.hosts.run.containers import compose
from volstore.linux.mounts import mountinfo
from volstore.linux.process.workload import ExitError

HOST = {
    "/opt/app.conf": ("ext4", Sort.FILE),
    "/opt/acme.json": ("ext4", Sort.FILE),
    "/opt/socket": ("ext4", Sort.SPECIAL),
    "/nas/films": ("nfs4", Sort.FOLDER),
    "/opt/Caddyfile": ("ext4", Sort.MISSING),
    "/opt/new": ("ext4", Sort.MISSING),
    "/opt/prometheus.yml": ("ext4", Sort.STAND_IN),
    "/var/log/app": ("ext4", Sort.MISSING),
    "/sys/fs": ("sysfs", Sort.FOLDER),
}
OF_LENDER = [{"Type": "volume", "Name": "lent", "Driver": "local", "Destination": "/lent", "RW": True}]
THINGS = {
    "image": {
        "app": {"Config": {}},
        "mongo": {"Config": {"Volumes": {"/data/db/": {}}}},
        "grafana": {"Config": {"Volumes": {"/lib": {}}, "User": "472:0"}},
    },
    "volume": {
        "old": {"Driver": "local"},
        "bound": {"Driver": "local", "Options": {"o": "bind", "type": "none", "device": "/srv/db/files"}},
        "astray": {"Driver": "local", "Options": {"o": "rw,bind", "type": "none", "device": "/opt/files"}},
        "nas": {"Driver": "local", "Options": {"type": "nfs", "device": ":/export"}},
        "disk": {"Driver": "local", "Options": {"type": "ext4", "device": "/dev/sdb"}},
        "mail": {"Driver": "volstore"},
    },
    "container": {"lender": {"Id": "0" * 64, "Config": {"Hostname": "0" * 12}, "Mounts": OF_LENDER}},
    "pod": {
        "lending": {"InfraContainerID": "lender"},
        "bare": {"SharedNamespaces": ["ipc", "net", "uts"], "InfraConfig": {"uts_ns": "private"}},
        "loose": {"CreateInfra": False},
        "open": {"SharedNamespaces": ["ipc", "net", "uts"], "InfraConfig": {"uts_ns": "host"}},
    },
}
RUN = "docker run -v /srv/db:/data"


@pytest.fixture
def flaws(monkeypatch):
    def host_path(source, places):
        return HostPath(PurePosixPath(source), *HOST.get(source, ("ext4", Sort.FOLDER)))

    async def found(line, config=None, hook="", pull=None, things=THINGS):
        async def run(words):
            if "config" in words and config is not None:
                return json.dumps({"name": "shop"} | config)
            if words[2:3] == ["inspect"] and words[-1] in things[words[1]]:
                return json.dumps([things[words[1]][words[-1]]])
            if words[1] != "version":
                raise ExitError("no such thing")
            return ""

        command, known = shlex.split(line), {"paths": {"db": "/srv/db"}, "volume": "db", "health": None, "on_stop": ""}
        service = SimpleNamespace(command=command, compose=compose.parse(command), on_start=hook, **known)
        return [f"{flaw.what}: {flaw.cure}" for flaw in await gathering.Review(service, run, pull).flaws()]

    monkeypatch.setattr(gathering, "host_path", host_path)
    return found


@pytest.mark.parametrize(
    "line",
    [
        f"{RUN} app",
        f"{RUN} -v /srv/db/db:/data/db mongo",
        f"{RUN} --tmpfs /data/db:size=1m mongo",
        f"{RUN} --mount type=tmpfs,dst=/data/db mongo",
        f"{RUN} -v /opt:/a:ro,z -v /b:ro --mount type=bind,src=/opt,dst=/c,readonly --volumes-from lender:ro app",
        f"{RUN} -v /var/cache/app:/a -v /var/log/app:/b -v logs:/var/log/app -v /tmp app",
        f"{RUN} -v /var/log/app:/a:ro -v /opt/new:/var/log/app -v /tmp/a:/tmp/a -v /tmp/b -v /opt/socket:/tmp/s app",
        f"{RUN} -v /opt/socket:/a -v /sys/fs:/b -v /nas/films:/c -v /opt/app.conf:/app.conf app",
        f"{RUN} -v /opt/app.conf:/etc/app/app.yml -v /opt/app.conf:/app/configuration.yaml app",
        f"{RUN} -e NEO4J_AUTH=none -e SMTP_AUTH=login -e URL_AUTH=https://sso app --token-file /token --no-token serve",
        "sh -c 'curl -u admin:$PW http://web; app --dsn app:$PW@tcp(db)/app --token $TOKEN'",
        f"{RUN} -v bound:/a -v nas:/b -v mail:/c --mount src=new,dst=/d,volume-driver=volstore app",
        f"{RUN} -v /srv/db/other.db:/data/app.db app",
        f"{RUN} --network host --hostname db app",
        f"{RUN} app -v /opt:/opt",
        f"{RUN} -e DB_PASSWORD_FILE=/pw -e TOKEN -e MYSQL_ALLOW_EMPTY_PASSWORD=yes -e URL=redis://db:6379/1 app",
        f"{RUN} -e PROXY_PASS=http://web:80?to=a@b -e DB__PASSWORD=file:///pw -e BYPASS=lan -e SHOW_PASSWORD=off app",
        f"{RUN} --name mysql -p3306:3306 app --mysql-native-password=ON",
        "sh -c 'psql --no-password shop; mysqladmin ping -p$PW; redis-cli -a \"$PW\" ping; cp -pr a b'",
        "docker run -v db:/data app",
        "podman run -v /srv/db:/data --image-volume tmpfs --pod bare mongo",
        "podman run -v /srv/db:/data --pod loose --hostname db app",
        "sh -c 'PASSWORD=$(cat /pw) docker run -v /opt:/data app'",
    ],
)
async def test_a_sound_command_has_no_flaw(flaws, line):
    assert await flaws(line) == []


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (f"{RUN} mongo", "add `-v /srv/db/db:/data/db`"),
        (f"{RUN} -div/opt/files:/a app", "replace that mount by `-v /srv/db/files:/a`"),
        (f"{RUN} --volume=/srv:/a app", "the folder /srv, which the container has at /a"),
        (f"{RUN} -v /srv/db2:/a app", "the folder /srv/db2"),
        (f"{RUN} --mount type=bind,source=/opt,target=/a,ro=false app", "the folder /opt"),
        (f"{RUN} --mount dst=/a app", "the unnamed volume"),
        (f"{RUN} -v new:/a app", "the local volume new"),
        (f"{RUN} -v new:/tmp/kraft-logs app", "the local volume new"),
        (f"{RUN} -v /opt/files:/var/tmp/a app", "the folder /opt/files"),
        (f"{RUN} -v /opt/new:/a app", "the folder /opt/new"),
        (f"{RUN} -v /opt/new:/a:ro app", "this host lacks /opt/new"),
        (f"{RUN} -v /opt/Caddyfile:/Caddyfile app", "this host lacks /opt/Caddyfile"),
        (f"{RUN} -v /opt/new:/acme.json app", "replace that mount by `-v /srv/db/acme.json:/acme.json`"),
        (f"{RUN} -v /opt/prometheus.yml:/etc/p.yml:ro app", "remove the empty folder"),
        (f"{RUN} -v astray:/a app", "the local volume astray"),
        (f"{RUN} -v disk:/a app", "the local volume disk"),
        (f"{RUN} --volumes-from lender app", "the local volume lent"),
        (f"{RUN} --volumes-from gone app", "needs the container gone"),
        (f"{RUN} -v /opt/acme.json:/etc/app/acme.json app", "add :ro"),
        (f"{RUN} -v /opt/app.conf:/config/users_database.yml app", "add :ro"),
        (f"{RUN} -v /opt/app.conf:/app/config.db app", "the file /opt/app.conf"),
        (f"{RUN} --volume-driver volstore -v old:/a app", "docker volume rm old`"),
        (f"{RUN} grafana", "also replace that mount by `-v /srv/db/data:/data`"),
        (f"{RUN} --network host app", "add `--hostname volstore-db --add-host volstore-db:127.0.0.1`"),
        (f"{RUN} --uts host app", "remove `--uts host`"),
        (f"{RUN} --network container:lender app", "make the container lender again"),
        ("docker run -v /srv/db/x/app.db:/app/x/app.db app", "`-v /srv/db/x:/app/x`"),
        ("docker run app", "no container mounts volume db"),
        ("docker start -a lender", "the local volume lent"),
        ("docker --context far run app", "begin the command with `docker run`"),
        ("docker-compose up", "needs Compose 2"),
        ("podman run -v db:/data app", "run `podman volume create --driver volstore db`"),
        ("podman run -v /srv/db:/data --pod lending app", "the local volume lent"),
        ("podman run -v /srv/db:/data --pod loose app", "add `--hostname volstore-db`"),
        ("podman run -v /srv/db:/data --pod open app", "remove `--uts host`"),
        (f"{RUN} -v /opt/acme.json:/acme.json app", "replace that mount by `-v /srv/db/acme/acme.json:/acme.json`"),
    ],
)
async def test_a_flaw_of_a_command_is_named_with_its_cure(flaws, line, words):
    assert words in "\n".join(await flaws(line))


@pytest.mark.parametrize(
    "text",
    [
        *("-e S3_SECRET=hunter2", "-eDB_PASS=hunter2", "--password hunter2", "--password=hunter2", "pg://u:hunter2@db"),
        *("-e PASS=hunter2", "-e db_pass=hunter2", "-e SECRET_KEY_BASE=hunter2", "-e N8N_ENCRYPTION_KEY=hunter2"),
        *("--requirepass=hunter2", "-e 'ARGS=--requirepass hunter2'", "--masterauth hunter2"),
        *("mysqladmin ping -uroot -phunter2", "redis-cli -h db -a hunter2 ping", "-e DB_PASSWORD=on-hunter2"),
        *("-e NEO4J_AUTH=neo4j/hunter2", "-e APP_KEY=base64:hunter2", "--token hunter2", "--admin-token=hunter2"),
        *("curl -fs -u admin:hunter2 http://web", "'app:hunter2@tcp(db)/app'"),
    ],
)
async def test_a_password_is_refused_and_not_repeated(flaws, text):
    for (flaw,) in (await flaws(f"mydb {text}"), await flaws("mydb", hook=f"prepare {text}")):
        assert ("password" in flaw, "hunter2" in flaw) == (True, False)


async def test_a_hook_may_make_podmans_volume_or_use_the_path_itself(flaws):
    assert await flaws("podman run -v db:/data app", hook="podman volume create --ignore --driver volstore db") == []
    assert await flaws("docker run app", hook="restore $VOLSTORE_PATH") == []
    assert await flaws(f"{RUN} -v /opt/Caddyfile:/Caddyfile:ro app", hook="render > /opt/Caddyfile") == []


async def test_a_projects_secret_is_a_bound_file(flaws):
    config = {"services": {"db": DB | {"secrets": [{"source": "pw"}]}}, "secrets": {"pw": {"file": "/opt/new"}}}
    assert "this host lacks /opt/new" in (await flaws("docker compose up", config))[0]


async def test_only_a_missing_image_is_pulled_and_then_judged(flaws):
    things, pulled = THINGS | {"image": dict(THINGS["image"])}, []

    def pull(name):
        pulled.append(name)
        things["image"]["new"] = THINGS["image"]["mongo"]

    assert await flaws(f"{RUN} app", pull=pull, things=things) == []
    assert "/data/db" in (await flaws(f"{RUN} new", pull=pull, things=things))[0]
    assert "can't be pulled" in (await flaws(f"{RUN} typo", pull=pull, things=things))[0]
    assert (pulled, await flaws(f"{RUN} typo")) == (["new", "typo"], [])


def mount(source, target, **more):
    return {"type": "bind" if source.startswith("/") else "volume", "source": source, "target": target, **more}


DB = {"image": "app", "hostname": "db", "volumes": [mount("/srv/db/pg", "/data")]}


@pytest.mark.parametrize(
    ("parts", "cures"),
    [
        ({"web": {"image": "app", "volumes_from": ["db:ro"]}}, []),
        ({"web": {"image": "mongo", "tmpfs": "/data/db"}}, []),
        ({"model": {"provider": {"type": "model"}}}, []),
        ({"web": {"image": "app", "volumes_from": ["db"], "network_mode": "service:db"}}, []),
        ({"web": {"image": "app", "volumes_from": ["db"]}}, ["add `hostname: web` to web"]),
        ({"web": {"image": "app", "volumes_from": ["db"], "network_mode": "host"}}, ['["web:127.0.0.1"]` to web']),
        ({"db": DB | {"uts": "host"}}, ["remove `uts: host`"]),
        ({"web": {"image": "app", "volumes_from": ["container:lender"]}}, ["`- /srv/db/lent:/lent`", "hostname: web"]),
        ({"web": {"image": "app", "volumes": [mount("ours", "/a")]}}, ["docker volume rm old", "hostname: web"]),
        (
            {"web": {"image": "mongo"}, "queue": {"image": "app", "volumes": [mount("/opt/pg", "/a")]}},
            ["/srv/db/web-db:/data/db", "/srv/db/pg-2:/a", "hostname: web", "hostname: queue"],
        ),
        (
            {
                "web": {"image": "app", "hostname": "web", "volumes": [mount("files", "/a")]},
                "proxy": {"image": "app", "volumes": [mount("files", "/b", read_only=True)]},
            },
            ["/srv/db/shop_files:/a`", "/srv/db/shop_files:/b:ro`"],
        ),
    ],
)
async def test_a_project_gets_all_its_cures_at_once(flaws, parts, cures):
    volumes = {"ours": {"name": "old", "driver": "volstore"}, "files": {"name": "shop_files"}}
    found = await flaws("docker compose up", {"services": {"db": DB} | parts, "volumes": volumes}, pull=print)
    assert [cure in flaw for cure, flaw in zip(cures, found, strict=True)] == [True] * len(cures), found


@pytest.mark.parametrize(
    ("engine", "policy", "number"),
    [
        ("docker", {"restart": "always"}, 0),
        ("podman", {"restart": "always"}, 1),
        ("podman", {"restart": "unless-stopped"}, 1),
        ("podman", {"deploy": {"restart_policy": {"condition": "any"}}}, 1),
        ("podman", {"restart": "always", "deploy": {"restart_policy": {"condition": "on-failure"}}}, 0),
    ],
)
async def test_only_podman_is_refused_a_part_that_a_boot_would_start(flaws, engine, policy, number):
    assert len(await flaws(f"{engine} compose up", {"services": {"db": DB | policy}})) == number


def test_links_are_followed_up_to_the_services_path_and_no_further(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "db").symlink_to("/nowhere")
    (tmp_path / "link").symlink_to("db")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "file").touch()
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind("socket")
    found = {name: gathering.host_path(name, [f"{tmp_path}/db"]) for name in ("./link/pg", "loop", "file", "socket")}
    assert found["./link/pg"].path == tmp_path / "db/pg"
    assert [each.sort for each in found.values()] == [Sort.FOLDER, Sort.FOLDER, Sort.FILE, Sort.SPECIAL]


@pytest.mark.parametrize(
    ("name", "sort"), [("gone/x", Sort.MISSING), ("a.conf", Sort.STAND_IN), ("conf.d", Sort.FOLDER)]
)
def test_a_missing_file_is_told_from_the_folder_that_docker_leaves_in_its_place(tmp_path, name, sort):
    for folder in ("a.conf", "conf.d"):
        (tmp_path / folder).mkdir()
    assert gathering.host_path(f"{tmp_path}/{name}", []).sort is sort


def test_nothing_is_looked_up_on_a_nas(tmp_path, monkeypatch):
    (tmp_path / "link").symlink_to("/opt")
    nas = SimpleNamespace(holding=lambda path: SimpleNamespace(fs_type="nfs" if str(tmp_path) in path else "ext4"))
    monkeypatch.setattr(mountinfo, "read", lambda: nas)
    found = gathering.host_path(f"{tmp_path}/link", [])
    assert (found.path, rules.is_on_this_host(found.file_system)) == (tmp_path / "link", False)
