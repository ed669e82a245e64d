"""Records the mounts that real Docker and podman give to containers of several layouts, for the quick tests.

As root, `.venv/bin/python -m tests.real_hosts.record_mounts` writes a file for each of the lab's engines into
tests/hosts/run/containers/recorded_mounts/. The volumes `main` and `more` are mounted at /srv/main and /srv/more.
"""

import json
import re
import tempfile
from pathlib import Path

from tests.real_hosts import root
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import Lab

IMAGES = {"pg17": "/var/lib/postgresql/data", "pg18": "/var/lib/postgresql", "nextcloud": "/var/www/html"}
"""The VOLUME of each image."""
LAYOUTS = {
    "postgres-17": "-v /srv/main:/var/lib/postgresql/data pg17",
    "postgres-17-bound-above": "-v /srv/main:/var/lib/postgresql pg17",
    "postgres-18": "-v /srv/main:/var/lib/postgresql pg18",
    "postgres-18-bound-below": "-v /srv/main:/var/lib/postgresql/data pg18",
    "postgres-18-named-below": "-v main:/var/lib/postgresql/data pg18",
    "nextcloud": "-v /srv/main/files:/var/www/html/data nextcloud",
    "named-in-named": "-v main:/data -v more:/data/more bb",
    "bound-in-bound": "-v /srv/main:/data -v /srv/more:/data/more bb",
    "bound-in-itself": "-v main:/data -v /srv/main/files:/data/again bb",
    "monitor": "-v /:/host:rslave bb",
    "monitor-of-srv": "-v /srv:/host:rslave bb",
    "monitor-with-a-bind": "-v /srv:/host:rslave -v /srv/main:/host/spare bb",
}
_OF_NO_VOLUME = re.compile(r"(/host)?/(proc|sys|dev|opt|run)(/|$)")


def _table(host, pid):
    """Return the lines of a mountinfo without the file systems of the kernel, the lab's programs, and the options that
    name this machine's folders."""
    rows = (line.split() for line in host.sh(f"cat /proc/{pid}/mountinfo").splitlines())
    return [" ".join([*row[:-1], row[-1].split(",")[0]]) for row in rows if not _OF_NO_VOLUME.match(row[4])]


def _record(host, engine):
    host.engine(engine)
    for image, path in IMAGES.items():
        host.sh(f"{engine} import -c 'VOLUME {path}' /bb.tar {image}")
    host.sh(f"for name in main more; do {engine} volume create --driver volstore $name; done")
    found = {}
    for name, options in LAYOUTS.items():
        host.sh(f"{engine} run -d --rm --name {name} --network none {options} /bin/sleep 600")
        (shown,) = json.loads(host.sh(f"{engine} container inspect {name}"))
        found[name] = {
            "typed": f"{engine} run --rm {options}",
            "declared": [path for image, path in IMAGES.items() if options.endswith(image)],
            "inspect": {key: shown[key] for key in ("Id", "Name", "Image", "Created", "Mounts")}
            | {"State": {key: shown["State"][key] for key in ("Status", "ExitCode", "StartedAt")}}
            | {"Config": {"Image": shown["Config"]["Image"]}, "HostConfig": {"AutoRemove": True}},
            "container": _table(host, shown["State"]["Pid"]),
            "host": _table(host, 1),
        }
        host.sh(f"{engine} stop -t 0 {name}")
    return found


def main():
    with tempfile.TemporaryDirectory() as folder:
        lab = Lab(root.build(), Path(folder))
        try:
            lab.start_server()
            (host,) = lab.nodes("a")
            for name in ("main", "more"):
                lab.register(name)
                host.sh(f"volstore mount {name} /srv/{name}")
            host.sh("mkdir /srv/main/files /srv/spare")
            for engine in ("docker", "podman"):
                version = re.search(r"\d+\.\d+", host.sh(f"{engine} --version"))[0]
                text = json.dumps(_record(host, engine), indent=1).replace(folder, "/lab")
                (CHECKOUT / f"tests/hosts/run/containers/recorded_mounts/{engine}-{version}.json").write_text(
                    text + "\n"
                )
        finally:
            lab.close()


if __name__ == "__main__":
    main()
