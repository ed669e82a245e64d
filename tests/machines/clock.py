"""The time of a lab's guests, which may pass more slowly than the machine's.

Three emulated servers spend two cores on heartbeats and polling alone, and then miss every time-out. With a slow clock,
a guest seems to have a faster processor, and the product keeps the time-outs with which it is installed.
"""

import time
from pathlib import Path

FAKETIME = Path("/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1")


class Clock:
    """One second of the guests lasts `slowdown` seconds."""

    def __init__(self, slowdown):
        self.slowdown, self._began = slowdown, time.time()

    def date(self):
        return self._began + (time.time() - self._began) / self.slowdown

    def sleep(self, seconds):
        time.sleep(seconds * self.slowdown)

    def wrapper(self):
        """The words before qemu's command. A guest's kernel measures its processor's counter against qemu's timers."""
        if self.slowdown == 1:
            return []
        lag = time.time() - self.date()
        # libfaketime would leave its shared memory behind at each power cut.
        alone = ["unshare", "-m", "sh", "-ec", 'mount -t tmpfs shm /dev/shm; exec "$@"', "-"]
        return [*alone, "env", f"LD_PRELOAD={FAKETIME}", f"FAKETIME=-{lag:.0f} x{1 / self.slowdown}"]
