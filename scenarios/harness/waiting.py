"""Waits for something to happen."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from scenarios.harness.errors import Failed

T = TypeVar("T")

# A wait ends after this many seconds, which only a hang reaches.
PATIENCE = 180


def eventually(
    what: str,
    check: Callable[[], T],
    seconds: float = PATIENCE,
    pause: float = 0.3,
    guard: Callable[[], None] = lambda: None,
) -> T:
    """Calls `check` until it returns something true, and returns that. `pause` is the time between two calls.

    A check that fails is repeated. `guard` runs before each call, and its failure ends the wait at once."""
    deadline = time.monotonic() + seconds
    while True:
        guard()
        try:
            found = check()
            if found:
                return found
            last = repr(found)
        except (Failed, json.JSONDecodeError, KeyError, IndexError) as error:
            last = str(error)
        if time.monotonic() > deadline:
            raise Failed(f"{what}: not within {seconds} s; last: {last}")
        time.sleep(pause)


async def eventually_async(what: str, attempt: Callable[[], Awaitable[object]], seconds: float = PATIENCE) -> None:
    """Repeats an attempt until it neither fails nor returns False."""
    reason = "it does not hold"
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if await attempt() is not False:
                return
        except Failed as failure:
            reason = str(failure)
        await asyncio.sleep(0.5)
    raise Failed(f"not within {seconds} s: {what}: {reason}")


def holds_within(check: Callable[[], object], seconds: float, pause: float = 0.01) -> bool:
    """Returns whether `check` returns something true in time. A check that fails is not repeated."""
    deadline = time.monotonic() + seconds
    while not check():
        if time.monotonic() > deadline:
            return False
        time.sleep(pause)
    return True
