"""Callers in one cluster follow a release in another, and outlast the death of that cluster."""

import time

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.rollouts_answers import share
from scenarios.kubernetes.stories.rollouts_setup import Setup, cut_off, query, rollouts
from scenarios.kubernetes.stories.rollouts_tools import Argo, Flagger, Greeter

# The standard deviation of a random share of 10 % among this many requests is 0.6 points, so a correct split stays within 2.
SAMPLE = 2500


def rollouts_remote_flagger(mesh: Mesh) -> None:
    """callers in another cluster follow Flagger's split, and no request fails when the serving cluster dies"""
    remote(mesh, Flagger(mesh.first), Flagger(mesh.second))


def rollouts_remote_argo(mesh: Mesh) -> None:
    """callers in another cluster follow the split of Argo Rollouts, and no request fails when the serving cluster dies"""
    remote(mesh, Argo(mesh.first), Argo(mesh.second))


def remote(mesh: Mesh, serving: Greeter, calling: Greeter) -> None:
    clusterset_name = f"greeter.{serving.namespace}.svc.clusterset.local"
    with rollouts(mesh, serving, calling) as setup:
        answers = setup.answers
        setup.start(serving)
        # From here on, the analysis has no other requests to judge than those from the other cluster.
        setup.clusters_guide.run("Call from another cluster", calling.cluster)
        answers.start_sender(calling, "clusterset", clusterset_name)
        began = time.time()
        serving.release("v2")
        serving.hold_at("v2", 10)
        answers.wait_only("clusterset", {"v1", "v2"}, serving.cluster.name)
        with setup.checks.that("a cluster without the service follows the split"):
            check_share(setup, serving, calling, "importer", clusterset_name)
        with setup.checks.that("the serving cluster's Prometheus counts the canary's requests from the other cluster"):
            check_metrics(setup, serving, calling)

        setup.start(calling)
        setup.clusters_guide.run("Fail over during a release", calling.cluster)
        answers.start_sender(calling, "usual-name")
        answers.wait_only("usual-name", {"v1", "v2"}, serving.cluster.name)
        with setup.checks.that("a cluster with a route of its own follows the split of the cluster that serves"):
            check_share(setup, serving, calling, "exporter", "greeter")

        cut = time.time()
        with cut_off(mesh, serving.cluster):
            for sender in ["clusterset", "usual-name"]:
                answers.wait_only(sender, {"v1"}, calling.cluster.name)
        for sender in ["clusterset", "usual-name"]:
            answers.wait_only(sender, {"v1", "v2"}, serving.cluster.name)
        with setup.checks.that("no request fails while the serving cluster dies and returns"):
            answers.check(cut)

        serving.resume()
        serving.wait_promoted("v2")
        answers.wait_only("usual-name", {"v2"}, serving.cluster.name)
        with setup.checks.that("the release is promoted on remote requests alone, and no request of the story has failed"):
            answers.check(began)


def check_share(setup: Setup, serving: Greeter, calling: Greeter, sender: str, host: str) -> None:
    """Starts a faster sender for one sample, of which the canary must answer 10 %."""
    setup.answers.start_sender(calling, sender, host, rate=2 * setup.answers.rate)
    sample = setup.answers.collect(sender, SAMPLE)
    setup.answers.stop_sender(calling, sender)
    # A slow request may be hedged to the caller's own cluster, whose answer says nothing about the split.
    served = [one for one in sample if one.cluster == serving.cluster.name]
    percent = share(served, "v2")
    print(f"   {serving.cluster.name} answered {len(served)} of {len(sample)} requests, its canary {percent:.1f} %", flush=True)
    if len(served) < 0.95 * SAMPLE or abs(percent - 10) > 2:
        raise Failed("the preferred cluster must answer, and its canary must have 8 to 12 %")


def check_metrics(setup: Setup, serving: Greeter, calling: Greeter) -> None:
    answered = sum(one.version == "v2" for one in setup.answers.since(0))
    labels = f'destination_workload_namespace="{serving.namespace}", app_kubernetes_io_version="v2"'
    expression = f'istio_requests_total{{reporter="destination", source_cluster="{calling.cluster.name}", {labels}}}'
    eventually(f"Prometheus has counted {answered} requests", lambda: 0 < answered <= query(serving.cluster, expression), 60)
