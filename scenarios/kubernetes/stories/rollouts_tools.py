"""The greeter of the guides in one cluster, as Flagger or Argo Rollouts releases it."""

import abc
import json
from collections.abc import Callable
from datetime import datetime
from typing import TypeVar

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster

T = TypeVar("T")

VERSION = "app.kubernetes.io/version"
# A release takes a minute or two on an idle machine.
RELEASE_SECONDS = 600


def wait_for(what: str, check: Callable[[], T]) -> T:
    """Waits for a step of a release. It asks rarely, because each kubectl takes CPU from the clusters."""
    return eventually(what, check, RELEASE_SECONDS, pause=2)


def epoch(timestamp: str) -> float:
    return datetime.fromisoformat(timestamp).timestamp()


class Greeter(abc.ABC):
    """What the stories do alike with both tools."""

    # The tool's name in the headings of the guides.
    title: str
    # The tool's name in `isthmus rollout status`, and that of its directory of examples.
    tool: str
    # The name of the tool's guide, and its name for the test bed's `rollouts/install`.
    guide: str
    namespace: str
    # The Canary or the Rollout, and the field of its spec that stops it where it is.
    resource: str
    hold_field: str
    # The headings of the guide that prepare the namespace, and that put the greeter under the tool's control.
    preparation: str
    routing: str

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def kubectl(self, *arguments: object, text: str | None = None) -> str:
        return self.cluster.kubectl("-n", self.namespace, *arguments, text=text)

    def status(self) -> Json:
        return self.cluster.get("-n", self.namespace, self.resource)["status"]

    def patch(self, resource: str, patch: Json) -> None:
        self.kubectl("patch", resource, "--type=merge", "-p", json.dumps(patch))

    def pods(self, version: str) -> list[Json]:
        return self.cluster.pods(self.namespace, f"{VERSION}={version}")

    @abc.abstractmethod
    def release(self, version: str, status: int = 200) -> None:
        """Starts the release of a version that answers with this status."""

    @abc.abstractmethod
    def weight(self) -> int:
        """Returns the percentage that the tool has given the canary."""

    @abc.abstractmethod
    def promoted_at(self, version: str) -> float | None:
        """Returns when the tool completed the promotion of this version, if it is the stable one."""

    @abc.abstractmethod
    def has_rolled_back(self) -> bool:
        """Returns whether the tool has given up the last release."""

    def wait_weight(self, version: str, weight: int) -> None:
        what = f"{version} has {weight} % in {self.cluster.name}"
        wait_for(what, lambda: self.weight() == weight and self.pods(version))

    def wait_promoted(self, version: str) -> float:
        found = wait_for(f"{version} is promoted in {self.cluster.name}", lambda: self.promoted_at(version))
        assert found is not None
        return found

    def wait_rolled_back(self) -> None:
        wait_for(f"the release is rolled back in {self.cluster.name}", self.has_rolled_back)

    def hold_at(self, version: str, weight: int) -> None:
        """Waits until a release has this weight, and stops it there."""
        self.wait_weight(version, weight)
        self.patch(self.resource, {"spec": {self.hold_field: True}})
        if self.weight() != weight:
            raise Failed(f"the release of {version} went on to {self.weight()} % before the story could stop it")

    def resume(self) -> None:
        self.patch(self.resource, {"spec": {self.hold_field: False}})


def template(version: str, status: int) -> Json:
    return {"spec": {"template": {"metadata": {"labels": {VERSION: version}, "annotations": {"status": str(status)}}}}}


class Flagger(Greeter):
    title = "Flagger"
    tool = "flagger"
    guide = "flagger"
    namespace = "flagger-demo"
    resource = "canary/greeter"
    hold_field = "suspend"
    preparation = "Start the application"
    routing = "Add a Canary"

    def release(self, version: str, status: int = 200) -> None:
        self.patch(self.resource, {"metadata": {"labels": {VERSION: version}}})
        self.patch("deployment/greeter", template(version, status))

    def weight(self) -> int:
        return int(self.status()["canaryWeight"])

    def promoted_at(self, version: str) -> float | None:
        primary = self.cluster.get("-n", self.namespace, "deployment/greeter-primary")
        status = self.status()
        if primary["spec"]["template"]["metadata"]["labels"][VERSION] != version or status["phase"] != "Succeeded":
            return None
        return epoch(status["lastTransitionTime"])

    def has_rolled_back(self) -> bool:
        return bool(self.status()["phase"] == "Failed")


class FlaggerWithGatewayApi(Flagger):
    routing = "With the Gateway API"


class Argo(Greeter):
    title = "Argo Rollouts"
    tool = "argo"
    guide = "argo-rollouts"
    namespace = "argo-demo"
    resource = "rollout/greeter"
    hold_field = "paused"
    preparation = "Add an analysis and a client"
    routing = "Add a Rollout"

    def release(self, version: str, status: int = 200) -> None:
        self.patch(self.resource, {"metadata": {"labels": {VERSION: version}}} | template(version, status))

    def weight(self) -> int:
        return int(self.status()["canary"]["weights"]["canary"]["weight"])

    def promoted_at(self, version: str) -> float | None:
        status = self.status()
        hashes = {pod["metadata"]["labels"]["rollouts-pod-template-hash"] for pod in self.pods(version)}
        if hashes != {status["stableRS"]} or status["phase"] != "Healthy":
            return None
        return next(epoch(one["lastTransitionTime"]) for one in status["conditions"] if one["type"] == "Completed")

    def has_rolled_back(self) -> bool:
        return bool(self.status().get("abort"))


class ArgoWithServices(Argo):
    routing = "With two Services"
