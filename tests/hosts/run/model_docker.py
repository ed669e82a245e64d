"""The containers of the host in model.py, as Docker describes them and as the kernel shows them."""

import asyncio
import hashlib
import json
import re
from datetime import UTC, datetime

from volstore.hosts.run.containers.running import ticks
from volstore.linux.engines.compose import ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL
from volstore.linux.engines.containers import DOCKER, Container
from volstore.linux.mounts.mountinfo import Mount
from volstore.linux.process.workload import ExitError

BY_PATH = {"Source": "/srv/db", "Destination": "/data", "RW": True}
BY_NAME = {"Name": "db", "Driver": "volstore", "Source": "/agent/db", "Destination": "/data", "RW": True}
BY_LINK = BY_PATH | {"Source": "/link/to/db"}
READ_ONLY = BY_PATH | {"RW": False}
OF_PROJECT = {PROJECT_LABEL: "shop", SERVICE_LABEL: "pg", ONE_OFF_LABEL: "False"}
COMPOSE = "docker compose up"


def part(name):
    return OF_PROJECT | {SERVICE_LABEL: name}


def id_of(name):
    return hashlib.sha256(name.encode()).hexdigest()


class ModelContainer:
    """Stands in for `Running`. A mount shows the volume db if its source ends with that name. Docker refuses the
    verbs in `refuses` for this container. `exit_codes` are those of its ends that Docker still has events of.
    `layer` has the files in its own layer."""

    def __init__(self, host, name, mounts, image="pg", policy="no", labels=None, grace=None, is_removed=False):
        self._host, self.name, self.mounts, self.image = host, name, mounts, image
        self.policy, self.labels, self.grace, self.is_removed = policy, labels or {}, grace, is_removed
        self.container, self.created = Container(DOCKER, id_of(name)), host.date()
        self.is_frozen = self.is_unkillable = False
        self.restarts = self.stop_seconds = 0
        self.health, self.finished, self.exit_codes, self.refuses = "healthy", 0, [], set()
        self.layer, self.members = set(), ((0, 1),)
        self.start()

    def start(self):
        self.status, self.exit_code, self.began, self.started = "running", 0, ticks(), self._host.date()

    def end(self, how="end", exit_code=0):
        if self.status != "exited" and not self.is_unkillable:
            self.status, self.exit_code, self.finished = "exited", exit_code, self._host.date()
            self._host.deeds.append(f"{how} {self.name}")

    @property
    def lives(self):
        return self.status == "running"

    @property
    def of_volume(self):
        return [mount for mount in self.mounts if mount["Source"].endswith("/db")]

    def is_in(self, cgroup):
        return False

    def freeze(self):
        was_frozen, self.is_frozen = self.is_frozen, True
        return not was_frozen

    def thaw(self):
        self.is_frozen = False

    def terminate(self):
        self._host.loop.call_later(self.stop_seconds, self.end, "terminate")

    def kill(self):
        self.end("kill")

    def inspected(self):
        dates = self.created, self.started, self.finished
        created, started, finished = (datetime.fromtimestamp(date, UTC).isoformat() for date in dates)
        return {
            "Id": self.container.id,
            "Name": f"/{self.name}",
            "Image": f"sha256:{id_of(self.image)}",
            "Created": created,
            "RestartCount": self.restarts,
            "Mounts": self.mounts,
            "State": {
                "Status": self.status,
                "ExitCode": self.exit_code,
                "StartedAt": started,
                "FinishedAt": finished,
                "Health": {"Status": self.health},
            },
            "Config": {"Image": self.image, "Labels": self.labels, "StopTimeout": self.grace},
            "HostConfig": {"RestartPolicy": {"Name": self.policy}, "AutoRemove": self.is_removed},
        }


