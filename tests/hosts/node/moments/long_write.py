"""One call of write(2) that stops halfway for as long as a test wants, as a large write to slow storage would."""

import contextlib
import ctypes
import fcntl
import mmap
import os
import platform
import select
import struct
import sys

_USERFAULTFD = {"x86_64": 323, "aarch64": 282}
_UFFDIO_API, _UFFDIO_REGISTER, _API, _MISSING = 0xC018AA3F, 0xC020AA00, 0xAA, 1
SIZE = 8 * 2**20


def main(file, flags):
    """Overwrite the file with zeros. Print a line when the write stands still, and let it go on when the input ends."""
    faults = ctypes.CDLL(None).syscall(_USERFAULTFD.get(platform.machine(), -1), os.O_NONBLOCK)
    if faults < 0:
        return
    data = mmap.mmap(-1, SIZE, flags=mmap.MAP_PRIVATE)
    second_half = ctypes.addressof(ctypes.c_char.from_buffer(data)) + SIZE // 2
    fcntl.ioctl(faults, _UFFDIO_API, struct.pack("3Q", _API, 0, 0))
    fcntl.ioctl(faults, _UFFDIO_REGISTER, struct.pack("4Q", second_half, SIZE // 2, _MISSING, 0))
    if os.fork() == 0:  # The second half of the data can't be read until this child has ended.
        select.select([faults], [], [])
        os.write(1, b"halfway\n")
        sys.stdin.read()
        os._exit(0)
    os.close(faults)
    with contextlib.closing(data):
        assert os.write(os.open(file, os.O_WRONLY | flags), data) == SIZE
    os.wait()


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
