"""Gives one runner the machine, and removes what its suites leave behind."""

import fcntl
import os
import subprocess
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from long_suites import processes
from long_suites.errors import RefusedError
from long_suites.paths import STATE, TEST_BED
from long_suites.results import write_atomically

# This file exists while the processes of a suite may exist.
MARKER_FILE = STATE / "marker"
# The test bed stores this text with the clusters that suites of this checkout start.
OWNER = str(STATE)


@contextmanager
def lock(file: Path) -> Iterator[None]:
    """Holds a lock, which the kernel also releases if the runner is killed. Suites do not inherit it."""
    # Linux refuses O_CREAT on another user's file in /tmp, even to root.
    descriptor = os.open(file, os.O_RDONLY if file.exists() else os.O_RDONLY | os.O_CREAT, 0o644)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RefusedError(
                f"Another .ci/long is running, and holds {file}. Wait for it or stop it; `.ci/long --table` shows its results."
            ) from None
        yield
    finally:
        os.close(descriptor)


@contextmanager
def exclusive_use() -> Iterator[None]:
    """Refuses a second runner, also in another checkout, because suites have fixed addresses and judge times."""
    STATE.mkdir(parents=True, exist_ok=True)
    with lock(STATE / "lock"), lock(Path(tempfile.gettempdir(), "isthmus-long.lock")):
        yield


def new_marker() -> str:
    """Returns the marker for a suite's processes. It is stored before they start, for the run after a killed one."""
    marker = uuid.uuid4().hex
    write_atomically(MARKER_FILE, marker)
    return marker


def has_leftovers() -> bool:
    return MARKER_FILE.exists()


def clean_up(session: int | None = None) -> None:
    """Ends the processes of the last suite, and removes its clusters."""
    processes.end_all(MARKER_FILE.read_text(), session)
    # Other people's clusters matter only to a suite that needs the test bed, which asks again.
    free_test_bed()
    MARKER_FILE.unlink()


def free_test_bed() -> str | None:
    """Removes the clusters that suites of this checkout have started. Returns the reason if the test bed is still not free."""
    ran = subprocess.run([TEST_BED / "down", "--owner", OWNER], capture_output=True, text=True, check=False, start_new_session=True)
    return None if ran.returncode == 0 else ran.stderr.strip() or "the test bed's `down` has failed"
