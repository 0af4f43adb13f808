"""The whole move from a running Istio, under load and with all policies in force."""

import contextlib
import json

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories.istio_bookinfo import ISTIO_INGRESS, NEIGHBOURS, Bookinfo
from scenarios.kubernetes.stories.istio_setup import (
    ISTIO_SYSTEM,
    WATCH,
    Checks,
    allow,
    beside_istio,
    install_isthmus,
    migrate,
    principal,
    remove_namespaces,
    uninstall_isthmus,
)

KINDS = ["virtualservices", "destinationrules", "gateways", "serviceentries"]
OBJECTS = ",".join(
    [*(f"{kind}.networking.istio.io" for kind in KINDS), "authorizationpolicies", "peerauthentications", "ingresses"]
)
# The limit of errors is the default, so `move` must see that Istio denies the stranger too.
MOVE_SHOP = ["move", SHOP, WATCH]
MOVE_NEIGHBOURS = ["move", NEIGHBOURS, WATCH]
FINISH = ["finish", "--quiet-period=15s"]


def istio_baseline_restart(mesh: Mesh) -> None:
    """with Istio alone, Bookinfo restarts under the load of istio_move and passes its checks, so a failure there is ours"""
    checks = Checks()
    remove_namespaces(mesh)
    uninstall_isthmus(mesh, mesh.first)
    with beside_istio(mesh, [mesh.first]) as traffic:
        bookinfo = Bookinfo(mesh, traffic, checks)
        wait_statuses(bookinfo)
        with bookinfo.under_load(), bookinfo.visitors(ISTIO_SYSTEM), bookinfo.phase("a rolling restart"):
            before = snapshot(mesh.first)
            for deployment in bookinfo.shop.kubectl("get", "deployments", "-o", "name").split():
                bookinfo.shop.kubectl("rollout", "restart", deployment)
                mesh.first.wait_rollout(SHOP, deployment)
        with checks.that("Istio's objects stay as they are"):
            check_kept(before, snapshot(mesh.first))
        checks.conclude()


def istio_move(mesh: Mesh) -> None:
    """Bookinfo under STRICT moves, goes back and moves again, and Istio is removed: no request fails, and none is plaintext"""
    cluster = mesh.first
    checks = Checks()
    remove_namespaces(mesh)
    uninstall_isthmus(mesh, cluster)
    with beside_istio(mesh, [cluster]) as traffic:
        bookinfo = Bookinfo(mesh, traffic, checks)
        wait_statuses(bookinfo)
        with bookinfo.under_load(), contextlib.ExitStack() as our_visitors:
            with bookinfo.visitors(ISTIO_SYSTEM):
                before = snapshot(cluster)
                move_and_go_back(mesh, bookinfo, before)
                with bookinfo.phase("the move of the neighbours"):
                    migrate(mesh, cluster, *MOVE_NEIGHBOURS)
                    bookinfo.neighbours.check_proxies("isthmus-proxy")
                with checks.that("Istio is undisturbed after all moves"):
                    check_kept(before, snapshot(cluster))
                with checks.that("finish refuses while Istio's ingress gateway runs"):
                    if "istio-ingressgateway" not in migrate(mesh, cluster, *FINISH, succeeds=False):
                        raise Failed("its output does not name the gateway")
                with bookinfo.phase("the move of the ingress"):
                    enable_ingress(mesh, bookinfo)
                    our_visitors.enter_context(bookinfo.visitors(SYSTEM))
                with checks.that("Istio's Ingress keeps its address beside our ingress"):
                    check_kept(only(before, "Ingress"), snapshot(cluster))
            remove_istio(mesh, bookinfo)
        checks.conclude()


def move_and_go_back(mesh: Mesh, bookinfo: Bookinfo, before: Json) -> None:
    cluster = mesh.first
    labels = cluster.get(f"namespace/{SHOP}")["metadata"]["labels"]
    with bookinfo.phase("the check and the installation"):
        migrate(mesh, cluster, "check")
        with bookinfo.checks.that("check changes nothing"):
            if snapshot(cluster) != before or cluster.kubectl("get", "namespace", SYSTEM, "--ignore-not-found"):
                raise Failed("Istio's objects differ, or the namespace of Isthmus exists")
        install_isthmus(mesh, cluster)
    with bookinfo.phase("the first move"):
        migrate(mesh, cluster, *MOVE_SHOP)
        bookinfo.shop.check_proxies("isthmus-proxy")
    with bookinfo.checks.that("calls between the meshes are counted, and status answers"):
        bookinfo.neighbours.check_proxies("istio-proxy")
        bookinfo.shop.check_connections("mtls", "inbound", "outbound")
        migrate(mesh, cluster, "status")
        if SHOP not in json.dumps(mesh.isthmus.rows(cluster, "migrate", "status")):
            raise Failed(f"`migrate status -o json` does not name {SHOP}")
    with bookinfo.checks.that("Istio is undisturbed after the first move"):
        check_kept(before, snapshot(cluster))
    with bookinfo.phase("the way back"):
        migrate(mesh, cluster, "back", SHOP)
        bookinfo.shop.check_proxies("istio-proxy")
    with bookinfo.checks.that("the namespace has its old labels again"):
        if (now := cluster.get(f"namespace/{SHOP}")["metadata"]["labels"]) != labels:
            raise Failed(f"{now} instead of {labels}")
    with bookinfo.phase("the second move"):
        migrate(mesh, cluster, *MOVE_SHOP)
        bookinfo.shop.check_proxies("isthmus-proxy")


