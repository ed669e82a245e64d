"""The checksum of the servers' HTTP addresses, by which a client notices that a server has moved."""

import time
import zlib

from volstore.registry.http.server.registry import Registry

_KEPT_SECONDS = 0.1


class Addresses:
    """Keeps the checksum for a moment, because every answer to volstore's clients has it."""

    def __init__(self) -> None:
        self._checksum, self._until = "", 0.0

    def checksum(self, registry: Registry) -> str:
        if (now := time.monotonic()) >= self._until:
            addresses = ",".join(sorted(registry.cluster().addresses.values()))
            self._checksum, self._until = f"{zlib.crc32(addresses.encode()):08x}", now + _KEPT_SECONDS
        return self._checksum
