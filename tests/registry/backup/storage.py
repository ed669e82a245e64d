"""S3-compatible storage for tests: moto's server in this process, or the one that runs at S3_ENDPOINT.

weed server -s3 -dir=/tmp/weed & S3_ENDPOINT=http://127.0.0.1:8333 python -m pytest tests/registry/backup
"""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

ACCESS = {"AWS_ACCESS_KEY_ID": "volstore", "AWS_SECRET_ACCESS_KEY": "volstore-secret"}


@contextmanager
def bucket(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The name of a new bucket, in storage to which the environment leads."""
    # Quick tests import this module too, and `make test` doesn't install these libraries.
    from botocore.session import Session
    from moto.server import ThreadedMotoServer

    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    for name, value in ACCESS.items():
        monkeypatch.setenv(name, value)
    server = None
    if not (endpoint := os.environ.get("S3_ENDPOINT", "")):
        server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        endpoint = "http://{}:{}".format(*server.get_host_and_port())
    monkeypatch.setenv("AWS_ENDPOINT_URL", endpoint)
    name = f"backups-{os.getpid()}-{time.time_ns()}"
    Session().create_client("s3", region_name="us-east-1").create_bucket(Bucket=name)
    try:
        yield name
    finally:
        if server is not None:
            server.stop()
