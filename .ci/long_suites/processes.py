"""Finds and ends the processes of a suite, and no others.

Meshes and clusters detach from their parents, and a killed runner leaves its whole suite behind. So each suite gets a random
marker in its environment, which its processes inherit. Unlike a stored process id, a marker never belongs to a stranger later."""

import contextlib
import os
import signal
import time
from dataclasses import dataclass
from pathlib import Path

from long_suites.errors import RefusedError

MARKER_VARIABLE = "LONG_SUITE_MARKER"
# Scripts get this time to stop their meshes and remove their files.
GRACE_SECONDS = 20
# A killed process may wait this long for its disk.
KILL_SECONDS = 30
POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Process:
    id: int
    parent: int
    session: int
    has_marker: bool


def read_process(directory: Path, marker: str) -> Process | None:
    """Returns None if the process has ended."""
    try:
        # The name of the command may contain spaces and parentheses.
        state, parent, _group, session = (directory / "stat").read_bytes().rpartition(b")")[2].split()[:4]
    except OSError, ValueError:
        return None
    if state == b"Z":
        return None
    try:
        environment = (directory / "environ").read_bytes().split(b"\0")
    except OSError:
        environment = []
    return Process(int(directory.name), int(parent), int(session), f"{MARKER_VARIABLE}={marker}".encode() in environment)


def find(marker: str, known_sessions: set[int]) -> list[Process]:
    """Returns the processes with the marker or in these sessions, and all that share a session with them or descend from them.

    A suite starts in a session of its own, so these are all its processes. They include those without the marker: PostgreSQL
    overwrites its environment, and `env -i` clears it."""
    everybody = [process for directory in Path("/proc").glob("[0-9]*") if (process := read_process(directory, marker))]
    found = [process for process in everybody if process.has_marker or process.session in known_sessions]
    while True:
        ids = {process.id for process in found}
        sessions = {process.session for process in found}
        related = [
            process for process in everybody if process.id not in ids and (process.parent in ids or process.session in sessions)
        ]
        if not related:
            return found
        found += related


def send(processes: list[Process], number: signal.Signals) -> None:
    for process in processes:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(process.id, number)


def end_all(marker: str, session: int | None = None) -> None:
    """Asks the processes of a suite to end, and kills those that have not ended after the grace period."""
    remaining = find(marker, {session} if session else set())
    send(remaining, signal.SIGTERM)
    # Some suites freeze processes, which handle no signal until they continue.
    send(remaining, signal.SIGCONT)
    started = time.monotonic()
    # A process without the marker is still known by its session after its parent has ended.
    while remaining := find(marker, {process.session for process in remaining}):
        waited = time.monotonic() - started
        if waited > GRACE_SECONDS + KILL_SECONDS:
            ids = " ".join(str(process.id) for process in remaining)
            raise RefusedError(f"These processes of a suite do not end: {ids}. Run the command again when they have ended.")
        if waited > GRACE_SECONDS:
            send(remaining, signal.SIGKILL)
        time.sleep(POLL_SECONDS)
