"""What the stories of rollouts share: the mesh, the tool, the guides, and the report of a failure."""

import contextlib
import json
import os
import shutil
import urllib.parse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import ROOT, Failed, eventually, run
from scenarios.kubernetes.guide import Guide, contexts
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.clusterset_setup import wait_until_alive
from scenarios.kubernetes.stories.istio_setup import SMALL, Checks, has
from scenarios.kubernetes.stories.rollouts_answers import Answers
from scenarios.kubernetes.stories.rollouts_tools import Greeter

EXAMPLES = ROOT / "deploy/examples/rollouts"


@dataclass
class Setup:
    """What a story of rollouts works with."""

    tool_guide: Guide
    clusters_guide: Guide
    answers: Answers
    checks: Checks

    def start(self, greeter: Greeter) -> None:
        """Follows the tool's guide until the first version runs."""
        for heading in ["Start Prometheus", greeter.preparation, greeter.routing]:
            self.tool_guide.run(heading, greeter.cluster)


def install_mesh(mesh: Mesh, *values: str) -> None:
    """Installs Isthmus in the clusters that lack it, with these further values of the chart, and joins them."""
    settings = [f"--set={setting}" for setting in [*SMALL, "istioCRDs.enabled=true", *values]]
    for cluster in mesh.clusters:
        if has(cluster, SYSTEM, "isthmus-control"):
            image = cluster.get("-n", SYSTEM, "deployment/isthmus-control")["spec"]["template"]["spec"]["containers"][0]["image"]
            if image != mesh.image:
                raise Failed(f"{cluster.name} runs {image} and not {mesh.image}; remove the clusters with the test bed's `down`")
        elif cluster is mesh.first:
            mesh.isthmus(cluster, "install", "--cluster", cluster.name, "--image", mesh.image, *settings)
        else:
            token = eventually("a token", lambda: mesh.isthmus(mesh.first, "token", "create", "--cluster", cluster.name))
            mesh.isthmus(cluster, "join", "-", "--image", mesh.image, *settings, text=token)
    wait_until_alive(mesh)


@contextlib.contextmanager
def rollouts(mesh: Mesh, *greeters: Greeter) -> Iterator[Setup]:
    """Installs the mesh, and the tool of these greeters in their clusters. A failed story keeps its namespaces."""
    first = greeters[0]
    install_mesh(mesh)
    for cluster in mesh.clusters:
        cluster.kubectl("delete", "namespace", first.namespace, "--ignore-not-found", "--timeout=300s")
    for greeter in greeters:
        run([BED / "rollouts/install", greeter.cluster.name, greeter.guide], timeout=3600)
    results = Path(run([BED / "rollouts/build", "directory"]).strip(), "results", first.tool)
    shutil.rmtree(results, ignore_errors=True)
    results.mkdir(parents=True)
    with contexts(mesh) as environment:
        environment |= {"TOOL": first.tool, "PATH": f"{(ROOT / mesh.isthmus.binary).parent}:{os.environ['PATH']}"}
        guides = [Guide(f"traffic/{name}.md", environment) for name in [first.guide, "rollouts"]]
        for guide in guides:
            guide.check_excerpts(EXAMPLES)
        setup = Setup(guides[0], guides[1], Answers(mesh, results), Checks())
        try:
            yield setup
            setup.checks.conclude()
        except Failed:
            for greeter in greeters:
                print_state(greeter)
            raise
        for greeter in greeters:
            setup.tool_guide.run("Clean up", greeter.cluster)


@contextlib.contextmanager
def cut_off(mesh: Mesh, cluster: Cluster) -> Iterator[None]:
    """Disconnects a cluster without notice, for the time of a `with` block."""
    run([BED / "fault", cluster.name, "cut"])
    try:
        yield
    finally:
        run([BED / "fault", cluster.name, "heal"])
    wait_until_alive(mesh)


def print_state(greeter: Greeter) -> None:
    """Prints what the tool has written and reported."""
    routes = "virtualservices,destinationrules,serviceexports"
    for what in [["get", greeter.resource, "-o", "jsonpath={.status}"], ["get", routes, "-o", "yaml"], ["events"]]:
        with contextlib.suppress(Failed):
            print(f"== {greeter.cluster.name}: {' '.join(what)}\n{greeter.kubectl(*what)[-5000:]}")


def query(cluster: Cluster, expression: str) -> float:
    """Returns the sum of the series that the Prometheus of the guides has for an expression."""
    arguments = urllib.parse.urlencode({"query": expression})
    path = f"/api/v1/namespaces/monitoring/services/prometheus:9090/proxy/api/v1/query?{arguments}"
    return sum(float(one["value"][1]) for one in json.loads(cluster.kubectl("get", "--raw", path))["data"]["result"])
