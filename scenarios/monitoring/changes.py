"""What `kubectl` changes shows in the metrics and in the dashboard, whose history outlives the pods of control."""

import json
from pathlib import Path

from scenarios.harness import Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, SYSTEM
from scenarios.kubernetes.stories.dashboard import call, expect, opened
from scenarios.monitoring.servers import Prometheus


def apply(cluster: Cluster, api_version: str, kind: str, spec: Json) -> None:
    metadata = {"name": "monitoring", "namespace": SHOP}
    cluster.apply(json.dumps({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}))


def check_new_label(prometheus: Prometheus, cluster: Cluster) -> None:
    metrics = [{"overrides": [{"tagOverrides": {"method": {"value": "request.method"}}}]}]
    apply(cluster, "telemetry.istio.io/v1", "Telemetry", {"selector": {"matchLabels": {"debug": "on"}}, "metrics": metrics})
    cluster.kubectl("-n", SHOP, "label", "pods", "--selector=app=echo", "debug=on")
    prometheus.wait_for('istio_requests_total{method="POST"}')


def cause_events(cluster: Cluster, dashboard: str) -> list[Json]:
    def newest(kind: str) -> Json:
        return next((event for event in call(dashboard, "GET events") if event["kind"] == kind), {})

    apply(cluster, "isthmus.dev/v1alpha1", "FailoverPolicy", {"leave": {"healthyAtLeast": 1}})
    eventually("the policy has its author", lambda: newest("policy").get("by") == "kubectl-client-side-apply")
    cluster.kubectl("-n", SHOP, "patch", "failoverpolicy/monitoring", "--type=merge", '-p={"spec":{"leave":{"healthyAtLeast":2}}}')
    eventually("the edit has its author", lambda: newest("policy").get("by") == "kubectl-patch")
    cluster.kubectl("-n", SHOP, "rollout", "restart", "deploy/echo-v1")
    eventually("the deployment ends", lambda: (event := newest("deploy")).get("until_ms") and "before: " in event["why"])
    return [newest("policy"), newest("deploy")]


def request_rates(dashboard: str) -> dict[int, float]:
    series = call(dashboard, "GET mesh")["totals"]["series"]
    return {series["start_ms"] + index * series["step_ms"]: rate for index, rate in enumerate(series["rps"]) if rate}


def check(prometheus: Prometheus, cluster: Cluster, binary: Path) -> None:
    """Needs a control of one replica, because the times and rates of two differ a little."""
    check_new_label(prometheus, cluster)
    kubeconfig = json.loads(cluster.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
    with opened(str(binary), kubeconfig) as dashboard:
        rates, events = eventually("requests", lambda: request_rates(dashboard)), cause_events(cluster, dashboard)
    old = [f"pod/{pod['metadata']['name']}" for pod in cluster.pods(SYSTEM, "app.kubernetes.io/component=control")]
    cluster.kubectl("-n", SYSTEM, "rollout", "restart", "deploy/isthmus-control")
    cluster.kubectl("-n", SYSTEM, "wait", "--for=delete", "--timeout=300s", *old)
    with opened(str(binary), kubeconfig) as dashboard:
        expect("lost rates", rates.items() - request_rates(dashboard).items(), set())
        expect("lost events", [event for event in events if event not in call(dashboard, "GET events")], [])
    print(f"Telemetry follows a new label, and a new pod of control has {len(rates)} earlier rates and", *events, sep="\n  ")
