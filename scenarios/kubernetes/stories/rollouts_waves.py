"""A release goes through two clusters in waves, and a failure in one of them stops the other."""

import json
import subprocess
import time
from typing import NamedTuple

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.rollouts_setup import Setup, cut_off, rollouts
from scenarios.kubernetes.stories.rollouts_tools import Argo, Flagger, Greeter, epoch, wait_for

# The soak time of the guide's ServiceExport.
SOAK_SECONDS = 30
# A gate that opened wrongly would start pods within this time: the soak, and two of Flagger's intervals.
WATCH_SECONDS = SOAK_SECONDS + 20


class Waves(NamedTuple):
    """The greeters of the first and of the second wave."""

    mesh: Mesh
    setup: Setup
    first: Greeter
    second: Greeter


def rollouts_waves_flagger(mesh: Mesh) -> None:
    """with Flagger, a later wave waits for success and soak, a failure stops the other cluster, and skip releases it"""
    in_waves(mesh, Flagger(mesh.first), Flagger(mesh.second))


def rollouts_waves_argo(mesh: Mesh) -> None:
    """with Argo Rollouts, a later wave waits for success and soak, a failure stops the other cluster, and skip releases it"""
    in_waves(mesh, Argo(mesh.first), Argo(mesh.second))


def rollouts_waves_dead_cluster(mesh: Mesh) -> None:
    """a dead cluster of the first wave holds the second wave, until skip releases it"""
    first = Argo(mesh.first)
    second = Argo(mesh.second)
    with rollouts(mesh, first, second) as setup:
        waves = Waves(mesh, setup, first, second)
        start(waves)
        began = time.time()
        with cut_off(mesh, first.cluster):
            second.release("v2")
            expect_held(waves, "v2", "unreachable")
            setup.clusters_guide.run("Skip a cluster", second.cluster)
            second.wait_promoted("v2")
        setup.answers.check(began)


def in_waves(mesh: Mesh, first: Greeter, second: Greeter) -> None:
    with rollouts(mesh, first, second) as setup:
        waves = Waves(mesh, setup, first, second)
        start(waves)
        began = time.time()
        with setup.checks.that("the second wave starts after success and soak"):
            good_release(waves)
        with setup.checks.that("a release that fails in the first wave never starts in the second"):
            bad_release(waves)
        with setup.checks.that("skip lets the second wave go on without the first"):
            skipped_release(waves)
        with setup.checks.that("a failure aborts the release where it is progressing"):
            aborted_release(waves)
        with setup.checks.that("the mesh fails no request"):
            setup.answers.check(began, bad=[f"v3 in {first.cluster.name}", f"v5 in {first.cluster.name}"])


