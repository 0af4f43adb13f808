"""Values that change what Kubernetes does not change in place are applied by Helm and by `isthmus upgrade`."""

import json

from scenarios.harness import Failed, Json, eventually, run
from scenarios.kubernetes.kube import BED, Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.upgrade import CHART

WEBHOOKS = ("mutatingwebhookconfiguration", "isthmus-injection")
MEMBER = "statefulset/isthmus-federation"
CLAIM = "pvc/state-isthmus-federation-0"
# Kubernetes assigns the lowest node ports last, so this one is free.
NODE_PORT = 30080


def change(mesh: Mesh, cluster: Cluster, values: dict[str, object]) -> None:
    """Upgrades with the tool that has installed the cluster, and waits for the rollout. None is a value's default."""
    if cluster is mesh.third:
        options = [f"--unset={key}" if value is None else f"--set={key}={text(value)}" for key, value in values.items()]
        mesh.isthmus(cluster, "upgrade", *options)
        return
    options = [f"--{'set-json' if isinstance(value, list) else 'set'}={key}={text(value)}" for key, value in values.items()]
    cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *options)
    for workload in cluster.kubectl("-n", SYSTEM, "get", "deploy,statefulset", "-o", "name").split():
        cluster.wait_rollout(SYSTEM, workload)


def text(value: object) -> str:
    """Returns a value as `--set` takes it. For Helm, the default of every value here that is reset is empty."""
    if value is None:
        return ""
    return value if isinstance(value, str) else json.dumps(value)


def passes_check(mesh: Mesh, cluster: Cluster) -> None:
    def has_injected() -> bool:
        return any((one["what"], one["severity"]) == ("Injection", "ok") for one in mesh.isthmus.rows(cluster, "check"))

    eventually(f"check passes in {cluster.name}, and its test pod gets a sidecar", has_injected)


def own_webhooks_as_earlier_control(cluster: Cluster) -> None:
    """Applies the bundle as control did up to 0.3.0. The running control undoes that within ten seconds."""
    found = cluster.get(*WEBHOOKS)
    webhooks = [{"name": one["name"], "clientConfig": {"caBundle": one["clientConfig"]["caBundle"]}} for one in found["webhooks"]]
    applied = {"apiVersion": found["apiVersion"], "kind": found["kind"], "metadata": {"name": WEBHOOKS[1]}, "webhooks": webhooks}
    cluster.kubectl("apply", "--server-side", "--field-manager=isthmus-control", "-f", "-", text=json.dumps(applied))


def fewer_webhooks(mesh: Mesh) -> None:
    """an upgrade drops webhooks that an earlier control owns, and check passes without Istio's labels"""
    mesh.need_environments()
    for cluster in [mesh.first, mesh.third]:
        own_webhooks_as_earlier_control(cluster)
        change(mesh, cluster, {"injection.istioLabels": False})
        expect("the webhooks with rules", len([one for one in cluster.get(*WEBHOOKS)["webhooks"] if one.get("rules")]), 3)
        passes_check(mesh, cluster)
        change(mesh, cluster, {"injection.istioLabels": True})
        passes_check(mesh, cluster)


def immutable_fields(mesh: Mesh) -> None:
    """upgrades change the class of a load balancer and the size of the member's volume, and the member keeps its data"""
    mesh.need_environments()
    for cluster in [mesh.first, mesh.third]:
        claim = system_object(cluster, CLAIM)["metadata"]["uid"]
        # The ingress stands in for the gateways, whose address the other clusters use.
        had_ingress = bool(cluster.pods(SYSTEM, "app.kubernetes.io/component=ingress"))
        change(mesh, cluster, {"ingress.enabled": True})
        change(mesh, cluster, {"ingress.service.loadBalancerClass": "example.com/other", "federation.persistence.size": "2Gi"})
        expect(
            "the class", system_object(cluster, "service/istio-ingressgateway")["spec"]["loadBalancerClass"], "example.com/other"
        )
        template = system_object(cluster, MEMBER)["spec"]["volumeClaimTemplates"][0]
        expect("the size", template["spec"]["resources"]["requests"]["storage"], "2Gi")
        change(mesh, cluster, {"ingress.service.loadBalancerClass": None, "federation.persistence.size": "1Gi"})
        expect("the class", system_object(cluster, "service/istio-ingressgateway")["spec"].get("loadBalancerClass"), None)
        change(mesh, cluster, {"ingress.enabled": had_ingress})
        expect("the claim", system_object(cluster, CLAIM)["metadata"]["uid"], claim)
        eventually("the member is in its mesh", lambda: "and a quorum" in mesh.isthmus(cluster, "check"))


def gateway_names(mesh: Mesh) -> None:
    """upgrades move the ingress to istio-system and back, with its fixed node port"""
    mesh.need_environments()
    port = {"name": "http", "port": 80, "targetPort": 8080, "protocol": "TCP"}
    for cluster in [mesh.first, mesh.third]:
        change(mesh, cluster, {"ingress.enabled": True, "ingress.service.ports": [port | {"nodePort": NODE_PORT}]})
        for has_istio_names, namespace in [(True, "istio-system"), (False, SYSTEM)]:
            change(mesh, cluster, {"meshConfig.istioGatewayNames": has_istio_names})
            cluster.wait_rollout(namespace, "deploy/isthmus-ingress")
            services = cluster.get("-A", "services", "--field-selector=metadata.name=istio-ingressgateway")["items"]
            found = [(one["metadata"]["namespace"], one["spec"]["ports"][0]["nodePort"]) for one in services]
            expect("the Services of the ingress", found, [(namespace, NODE_PORT)])
            passes_check(mesh, cluster)
        change(mesh, cluster, {"ingress.enabled": False, "ingress.service.ports": [port]})


def system_object(cluster: Cluster, name: str) -> Json:
    return cluster.get("-n", SYSTEM, name)


def private_control_plane(mesh: Mesh) -> None:
    """the API server reaches the webhooks at another port, and in the network of a node"""
    mesh.need_environments()
    change(mesh, mesh.first, {"control.webhookPort": 10250})
    passes_check(mesh, mesh.first)
    change(mesh, mesh.first, {"control.webhookPort": 15017})
    # Each replica needs a node of its own.
    change(mesh, mesh.third, {"control.hostNetwork": True, "control.replicas": 1, "control.webhookPort": 9443})
    passes_check(mesh, mesh.third)
    commands_need_login(mesh, mesh.third)
    change(mesh, mesh.third, dict.fromkeys(["control.hostNetwork", "control.replicas", "control.webhookPort"]))
    for cluster in [mesh.first, mesh.third]:
        passes_check(mesh, cluster)


def commands_need_login(mesh: Mesh, cluster: Cluster) -> None:
    """Control in the network of its node obeys the user of `isthmus`, and no other process of that node."""
    mesh.isthmus(cluster, "log-level", "control", "--reset")
    if not cluster.is_on_test_bed:
        return
    node = cluster.pods(SYSTEM, "app.kubernetes.io/component=control")[0]["spec"]["nodeName"].rpartition("-")[2]
    for path in ["drain", "logging?level=info", "api/verbs"]:
        answer = run([BED / "exec", cluster.name, node, "curl", "-sS", "--noproxy", "*", "-X", "POST", f"127.0.0.1:15000/{path}"])
        if "need a login" not in answer:
            raise Failed(f"a process of the node has sent /{path}: {answer}")
