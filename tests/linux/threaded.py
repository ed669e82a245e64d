"""Programs that can write to a file although /proc/PID, which shows only the first thread, says nothing of it."""

import sys

_PROGRAM = """
import ctypes, mmap, os, sys, threading, time
libc, file = ctypes.CDLL(None), sys.argv[1]
libc.backtrace(ctypes.byref(ctypes.c_void_p()), 1)  # loads pthread_exit's library before a thread closes descriptors
def use():
    {use}
    while {first_ends} and os.path.exists(f"/proc/{{os.getpid()}}/cwd"):
        time.sleep(0.01)
    print(flush=True)
    sys.stdin.read()
    os._exit(0)
threading.Thread(target=use).start()
if {first_ends}:
    libc.pthread_exit(0)
"""
_OPENS = "os.open(file, os.O_WRONLY | os.O_APPEND)"
_WAYS = {
    "first thread ended": (_OPENS, True),
    "own files": (f"assert libc.unshare(0x400) == 0; {_OPENS}", False),
    "own directory": ("assert libc.unshare(0x200) == 0; os.chdir(os.path.dirname(file))", False),
    "own mount namespace": (f"assert libc.unshare(0x20400) == 0; {_OPENS}", False),
    "mapping": ("mapped = mmap.mmap(os.open(file, os.O_RDWR), 0); os.closerange(3, 99)", True),
}
WAYS = tuple(_WAYS)


def writer(way, file):
    """The command of a program that prints a line when it has the file, and ends with its input."""
    use, first_ends = _WAYS[way]
    return sys.executable, "-ISc", _PROGRAM.format(use=use, first_ends=first_ends), str(file)
