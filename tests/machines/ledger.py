"""The service on the guests' replicated volume: `ledger.py write` and `ledger.py read`, in the volume's directory.

Each start of the writer is a *run*, with two files of its own. It appends to one and syncs it. It overwrites one block
of the other, as a database does with its log: no journal is involved there, so only DRBD can hold that write back.
Each synced record is announced on a serial port, which works while the cable is pulled.
"""

import _thread
import mmap
import os
import sys
import termios
import time

BLOCK = 4096


def record(number):
    return b"%09d\n" % number


def write():
    run = f"{os.uname().nodename}-{os.urandom(4).hex()}"
    serial = os.open("/dev/ttyS1", os.O_WRONLY | os.O_NOCTTY)
    appended = os.open(f"{run}.append", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_SYNC)
    direct = os.open(f"{run}.direct", os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC)
    os.fsync(os.open(".", os.O_RDONLY))
    block = mmap.mmap(-1, BLOCK)

    def overwrite(data):
        block[: len(data)] = data
        os.pwrite(direct, block, 0)

    def keep_writing(kind, store):
        for number in range(1, 10**9):
            store(record(number))
            os.write(serial, f"<{run}.{kind} {number}>\n".encode())
            termios.tcdrain(serial)
            time.sleep(0.3)

    _thread.start_new_thread(keep_writing, ("direct", overwrite))
    keep_writing("append", lambda data: os.write(appended, data))


def read():
    """Prints each file's name, and the number up to which it has all records. It reads the disk, not the cache."""
    for name in os.listdir():  # noqa: PTH208
        if name.endswith((".append", ".direct")):
            file = os.open(name, os.O_RDONLY | os.O_DIRECT)
            buffer = mmap.mmap(-1, (os.fstat(file).st_size // BLOCK + 1) * BLOCK)
            os.readv(file, [buffer])
            os.close(file)
            last = int(buffer[:9].strip(b"\0") or 0) if name.endswith(".direct") else _unbroken(buffer)
            sys.stdout.write(f"{name} {last}\n")


def _unbroken(buffer):
    last = 0
    while buffer.readline() == record(last + 1):
        last += 1
    return last


if __name__ == "__main__":
    os.chdir(os.environ["VOLSTORE_PATH"])
    {"write": write, "read": read}[sys.argv[1]]()