class ModelDocker:
    """The verbs in `failing` give an error. `daemon` is None while Docker doesn't run. `config` is the Compose file,
    or the error with which reading it fails. `declared` is the VOLUME of each image."""

    def __init__(self, host):
        self._host, self._containers = host, {}
        self.daemon, self.failing, self.hangs, self.images = (1, 1), set(), False, {"pg"}
        self.declared, self.diff_seconds = [], 0
        self.config, self.networks = {"name": "shop", "services": {"pg": {"image": "pg"}}}, set()

    def run(self, name, *mounts, **how):
        """The container "pg" is the one that the command asks for, so it has the labels that the run has added."""
        commands = self._host.named("command")
        if name == "pg" and commands:
            given = (word.split("=")[1:] for word in commands[-1].words if word.startswith("--label="))
            how["labels"] = dict(given) | how.get("labels", {})
        container = self._containers[id_of(name)] = ModelContainer(self._host, name, mounts, **how)
        return container

    def remove(self, name):
        self._containers.pop(id_of(name)).end()

    # The kernel's view

    def every(self):
        return [each for each in self._containers.values() if each.lives]

    def running(self, project, *places, known=()):
        def counts(each):
            uses_place = places and any("Name" not in mount for mount in each.of_volume)
            return uses_place or each.container in known or (project and project.has(each.labels))

        return list(filter(counts, self.every()))

    def mounts_of(self, container, places):
        return [
            Mount(*place.origin, mount["Destination"], {"rw" if mount["RW"] else "ro"}, "ext4", False)
            for place in places
            for mount in container.of_volume
            if place.directory.endswith("/db")
        ]

    # The command line

    async def answer(self, words, seconds):
        await asyncio.sleep(seconds if self.hangs else 0)
        self.daemon = self.daemon or (2, 2)  # Any request starts a Docker that was stopped.
        if self.hangs or words[0] in self.failing:
            raise OSError("no answer")
        named = [self._containers[word] for word in words if word in self._containers]
        if any(words[0] in each.refuses for each in named):
            raise ExitError("refused")
        match words:
            case ["ps", *options]:
                return "\n".join(self._listed(options))
            case ["container", "inspect", *_]:
                return json.dumps([each.inspected() for each in named])
            case ["image", "inspect", "--", name] if name in self.images:
                return json.dumps([{"Config": {"Volumes": dict.fromkeys(self.declared)}}])
            case ["image" | "volume", "inspect", "--", _]:
                raise ExitError("no such thing")
            case ["image", "inspect", _, "--", *names] if self.images.issuperset(names):
                return "\n".join(map(id_of, names))
            case ["image", "inspect", *_]:
                raise OSError("no such image")
            case ["compose", "config", *_]:
                if isinstance(self.config, OSError):
                    raise self.config
                return json.dumps(self.config)
            case ["compose", *_, "config", "--services"]:
                return "\n".join(self.config["services"])
            case ["network", "inspect", *_, name]:
                if name not in self.networks:
                    raise ExitError("no such network")
            case ["compose", "stop"]:
                await self._stop([each for each in self.every() if each.labels == OF_PROJECT], "compose stop", seconds)
            case ["stop", "-t", "0", *_]:
                for each in named:
                    each.kill()
            case ["stop", *rest]:
                await self._stop(named, " ".join(["stop", *rest[: -len(named)]]), seconds)
            case ["update", policy, _]:
                named[0].policy = policy.removeprefix("--restart=")
            case ["diff", _]:
                await asyncio.sleep(self.diff_seconds)
                return "".join(f"A {file}\n" for each in named for file in each.layer)
            case ["commit", *_, image]:
                self.images.add(image)
            case ["rm", id]:
                self._host.deeds.append(f"remove {self._containers.pop(id).name}")
            case ["rename", _, name]:
                self._host.deeds.append(f"rename {named[0].name}")
                named[0].name = name
            case ["events", container, *_]:
                codes = self._containers[container.rpartition("=")[2]].exit_codes
                return "\n".join(f"container die (execDuration=13, exitCode={code}, image=pg)" for code in codes)
            case _:
                assert words == ["version"]
        return ""

    def _listed(self, options):
        wanted = {tuple(option.split("=")[2:]) for option in options if option.startswith("--filter=label=")}
        names = [option.removeprefix("--filter=name=") for option in options if option.startswith("--filter=name=")]
        for id, each in self._containers.items():
            is_named = all(re.search(name, each.name) for name in names)
            if (each.lives or "--all" in options) and wanted <= each.labels.items() and is_named:
                sources = ",".join(mount.get("Name", mount["Source"]) for mount in each.mounts)
                yield id if "--quiet" in options else f"{id},{sources}"

    async def _stop(self, some, how, seconds):
        async with asyncio.timeout(seconds):
            for each in some:
                await asyncio.sleep(each.stop_seconds)
                each.end(how)
