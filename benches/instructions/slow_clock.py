"""Slows the clock of the proxies as much as Callgrind slows their code.

In real time a request would take so long that probes cost more than the request, and tunnels would become overdue."""

import struct
import sys
import time
from pathlib import Path

from scenarios.harness import Failed, run

# A request under Callgrind takes 10 to 100 ms. On the slow clock it takes less than 1 ms, as it does without Callgrind.
SLOWDOWN = 200
# The clock becomes slow a little after the file is written, so that no process sees its time go back.
NOTICE_SECONDS = 0.2


class SlowClock:
    """A clock that processes share. It has the normal rate until `slow_down`."""

    def __init__(self, directory: Path) -> None:
        self.library = directory / "slow_clock.so"
        self.file = directory / "slow_since"
        source = Path(__file__).with_suffix(".c")
        run(["cc", "-O2", "-Wall", "-shared", "-fPIC", f"-DSLOWDOWN={SLOWDOWN}", "-o", self.library, source])
        self.file.write_bytes(struct.pack("q", sys.maxsize))

    def environment(self) -> dict[str, str]:
        """Returns the variables that make a process use this clock."""
        return {"LD_PRELOAD": str(self.library), "SLOW_CLOCK_FILE": str(self.file)}

    def check_used_by(self, pid: int) -> None:
        # The dynamic linker only warns about a library that it cannot preload.
        if str(self.file) not in Path(f"/proc/{pid}/maps").read_text():
            raise Failed(f"a proxy has not loaded {self.library}; TMPDIR must name a directory that allows execution")

    def slow_down(self) -> None:
        # Truncating the file would end the processes that have mapped it.
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", time.monotonic_ns() + int(NOTICE_SECONDS * 1e9)))
        time.sleep(NOTICE_SECONDS)