def enable_ingress(mesh: Mesh, bookinfo: Bookinfo) -> None:
    bookinfo.shop.apply(allow("productpage", ISTIO_INGRESS, principal(SYSTEM, "ingressgateway")))
    bookinfo.create_secret(SYSTEM)
    mesh.isthmus(mesh.first, "upgrade", "--image", mesh.image, "--set=ingress.enabled=true")


def remove_istio(mesh: Mesh, bookinfo: Bookinfo) -> None:
    cluster = mesh.first
    # `finish` takes over the labels of the CRDs, and a status may lose what Istio wrote once Istio is gone.
    configuration = {
        name: {"uid": one["uid"], "spec": one["spec"]}
        for name, one in snapshot(cluster).items()
        if name.split()[0] not in ("Pod", "ConfigMap", "MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
    }
    pods = {pod["metadata"]["name"] for pod in bookinfo.shop.pods() + bookinfo.neighbours.pods()}
    with bookinfo.phase("finish"):
        cluster.helm("uninstall", "istio-ingressgateway", "-n", ISTIO_SYSTEM, "--wait")
        cluster.kubectl("-n", ISTIO_SYSTEM, "wait", "--for=delete", "pods", "-l", "istio=ingressgateway", "--timeout=120s")
        eventually("finish after a quiet period", lambda: migrate(mesh, cluster, *FINISH), seconds=90)
    with bookinfo.checks.that("finish restarts no pod of the applications"):
        if (now := {pod["metadata"]["name"] for pod in bookinfo.shop.pods() + bookinfo.neighbours.pods()}) != pods:
            raise Failed(f"these pods are new: {now - pods}")
    with bookinfo.phase("the removal of Istio, and a restart without it"):
        run([BED / "istio/uninstall", cluster.name])
        bookinfo.shop.kubectl("rollout", "restart", "deployment/productpage-v1", "deployment/details-v1")
        bookinfo.shop.wait_ready()
    with bookinfo.checks.that("CRDs, routes and policies outlast Istio"):
        check_kept(configuration, snapshot(cluster))


def wait_statuses(bookinfo: Bookinfo) -> None:
    """Waits for what istiod writes into statuses, and adds a condition that only an Istio with ambient mode would write."""
    eventually("the ServiceEntry has an address", lambda: bookinfo.shop.get("serviceentry/archive")["status"]["addresses"])
    eventually("the Ingress has an address", lambda: bookinfo.shop.get("ingress/page")["status"]["loadBalancer"]["ingress"])
    status = {"status": {"conditions": [{"type": "ZtunnelAccepted", "status": "True", "reason": "Accepted"}]}}
    patch = ["--subresource=status", "--type=merge", "--field-manager=pilot-discovery", "-p", json.dumps(status)]
    bookinfo.shop.kubectl("patch", "authorizationpolicy/details-allow", *patch)


def snapshot(cluster: Cluster) -> dict[str, Json]:
    """Returns what belongs to Istio or is read by it, by kind and name."""
    shared = cluster.get("crds,mutatingwebhookconfigurations,validatingwebhookconfigurations")["items"]
    objects = [one for one in shared if "istio" in one["metadata"]["name"]]
    objects += cluster.get(OBJECTS, "-A")["items"]
    objects += cluster.get("-n", ISTIO_SYSTEM, "pods")["items"]
    objects += cluster.get("-n", ISTIO_SYSTEM, "configmaps", "-l", "release=istiod")["items"]
    found = {}
    for one in objects:
        metadata = one["metadata"]
        kept = {key: metadata.get(key) for key in ["uid", "labels", "annotations"]}
        kept |= {key: one.get(key) for key in ["spec", "data", "webhooks"]}
        # The status of a pod follows its probes.
        kept["status"] = {} if one["kind"] == "Pod" else one.get("status", {})
        found[f"{one['kind']} {metadata.get('namespace', '')}/{metadata['name']}"] = kept
    return found


def only(objects: dict[str, Json], kind: str) -> dict[str, Json]:
    return {name: one for name, one in objects.items() if name.split()[0] == kind}


def check_kept(before: dict[str, Json], now: dict[str, Json]) -> None:
    """Fails if an object is gone or has changed. A status may gain conditions and fields."""
    for name, fields in before.items():
        if name not in now:
            raise Failed(f"{name} is gone")
        for key, value in fields.items():
            found = now[name][key]
            if not (has_status(found, value) if key == "status" else found == value):
                raise Failed(f"{name} has changed in {key}: from {str(value)[:500]} to {str(found)[:500]}")


def has_status(status: Json, earlier: Json) -> bool:
    has_conditions = all(one in status.get("conditions", []) for one in earlier.get("conditions", []))
    return has_conditions and all(status.get(key) == earlier[key] for key in earlier if key != "conditions")
