"""Pods without a sidecar call imports and serve exports, through the cluster's DNS and the cluster proxy."""

import time

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import clusterset_setup as setup
from scenarios.kubernetes.stories.workload_namespace import PORT, Namespace, manifest

# From the export in one cluster to the answer in another. CoreDNS would keep a negative answer for 30 s by default.
NEW_NAME_SECONDS = 10


def plain_pods(mesh: Mesh) -> None:
    """pods without a sidecar call imports, fail over and serve exports; policies tell the cluster proxy from meshed callers"""
    setup.turn_on(mesh)
    with setup.namespaces(mesh, "plain") as (near, far, legacy):
        # The third cluster has no CRDs of Istio, so the server with a policy runs in the second.
        far.apply(setup.stateful_set(far, "store", 2), setup.service_of("store", clusterIP="None"), setup.export("store"))
        echo = [setup.service_of("echo"), setup.export("echo")]
        objects = {
            near: [*echo, setup.server(near, "echo"), setup.plain_client(near), setup.meshed_client(near)],
            far: [*echo, setup.server(far, "echo")],
            legacy: [setup.service_of("legacy"), setup.without_sidecar(setup.server(legacy, "legacy"))],
        }
        setup.in_parallel(lambda own: own.start(*objects[own]), list(objects))
        far.cluster.wait_rollout(far.name, "statefulset/echo-v1-store")
        wait_for_server(near, near)
        new_name(near, legacy)
        for client in ["meshed", "plain"]:
            setup.expect_only(near, client, setup.host(legacy, "legacy"), f"echo-v1-legacy@{legacy.cluster.name}")
        for ordinal in range(2):
            setup.expect_only(near, "plain", setup.pod_host(far, "store", ordinal), f"echo-v1-store-{ordinal}@{far.cluster.name}")
        near.kubectl("delete", "pod/echo-v1-echo")
        wait_for_server(near, far)
        external_name(near, far)
        policy(near, far)


def wait_for_server(near: Namespace, serving: Namespace) -> None:
    """Waits until one cluster answers all calls of the pod without a sidecar. Traffic may first have to return along the ramp."""
    name = setup.host(near, "echo")
    what = f"{serving.cluster.name} answers all calls of a pod without a sidecar to {name}"
    setup.wait_for(what, lambda: setup.servers(near, "plain", name), {f"echo-v1-echo@{serving.cluster.name}"}, seconds=180)


def new_name(near: Namespace, legacy: Namespace) -> None:
    name = setup.host(legacy, "legacy")
    setup.wait_for(f"{name} does not exist before its export", lambda: setup.dns_status(near, "plain", name), "NXDOMAIN")
    legacy.apply(setup.export("legacy"))
    exported = time.monotonic()
    eventually(f"{name} resolves after its export", lambda: setup.dig(near, "plain", name), NEW_NAME_SECONDS)
    print(f"   a name that did not exist resolves {time.monotonic() - exported:.1f} s after its export", flush=True)


def external_name(near: Namespace, far: Namespace) -> None:
    spec = {"type": "ExternalName", "externalName": setup.host(near, "echo"), "ports": [{"name": "http", "port": PORT}]}
    near.apply(manifest("v1", "Service", "alias", spec))
    for client in ["plain", "meshed"]:
        setup.expect_only(near, client, "alias", f"echo-v1-echo@{far.cluster.name}")


def policy(near: Namespace, far: Namespace) -> None:
    name = setup.host(near, "echo")
    identity = setup.responses(near, "plain", name)[0]["peer_identity"] or ""
    if not identity.startswith(f"spiffe://{near.cluster.name}.") or not identity.endswith(f"/ns/{SYSTEM}/sa/cluster-proxy"):
        raise Failed(f"the server sees the pod without a sidecar as {identity!r}, and not as the proxy of {near.cluster.name}")
    rules = [{"from": [{"source": {"principals": [identity.removeprefix("spiffe://")]}}]}]
    spec = {"selector": {"matchLabels": {"app": "echo"}}, "action": "DENY", "rules": rules}
    far.apply(manifest("security.istio.io/v1", "AuthorizationPolicy", "only-meshed", spec))

    def status(client: str) -> str:
        return near.shell(f"curl -sS -m 10 -o /dev/null -w '%{{http_code}}' {name}:{PORT}", client)

    setup.wait_for("the policy denies the cluster proxy", lambda: status("plain"), "403")
    if (found := status("meshed")) != "200":
        raise Failed(f"the policy that denies the cluster proxy answers a pod with a sidecar with {found}")
