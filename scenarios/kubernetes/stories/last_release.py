"""A mesh of the last release, installed by that release's own command, is upgraded to this checkout under load."""

import argparse
import contextlib
import lzma
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import ROOT, Failed, eventually, run
from scenarios.kubernetes.kube import BED, Cluster, Isthmus
from scenarios.kubernetes.mesh import SHOP, Mesh
from scenarios.kubernetes.stories import install, upgrade

RELEASES = ROOT / "scenarios/tests/releases"


def upgrade_from_last_release(mesh: Mesh) -> None:
    """two clusters of the last release call each other while each is upgraded and its pods restart: no request fails"""
    with tempfile.TemporaryDirectory() as folder:
        earlier = with_last_release(mesh, Path(folder))
        install_and_join(earlier)
        install.bookinfo(earlier)
    # Each cluster depends on the other one, so each upgrade concerns both a caller and a server.
    called = {mesh.first: "details", mesh.second: "ratings"}
    for cluster, service in called.items():
        cluster.scale(SHOP, 0, "deployment", f"{service}-v1")
        eventually(f"the other cluster serves {service}", lambda: mesh.served_by(cluster, service)[1] != cluster.name)

    for cluster, served in [(mesh.second, "details"), (mesh.first, "ratings")]:
        with under_load(mesh, called, f"the upgrade of {cluster.name}"):
            mesh.isthmus(cluster, "upgrade", "--image", mesh.image)
            eventually("the earlier components end", lambda: upgrade.component_images(cluster) == {mesh.image}, 300, pause=2)
        with under_load(mesh, called, f"the restart of {served} in {cluster.name}"):
            restart(cluster, served)
        upgrade.restart_deployments(cluster)
        eventually("no earlier sidecar is left", lambda: upgrade.sidecar_images(cluster) == {mesh.image}, pause=2)

    for cluster in mesh.clusters:
        eventually(f"the whole page in {cluster.name}", lambda: install.whole_page(mesh, cluster))
        eventually(f"check finds nothing in {cluster.name}", lambda: mesh.isthmus(cluster, "check"), pause=2)


def with_last_release(mesh: Mesh, work: Path) -> Mesh:
    """Loads the image of the last release into the nodes, and returns the same clusters with that image and its command."""
    release = max((RELEASES / "data").glob("*/commit"), key=lambda file: [int(part) for part in file.parent.name.split(".")])
    commit = release.read_text().strip()
    stored = Path(run([RELEASES / "binaries", "directory"]).strip()) / commit[:7]
    for name in ["isthmus", "isthmus-proxy"]:
        packed = stored / f"{name}.xz"
        if not packed.exists():
            raise Failed(f"{packed} does not exist. Run `{RELEASES / 'binaries'} build`.")
        (work / name).write_bytes(lzma.decompress(packed.read_bytes()))
        (work / name).chmod(0o755)

    # The release's own script makes the image, so that it has the files that users got.
    source = work / "source"
    image = f"localhost/isthmus:{release.parent.name}"
    run(["git", "clone", "--shared", "--no-checkout", ROOT, source])
    run(["git", "checkout", "--detach", commit], directory=source)
    run([source / "release/build", "--binaries", work, "--only", "image", "--image", image, "--output", work / "image"])
    run([BED / "load", *(work / "image").glob("*.tar")])
    options = argparse.Namespace(**(vars(mesh.options) | {"image": image}))
    return Mesh(mesh.clusters, Isthmus(str(work / "isthmus")), options)


def install_and_join(mesh: Mesh) -> None:
    if not mesh.options.volumes:
        raise Failed("the members must keep their state through the upgrade. Pass --volumes.")
    for cluster in mesh.clusters:
        cluster.apply(install.volume(cluster, mesh.options.volumes))
    settings = ["--image", mesh.image, *mesh.storage_arguments()]
    mesh.isthmus(mesh.first, "install", "--cluster", mesh.first.name, *settings)
    token = eventually("a token", lambda: mesh.isthmus(mesh.first, "token", "create", "--cluster", mesh.second.name))
    mesh.isthmus(mesh.second, "join", "-", *settings, text=token)


@contextlib.contextmanager
def under_load(mesh: Mesh, called: dict[Cluster, str], step: str) -> Iterator[None]:
    """Prints the duration of a step, and the report of each cluster's load."""
    loads = [mesh.load(cluster, service) for cluster, service in called.items()]
    started = time.monotonic()
    yield
    print(f"   {step} took {time.monotonic() - started:.0f} s", flush=True)
    for load in loads:
        load.finish()


def restart(cluster: Cluster, service: str) -> None:
    def pod_names() -> set[str]:
        return {pod["metadata"]["name"] for pod in cluster.pods(SHOP, f"app={service}")}

    before = pod_names()
    cluster.kubectl("-n", SHOP, "rollout", "restart", f"deployment/{service}-v1")
    cluster.wait_rollout(SHOP, f"deployment/{service}-v1")
    eventually("the earlier pods have ended", lambda: before.isdisjoint(pod_names()), pause=1)
