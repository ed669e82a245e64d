"""Records what crosses the lab's network, and sets up the firewall of the manual of 0.7.

As a program, this file appends every frame of the hub's network devices to the file that its argument names.
"""

import contextlib
import re
import socket
import sys

MARKER = "a marker that must stay private"
OLD_FIREWALL = """nft -f - <<END
table inet filter {
    chain input {
        type filter hook input priority filter; policy drop
        iifname lo accept
        ct state established,related accept
        ip saddr 10.0.0.0/16 tcp dport 7800-8799 accept
    }
}
END"""
_ALL_PROTOCOLS, _SO_RCVBUFFORCE = 3, 33


class Capture:
    def __init__(self, file):
        self._file = file

    def markers(self):
        return self._file.read_bytes().count(MARKER.encode())

    def size(self):
        return self._file.stat().st_size


@contextlib.contextmanager
def captured(lab):
    (file := lab.work / "capture").write_bytes(b"")
    recording = lab.start_in_hub([sys.executable, "-I", __file__, file], stdout=-1)
    try:
        assert recording.stdout.readline(), "the capture hasn't started"
        yield Capture(file)
    finally:
        recording.kill()
        recording.communicate()


def write_markers(replicas, holder, path):
    replicas.on(holder, f"yes '{MARKER}' | head -c 1M >{path}/markers; sync -f {path}")


def rules_in(text):
    """The commands of nftables that a cure has."""
    rules = re.findall(r"`(nft [^`]+)`", text)
    assert rules, text
    return "; ".join(dict.fromkeys(rules))


if __name__ == "__main__":
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(_ALL_PROTOCOLS)) as frames:
        frames.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 2**26)
        with open(sys.argv[1], "ab", buffering=0) as out:  # noqa: PTH123
            print(flush=True)  # noqa: T201
            while True:
                frame, (_, _, kind, *_) = frames.recvfrom(2**17)
                if kind != socket.PACKET_OUTGOING:
                    out.write(frame)
