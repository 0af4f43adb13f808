"""Flagger and Argo Rollouts release versions in one cluster, as their guides show it."""

import time

from scenarios.harness import Failed
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.rollouts_answers import share
from scenarios.kubernetes.stories.rollouts_setup import Setup, rollouts
from scenarios.kubernetes.stories.rollouts_tools import Argo, ArgoWithServices, Flagger, FlaggerWithGatewayApi, Greeter

SENDER = "local"


def rollouts_releases_flagger_istio(mesh: Mesh) -> None:
    """Flagger with a VirtualService promotes, rolls back and replaces releases, and the mesh fails no request"""
    releases(mesh, Flagger(mesh.first))


def rollouts_releases_flagger_gateway_api(mesh: Mesh) -> None:
    """Flagger with an HTTPRoute promotes, rolls back and replaces releases, and the mesh fails no request"""
    releases(mesh, FlaggerWithGatewayApi(mesh.first))


def rollouts_releases_argo_subsets(mesh: Mesh) -> None:
    """Argo Rollouts with subsets promotes, rolls back and replaces releases, and the mesh fails no request"""
    releases(mesh, Argo(mesh.first))


def rollouts_releases_argo_services(mesh: Mesh) -> None:
    """Argo Rollouts with two Services promotes, rolls back and replaces releases, and the mesh fails no request"""
    releases(mesh, ArgoWithServices(mesh.first))


def releases(mesh: Mesh, greeter: Greeter) -> None:
    with rollouts(mesh, greeter) as setup:
        setup.start(greeter)
        setup.answers.start_sender(greeter, SENDER)
        began = time.time()
        good_release(setup, greeter)
        bad_release(setup, greeter)
        replaced_release(setup, greeter)
        with setup.checks.that("the mesh fails no request of the whole story"):
            setup.answers.check(began, bad=[f"v3 in {greeter.cluster.name}"])


def good_release(setup: Setup, greeter: Greeter) -> None:
    began = time.time()
    setup.tool_guide.run("Release a good version", greeter.cluster)
    print(f"   promoted after {greeter.wait_promoted('v2') - began:.0f} s", flush=True)
    setup.answers.wait_only(SENDER, {"v2"}, greeter.cluster.name)
    with setup.checks.that("a good release is promoted"):
        setup.answers.check(began)


def bad_release(setup: Setup, greeter: Greeter) -> None:
    began = time.time()
    # The output in the guide names the metric that failed, so a release that fails for another reason does not pass.
    setup.tool_guide.run("Release a bad version", greeter.cluster)
    setup.answers.wait_only(SENDER, {"v2"}, greeter.cluster.name)
    with setup.checks.that("a bad release gets a small share, and is rolled back"):
        setup.answers.check(began, bad=[f"v3 in {greeter.cluster.name}"])
        answers = setup.answers.since(began)
        times = [one.began for one in answers if one.version == "v3"]
        if not times:
            raise Failed("the bad version has answered no request")
        percent = share([one for one in answers if times[0] <= one.began <= times[-1]], "v3")
        print(f"   the bad version answered {percent:.1f} % for {times[-1] - times[0]:.0f} s", flush=True)
        # The sample is small. The bound tells the first step of 10 % from the second step of 50 %.
        if percent > 25:
            raise Failed("the bad version got more than the share of the first step")


def replaced_release(setup: Setup, greeter: Greeter) -> None:
    began = time.time()
    greeter.release("v4")
    # At the largest weight, the most requests are on their way to the pods that the second release removes.
    greeter.hold_at("v4", 50)
    setup.answers.wait_only(SENDER, {"v2", "v4"}, greeter.cluster.name)
    greeter.release("v5")
    greeter.resume()
    greeter.wait_promoted("v5")
    setup.answers.wait_only(SENDER, {"v5"}, greeter.cluster.name)
    with setup.checks.that("a release in the middle of another replaces it"):
        setup.answers.check(began)
