"""Turns stopped containers into the wrecks that crashes leave behind."""

import contextlib

_FORGET = """\
import glob, json, os, sys
for name in glob.glob("/var/lib/containers/storage/vfs-containers/*containers.json"):
    with open(name) as old, open(f"{name}.new", "w") as new:
        json.dump([each for each in json.load(old) if each["id"] != sys.argv[1]], new)
    os.rename(f"{name}.new", name)
"""


def _layer(host, id):
    mount = host.sh(f"cat /var/lib/docker/image/*/layerdb/mounts/{id}/mount-id")
    return host.sh(f"find /var/lib/docker/overlay2 /var/lib/docker/vfs -maxdepth 2 -name {mount} 2>/dev/null || true")


@contextlib.contextmanager
def stuck(host, id):
    """Docker fails to remove the container, and calls it dead from then on. After the block, a removal would work."""
    file = f"{_layer(host, id).strip()}/stuck"
    host.sh(f"touch {file}; chattr +i {file}")
    try:
        assert "failed to remove root filesystem" in host.run(f"docker rm {id}").stdout
        yield
    finally:
        host.sh(f"chattr -i {file}")


def lose_storage(host, engine, id):
    """The engine goes on listing the container, and refuses to inspect it. Only Docker's vfs doesn't notice."""
    if engine == "docker":
        host.sh(f"rm -r {_layer(host, id)}")
    else:
        host.sh(f"python3 - {id} <<'END'\n{_FORGET}END")
