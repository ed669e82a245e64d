"""A folder in a bucket of S3-compatible storage.

Keys, endpoint and authorities are looked for where Amazon's own tools look: in `AWS_*` variables, in `~/.aws`, and in
the role of the machine.
"""

from __future__ import annotations

import os
import re
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cached_property
from hashlib import md5
from importlib.util import find_spec
from typing import Any

from volstore.backup.destinations import S3, SUFFIX, DestinationError, Kept, newest_first

CONNECT_SECONDS = 10
SILENT_SECONDS = 60
"""How long the storage may say nothing."""
TRIES = 3
_WHY = {
    "NoSuchBucket": "there is no such bucket",
    "NoSuchKey": "there is no such backup",
    "InvalidAccessKeyId": "the storage doesn't know the access key (AWS_ACCESS_KEY_ID)",
    "SignatureDoesNotMatch": "the secret of the access key is wrong (AWS_SECRET_ACCESS_KEY)",
    "AccessDenied": "the access key has no right to do this",
}

_USER = re.compile(r"//[^/\s]*@")
"""Name and password in an endpoint's address."""
_NO_STORAGE = "that server is no S3-compatible storage"
_REDIRECTS = f"{_NO_STORAGE}: it redirects (AWS_ENDPOINT_URL)"


def _check(answer: dict[str, Any], field: str) -> None:
    """ValueError without a field that all such storage sends: a proxy or a website may answer anything with 200."""
    if field not in answer:
        raise ValueError(_NO_STORAGE)


class Bucket:
    """A `volstore.backup.destinations.Destination`."""

    def __init__(self, bucket: str, folder: str) -> None:
        """Raises PlaceError if the library isn't installed. It is loaded when the storage is first asked."""
        if find_spec("botocore") is None:
            raise DestinationError(f"{S3} needs the library botocore: pip install 'volstore[s3]'")
        self._bucket = bucket
        self._folder = f"{folder}/" if folder else ""

    @cached_property
    def _client(self) -> Any:
        from botocore.config import Config
        from botocore.session import Session

        # Storage that isn't Amazon's may not know the newer checksums. Each write has its MD5 instead, and each backup
        # sums of its own.
        config = Config(
            connect_timeout=CONNECT_SECONDS,
            read_timeout=SILENT_SECONDS,
            retries={"mode": "standard", "total_max_attempts": TRIES},
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        return Session().create_client("s3", region_name=os.environ.get("AWS_REGION") or None, config=config)

    def address(self, name: str) -> str:
        return f"{S3}{self._bucket}/{self._folder}{name}"

    def write(self, name: str, content: bytes) -> None:
        # One request, which the storage takes whole or not at all.
        digest = b64encode(md5(content, usedforsecurity=False).digest()).decode()
        with self._asking(name):
            answer = self._client.put_object(
                **self._at(name), Body=content, ContentMD5=digest, ContentType="application/gzip"
            )
            _check(answer, "ETag")

    def read(self, name: str, most: int | None = None) -> bytes:
        part = {} if most is None else {"Range": f"bytes=0-{most - 1}"}
        with self._asking(name):
            answer = self._client.get_object(**self._at(name), **part)
            with closing(answer["Body"]) as body:
                _check(answer, "ETag")
                content: bytes = body.read()
        return content

    def kept(self) -> list[Kept]:
        found: list[Kept] = []
        with self._asking():
            pages = self._client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._bucket, Prefix=self._folder, Delimiter="/"):
                _check(page, "Name")
                for one in page.get("Contents", ()):
                    name = one["Key"].removeprefix(self._folder)
                    if name.endswith(SUFFIX):
                        found.append(Kept(name, self.address(name), one["LastModified"].timestamp(), one["Size"]))
        return newest_first(found)

    def remove(self, name: str) -> None:
        with self._asking(name):
            self._client.delete_object(**self._at(name))

    def _at(self, name: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._folder + name}

    @contextmanager
    def _asking(self, name: str = "") -> Iterator[None]:
        """Say in words what goes wrong. No word of a key is among them."""
        from botocore.exceptions import BotoCoreError, ClientError, HTTPClientError, NoCredentialsError
        from botocore.parsers import ResponseParserError

        try:
            yield
        except NoCredentialsError:
            why = "no access key is given: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        except ClientError as error:
            told, status = error.response.get("Error", {}), error.response["ResponseMetadata"]["HTTPStatusCode"]
            code, text = told.get("Code", ""), told.get("Message", "")
            why = _WHY.get(code) or f"the storage answers {' '.join(filter(None, (str(status), text or code)))}"
        except ResponseParserError:
            why = _NO_STORAGE
        except RecursionError:  # botocore asks a redirection that names no region where the bucket is, without an end.
            why = _REDIRECTS
        except (BotoCoreError, ValueError) as error:  # ValueError: an endpoint that is no URL
            why = _USER.sub("//", str(error))
            if isinstance(error.__context__, RecursionError):
                why = _REDIRECTS
            elif type(error) is HTTPClientError:  # It quotes the headers that can't be sent.
                why = "the request can't be sent: is there a line break in a key (AWS_*)?"
        else:
            return
        raise DestinationError(f"{self.address(name)}: {why}")