def start(waves: Waves) -> None:
    for greeter in [waves.first, waves.second]:
        waves.setup.start(greeter)
    waves.setup.clusters_guide.run(f"Add the gates to {waves.first.title}", waves.first.cluster)
    for greeter in [waves.first, waves.second]:
        waves.setup.answers.start_sender(greeter, greeter.cluster.name, rate=max(waves.mesh.options.rate // 2, 1))


def good_release(waves: Waves) -> None:
    guide = waves.setup.clusters_guide
    guide.run(f"Release with {waves.first.title}", waves.first.cluster)
    waves.first.hold_at("v2", 10)
    try:
        guide.run("See who waits for whom", waves.second.cluster)
    finally:
        waves.first.resume()
    promoted = waves.first.wait_promoted("v2")
    pods = wait_for("the second wave starts", lambda: waves.second.pods("v2"))
    waited = min(epoch(pod["metadata"]["creationTimestamp"]) for pod in pods) - promoted
    print(f"   the second wave's first pod was created {waited:.0f} s after the first wave's promotion", flush=True)
    waves.second.wait_promoted("v2")
    if waited < SOAK_SECONDS:
        raise Failed(f"the second wave has not waited for the soak time of {SOAK_SECONDS} s")
    expect_status(waves, {"revision": "v2", "state": "succeeded"}, {"revision": "v2", "state": "succeeded"}, exit_code=0)


def bad_release(waves: Waves) -> None:
    # The later wave gets the release first, as it may with GitOps.
    waves.second.release("v3", status=500)
    waves.first.release("v3", status=500)
    waves.first.wait_rolled_back()
    expect_held(waves, "v3", "failed")
    expect_status(waves, {"revision": "v3", "state": "failed"}, {"revision": "v3", "state": "waiting"}, exit_code=1)


def skipped_release(waves: Waves) -> None:
    waves.second.release("v4")
    expect_held(waves, "v4", "notStarted")
    waves.setup.clusters_guide.run("Skip a cluster", waves.second.cluster)
    waves.second.wait_promoted("v4")


def aborted_release(waves: Waves) -> None:
    """Both clusters are in one wave. The release is good in the second, so only the other's failure can roll it back there."""
    one_wave = f"isthmus.dev/rollout-waves={waves.first.cluster.name}, {waves.second.cluster.name}"
    for greeter in [waves.first, waves.second]:
        greeter.kubectl("annotate", "serviceexport/greeter", "--overwrite", one_wave)
    waves.second.release("v5")
    waves.second.hold_at("v5", 10)
    waves.first.release("v5", status=500)
    waves.first.wait_weight("v5", 10)
    waves.first.wait_rolled_back()
    waves.second.resume()
    waves.second.wait_rolled_back()
    expect_status(waves, {"revision": "v5", "state": "failed"}, {"revision": "v5", "state": "aborted"}, exit_code=1)
    waves.setup.answers.wait_only(waves.second.cluster.name, {"v4"}, waves.second.cluster.name)


def status(waves: Waves) -> tuple[dict[str, Json], int]:
    """Returns the row of each cluster in `isthmus rollout status` at the second wave, and the exit code."""
    asked = waves.second
    command = [waves.mesh.isthmus.binary, "--kubeconfig", str(asked.cluster.kubeconfig), "rollout", "status"]
    ran = subprocess.run([*command, f"greeter.{asked.namespace}", "-o", "json"], capture_output=True, text=True, timeout=120)
    if not ran.stdout:
        raise Failed(f"`isthmus rollout status` prints nothing: {ran.stderr}")
    return {row["cluster"]: row for row in json.loads(ran.stdout)[0]["clusters"]}, ran.returncode


def expect_status(waves: Waves, first: Json, second: Json, exit_code: int) -> None:
    """Waits until the rows of both waves have these fields."""
    wanted = {waves.first.cluster.name: first, waves.second.cluster.name: second}

    def agrees() -> bool:
        rows, code = status(waves)
        if code != exit_code or any(rows[name] | fields != rows[name] for name, fields in wanted.items()):
            raise Failed(f"exit code {code}: {rows}")
        return True

    eventually(f"the status has {wanted} and the exit code {exit_code}", agrees, 60, pause=2)


def expect_held(waves: Waves, version: str, cause: str) -> None:
    """Fails unless the status names this cause, and the version has neither pods nor answers in the second wave."""
    name = waves.second.cluster.name

    def is_waiting() -> bool:
        row = status(waves)[0][name]
        causes = {one["cluster"]: one["cause"] for one in row["waitsFor"]}
        if row["revision"] != version or row["state"] != "waiting" or causes != {waves.first.cluster.name: cause}:
            raise Failed(str(row))
        return True

    eventually(f"{version} waits in {name} with the cause {cause}", is_waiting, pause=2)
    until = time.monotonic() + WATCH_SECONDS
    while time.monotonic() < until:
        if waves.second.pods(version):
            raise Failed(f"{version} has started in {name}")
        time.sleep(2)
    if any(one.version == version and one.cluster == name for one in waves.setup.answers.since(0)):
        raise Failed(f"{version} has answered in {name}")
