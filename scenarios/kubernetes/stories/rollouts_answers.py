"""The requests of the stories of rollouts: which version and cluster answered each, and whether the mesh failed any."""

import collections
import json
import re
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.istio_setup import manifest
from scenarios.kubernetes.stories.rollouts_tools import Greeter
from scenarios.kubernetes.traffic import Result, Traffic

# Only the greeter writes such a body. So a 500 with this body is the application's, and any other error is the mesh's.
GREETING = re.compile(r"(v\d+) from \S+ on (\S+)\n")


class Answer(NamedTuple):
    """A response of the greeter."""

    sender: str
    began: float
    version: str
    cluster: str
    status: int

    @property
    def release(self) -> str:
        return f"{self.version} in {self.cluster}"


class Answers:
    """The senders of one story."""

    def __init__(self, mesh: Mesh, directory: Path) -> None:
        self.traffic = Traffic(directory)
        self.rate: int = mesh.options.rate
        # Requests count from the moment at which their sender has had its first answers.
        self.counted_since: dict[str, float] = {}
        self.cluster_of_node = {
            address["address"]: cluster.name
            for cluster in mesh.clusters
            for node in cluster.get("nodes")["items"]
            for address in node["status"]["addresses"]
        }

    def start_sender(self, greeter: Greeter, name: str, host: str = "greeter", rate: int | None = None) -> None:
        """Starts a pod with a sidecar in the greeter's namespace and cluster, and waits until it gets answers."""
        labels = {"app": name}
        pod = {"metadata": {"labels": labels}, "spec": self.traffic.pod_spec(name, rate or self.rate, [f"http://{host}:8080/"])}
        deployment = manifest("apps/v1", "Deployment", name, {"selector": {"matchLabels": labels}, "template": pod})
        greeter.kubectl("apply", "-f", "-", text=json.dumps(deployment))
        self.counted_since[name] = self.traffic.wait_settled([name])

    def stop_sender(self, greeter: Greeter, name: str) -> None:
        greeter.kubectl("delete", f"deployment/{name}", "--cascade=foreground")

    def results(self, since: float) -> list[Result]:
        return [one for one in self.traffic.results(since) if one.began >= self.counted_since.get(one.sender, float("inf"))]

    def answer(self, result: Result) -> Answer | None:
        greeting = GREETING.fullmatch(result.body)
        if not greeting:
            return None
        return Answer(result.sender, result.began, greeting[1], self.cluster_of_node[greeting[2]], result.status)

    def since(self, since: float, sender: str | None = None) -> list[Answer]:
        found = [self.answer(one) for one in self.results(since) if sender in (None, one.sender)]
        return [one for one in found if one]

    def collect(self, sender: str, count: int) -> list[Answer]:
        """Returns the next answers to a sender."""
        since = time.time()
        # Reading the results takes CPU from the clusters, so a large sample is read less often.
        what = f"{count} more requests of {sender}"
        eventually(what, lambda: sum(one.sender == sender for one in self.results(since)) >= count, 180 + count, 2 + count / 300)
        return self.since(since, sender)

    def wait_only(self, sender: str, versions: set[str], cluster: str) -> None:
        """Waits until these versions in this cluster give all of fifty answers in a row, each version at least one."""

        def has_arrived() -> bool:
            found = collections.Counter(one.release for one in self.collect(sender, 50))
            if set(found) != {f"{version} in {cluster}" for version in versions}:
                raise Failed(str(dict(found)))
            return True

        eventually(f"only {' and '.join(sorted(versions))} in {cluster} answer {sender}", has_arrived)

    def check(self, since: float, bad: Collection[str] = ()) -> None:
        """Fails if any request since that time has failed, except by the 500 of a bad release. Prints the figures."""
        results = self.results(since)
        if not results:
            raise Failed("no request was sent")
        failed = [one for one in results if not self.is_as_released(one, bad)]
        if failed:
            first = "".join(f"\n     {one}" for one in failed[:8])
            raise Failed(f"the mesh has failed {len(failed)} of {len(results)} requests:{first}")
        counts = collections.Counter(one.release for one in self.since(since))
        listed = ", ".join(f"{count} by {name}" for name, count in sorted(counts.items()))
        slowest = max(one.seconds for one in results)
        print(f"   {len(results)} requests, 0 failed by the mesh, max {slowest:.2f} s; {listed}", flush=True)

    def is_as_released(self, result: Result, bad: Collection[str]) -> bool:
        answer = self.answer(result)
        return answer is not None and answer.status == (500 if answer.release in bad else 200)


def share(answers: list[Answer], version: str) -> float:
    """Returns the percentage of the answers that a version gave."""
    if not answers:
        raise Failed("there is no answer")
    return 100 * sum(one.version == version for one in answers) / len(answers)
