"""The commands of real servers for backup targets. Run them only in a network namespace that has no way out."""

import json
import shutil
import subprocess

import pytest

from volstore.hosts.node.backups.program import OLDEST

REST_SECRETS = {"RESTIC_REST_USERNAME": "backups", "RESTIC_REST_PASSWORD": "planted-rest-password"}
S3_SECRETS = {"AWS_ACCESS_KEY_ID": "planted-key-id", "AWS_SECRET_ACCESS_KEY": "planted-secret-key"}
REST_PORT, S3_PORT = 8000, 8333


def program(name):
    """The program's path. Skips the test if there is none."""
    if (path := shutil.which(name)) is None:
        pytest.skip(f"there is no {name}")
    if name == "restic":
        version = subprocess.check_output([path, "version"], text=True).split()[1]
        if tuple(map(int, version.split(".")[:2])) < OLDEST:
            pytest.skip("there is no restic that is new enough")
    return path


def rest_server(folder, address, *flags):
    user, password = REST_SECRETS.values()
    folder.mkdir(exist_ok=True)
    return [
        *(program("rclone"), "serve", "restic", str(folder), f"--addr={address}:{REST_PORT}", "--config=/dev/null"),
        *(f"--user={user}", f"--pass={password}", "--cache-objects=false", *flags),
    ]


def s3_server(folder, address):
    """Start it in `folder`, where it makes its sockets."""
    key, secret = S3_SECRETS.values()
    identity = {"name": "backups", "credentials": [{"accessKey": key, "secretKey": secret}], "actions": ["Admin"]}
    folder.mkdir(exist_ok=True)
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    return [
        *(program("weed"), "server", f"-dir={folder}", f"-ip={address}", f"-ip.bind={address}"),
        *("-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=100", "-master.peers=none"),
        *("-s3", f"-s3.port={S3_PORT}", f"-s3.config={folder}/s3.json", "-s3.port.iceberg=0"),
        *("-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock", "-volume.minFreeSpace=1MiB"),
    ]
