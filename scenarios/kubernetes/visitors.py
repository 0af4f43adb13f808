"""New visitors, each of which resolves the host and then calls its address over TLS."""

import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

from scenarios.kubernetes.resolvers import HOST, RESOLVERS, Resolvers

# The time between two visitors of one resolver.
INTERVAL = 0.25
MAX_SECONDS = 300
# So many visitors in a row show that a resolver has moved on.
STREAK = 12


@dataclass
class Visit:
    resolver: str
    began: float
    ended: float
    address: str
    # It is empty if the visitor was served.
    failure: str


class Visitors:
    """Sends visitors through each resolver, from the entry of its block to the exit."""

    def __init__(self, resolvers: Resolvers, roots: Path, path: str = "/") -> None:
        self.resolvers = resolvers
        self.roots = roots
        self.path = path
        self.started: list[Future[Visit]] = []
        self.has_ended = threading.Event()
        self.pool = ThreadPoolExecutor(max_workers=128)

    def __enter__(self) -> Self:
        self.sender = self.pool.submit(self.send)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.has_ended.set()
        self.sender.result()
        self.pool.shutdown()

    def send(self) -> None:
        for _ in range(int(MAX_SECONDS / INTERVAL)):
            self.started += [self.pool.submit(self.visit, resolver) for resolver in RESOLVERS]
            if self.has_ended.wait(INTERVAL):
                return

    def visit(self, resolver: str) -> Visit:
        began = time.monotonic()
        addresses = self.resolvers.resolve(RESOLVERS[resolver])
        if not addresses:
            return Visit(resolver, began, time.monotonic(), "", "the host has no address")
        command = ["curl", "-fsS", "--noproxy", "*", "--connect-timeout", "3", "-m", "15", "--cacert", str(self.roots)]
        command += ["-o", "/dev/null", "--resolve", f"{HOST}:443:{addresses[0]}", f"https://{HOST}{self.path}"]
        called = subprocess.run([*self.resolvers.enter, *command], capture_output=True, text=True, check=False)
        return Visit(resolver, began, time.monotonic(), addresses[0], called.stderr.strip() if called.returncode else "")

    def visits(self, resolver: str, since: float = 0) -> list[Visit]:
        """Returns the visits that began after a time, up to the first that has not ended."""
        ended = []
        for future in list(self.started):
            if not future.done():
                break
            ended.append(future.result())
        return [visit for visit in ended if visit.resolver == resolver and visit.began >= since]

    def failures(self, since: float = 0) -> list[Visit]:
        return [visit for resolver in RESOLVERS for visit in self.visits(resolver, since) if visit.failure]

    def wait_until(self, holds: Callable[[Visit], bool], since: float, seconds: float = 90) -> None:
        """Waits until the last visitors of each resolver are all as they should be."""
        deadline = time.monotonic() + seconds
        for resolver in RESOLVERS:
            while len(last := self.visits(resolver, since)[-STREAK:]) < STREAK or not all(map(holds, last)):
                if time.monotonic() > deadline:
                    raise TimeoutError(f"the visitors of {resolver} have not settled within {seconds} s: {last[-3:]}")
                time.sleep(INTERVAL)

    def fresh_address(self, resolver: str, ttl: int) -> str:
        """Returns an address that a resolver has only just cached, so that a failure now lasts for the whole TTL."""
        command = [*self.resolvers.enter, "dig", "+noall", "+answer", f"@{RESOLVERS[resolver]}", HOST, "A"]
        for _ in range(int(MAX_SECONDS / INTERVAL)):
            words = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()[-5:]
            if words[3:4] == ["A"] and int(words[1]) == ttl:
                return words[4]
            time.sleep(INTERVAL / 2)
        raise TimeoutError(f"{resolver} never gives an address with a TTL of {ttl} s")

    def recovery(self, resolver: str, since: float) -> float:
        """Returns the seconds until the first visitor was served after whom none has failed."""
        visits = self.visits(resolver, since)
        last_failure = max((index for index, visit in enumerate(visits) if visit.failure), default=-1)
        return min(visit.ended for visit in visits[last_failure + 1 :]) - since
