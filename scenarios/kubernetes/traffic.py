"""Senders that record each of their requests in a file of this machine, so that pods can be replaced while they are measured.
The program is testbed/traffic."""

import collections
import contextlib
import json
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import BED

IMAGE = "localhost/traffic:1"
# What the program sends to a TCP server.
TCP_MESSAGE = "plaintext-of-the-application"


def istio_directory() -> Path:
    """Returns the directory with the programs that the test bed has built for Istio."""
    return Path(run([BED / "istio/build", "directory"]).strip())


@dataclass
class Result:
    """One request. Without a response the status is 0, and the body is the error."""

    sender: str
    url: str
    began: float
    seconds: float
    status: int
    body: str

    @property
    def succeeded(self) -> bool:
        # Bookinfo answers 200 with an error in place of a part that it could not fetch.
        return self.status == 200 and '"error"' not in self.body

    @property
    def was_denied(self) -> bool:
        if self.url.startswith("tcp://"):
            # Envoy judges a connection at the client's first byte, so Istio lets the server's greeting through.
            is_unanswered = self.body.startswith(("dial tcp", "no greeting", 'the server returned ""'))
            return is_unanswered and self.body.endswith(("EOF", "connection reset by peer"))
        return self.status == 403

    def __str__(self) -> str:
        clock = time.strftime("%H:%M:%S", time.gmtime(self.began))
        body = self.body[max(self.body.find('"error"'), 0) :]
        return f"{clock} {self.sender} > {self.url}: {self.status} after {self.seconds:.2f} s, {body[:300]!r}"


class Traffic:
    """The senders of one story."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def pod_spec(self, name: str, rate: float, urls: list[str]) -> Json:
        """Returns the spec of a pod that sends. Its results have the name, also after the pod was replaced."""
        container = {
            "name": "app",
            "image": IMAGE,
            "args": ["send", "-results=/results", f"-name={name}", f"-rate={rate}", *urls],
            "resources": {"requests": {"cpu": "20m"}},
            "volumeMounts": [{"name": "results", "mountPath": "/results"}],
        }
        return {"containers": [container], "volumes": [{"name": "results", "hostPath": {"path": str(self.directory)}}]}

    @contextlib.contextmanager
    def from_outside(self, name: str, rate: float, url: str) -> Iterator[None]:
        """Sends from the network between the nodes, which reaches the load balancers."""
        program = [str(istio_directory() / "bin/traffic"), "send", f"-results={self.directory}", f"-name={name}", f"-rate={rate}"]
        with subprocess.Popen([str(BED / "exec"), "fabric", *program, url]) as sender:
            try:
                yield
            finally:
                sender.terminate()

    def results(self, since: float = 0) -> list[Result]:
        # What follows the last line break is still being written.
        lines = [line for file in self.directory.glob("*.jsonl") for line in file.read_text().split("\n")[:-1]]
        results = [Result(**json.loads(line)) for line in lines]
        return sorted((one for one in results if one.began >= since), key=lambda one: one.began)

    def wait_requests(self, senders: list[str], count: int) -> None:
        """Waits until each of these senders has made this many more requests to each of its URLs."""
        since = time.time()

        def has_enough() -> bool:
            time.sleep(1)
            counts = collections.Counter((one.sender, one.url) for one in self.results(since) if one.sender in senders)
            return {sender for sender, _ in counts} == set(senders) and min(counts.values()) >= count

        eventually(f"{count} more requests of {', '.join(senders)}", has_enough, seconds=180 + count)

    def wait_settled(self, senders: list[str], denied: str | None = None) -> float:
        """Waits until three rounds of requests end as they should, as the meshes learn of new pods. Returns when these began."""

        def settled() -> float:
            since = time.time()
            self.wait_requests(senders, 3)
            judge([one for one in self.results(since) if one.sender in senders], denied)
            return since

        return eventually("the senders get their answers", settled)

    def check(self, since: float, senders: list[str]) -> None:
        """Waits for a few more requests, and fails if any since that time has failed."""
        self.wait_requests(senders, 3)
        print(f"   {judge(self.results(since))}", flush=True)


def judge(results: list[Result], denied: str | None = None) -> str:
    """Fails unless all requests of the sender `denied` were denied, and all others succeeded. Returns the figures."""
    if not results:
        raise Failed("no request was sent")
    wrong = [one for one in results if not (one.was_denied if one.sender == denied else one.succeeded)]
    if wrong:
        kinds = collections.Counter(f"{one.sender} > {one.url}: {one.status}" for one in wrong)
        first = "".join(f"\n     {one}" for one in wrong[:8])
        raise Failed(f"{len(wrong)} of {len(results)} requests ended wrongly: {dict(kinds)}{first}")
    refusals = sum(one.sender == denied for one in results)
    slowest = max(one.seconds for one in results)
    return f"{len(results) - refusals} requests, 0 failed, max {slowest:.2f} s" + (f"; {refusals} denied" if denied else "")
