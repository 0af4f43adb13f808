"""Pods that were written for Istio's sidecar run unchanged."""

import json
import tempfile
import time
from pathlib import Path

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.upgrade import CHART
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest, namespace, pod, service

# What the wrappers of Jobs do before and after their work.
WRAPPER = """
for url in 15021/healthz/ready 15020/healthz/ready 15000/ready; do curl -fsS -m 10 -o /dev/null localhost:$url; done
curl -fsS -m 10 localhost:15000/server_info | grep LIVE
for port in 15020 15000; do curl -fsS -m 10 -X POST localhost:$port/quitquitquit; done
"""
HOOK_SECONDS = 8


def sidecar(found: Json) -> Json:
    return next(one for one in found["spec"]["initContainers"] if one["name"] == "isthmus-proxy")


def istio_job(mesh: Mesh) -> None:
    """a Job that waits for the sidecar on localhost and tells it to quit completes"""
    with namespace(mesh, "job") as own:
        spec = pod("job", {"image": mesh.client, "command": ["sh", "-ec", WRAPPER]})["spec"] | {"restartPolicy": "Never"}
        own.apply(manifest("batch/v1", "Job", "wrapped", {"backoffLimit": 0, "template": {"spec": spec}}))

        def ended() -> Json:
            status = own.get("job/wrapped")["status"]
            return status if status.get("succeeded") or status.get("failed") else None

        if not eventually("the Job ends", ended, seconds=300).get("succeeded"):
            raise Failed(f"the Job has failed: {own.kubectl('logs', 'job/wrapped', '-c', 'app')}")


def istio_hooks(mesh: Mesh) -> None:
    """HTTP lifecycle hooks reach an application under STRICT only from the kubelet, and may take longer than a probe"""
    with namespace(mesh, "hooks") as own:
        hooks = {
            "postStart": {"httpGet": {"path": "/status/200", "port": PORT}},
            "preStop": {"httpGet": {"path": f"/delay/{HOOK_SECONDS * 1000}", "port": PORT}},
        }
        server = own.echo("hooks", lifecycle=hooks)
        server["spec"]["terminationGracePeriodSeconds"] = 60
        own.start(server, own.client())
        address = own.get("pod/echo-v1-hooks")["status"]["podIP"]
        for hook in ["poststartz", "prestopz"]:
            if "only the kubelet" not in (answer := own.shell(f"curl -sS -m 20 http://{address}:15021/app-health/app/{hook}")):
                raise Failed(f"another pod has called {hook}: {answer}")
        if "lifecycle hook" in (log := own.kubectl("logs", "echo-v1-hooks", "-c", "isthmus-proxy")):
            raise Failed(f"the sidecar could not deliver postStart: {log[-1000:]}")
        began = time.monotonic()
        own.kubectl("delete", "pod/echo-v1-hooks")
        seconds = time.monotonic() - began
        failures = [one["message"] for one in own.get("events")["items"] if one.get("reason", "").endswith("Hook")]
        if failures or seconds < HOOK_SECONDS:
            raise Failed(f"the pod has ended after {seconds:.1f} s, with these failures of hooks: {failures}")


def istio_container(mesh: Mesh) -> None:
    """under a quota on limits, a pod runs with the default sidecar, and with one that a container istio-proxy customises"""
    with namespace(mesh, "quota") as own:
        own.apply(manifest("v1", "ResourceQuota", "limits", {"hard": {"limits.cpu": "8", "limits.memory": "8Gi"}}))
        eventually("the quota is in force", lambda: own.get("resourcequota/limits")["status"]["used"])
        small = {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"cpu": "500m", "memory": "128Mi"}}
        custom = own.client("custom", resources=small)
        custom["spec"]["containers"].append({"name": "istio-proxy", "image": "auto", "resources": {"requests": {"cpu": "15m"}}})
        if warnings := own.warnings(custom):
            raise Failed(f"the fields that the API server fills in must cause no warning: {warnings}")
        own.start(own.client(resources=small), custom)
        found = own.get("pod/custom")
        if len(found["spec"]["containers"]) != 1 or sidecar(found)["resources"]["requests"]["cpu"] != "15m":
            raise Failed(f"the sidecar has not taken the place of the container: {found['spec']}")


def istio_settings(mesh: Mesh) -> None:
    """a pod can turn off the capture of DNS; the sidecar's group and a setting without effect cause warnings"""
    with namespace(mesh, "settings") as own:
        odd = own.client("odd", securityContext={"runAsUser": 1000, "runAsGroup": 1337})
        odd["metadata"]["annotations"]["proxy.istio.io/config"] = "proxyMetadata: {ISTIO_META_IDLE_TIMEOUT: 1h}"
        warnings = own.warnings(odd)
        if "group 1337" not in warnings or "ISTIO_META_IDLE_TIMEOUT" not in warnings:
            raise Failed(f"a warning is missing: {warnings}")

        # Only a sidecar knows this name.
        host = "orders.workloads.test"
        ports = [{"name": "http", "number": PORT, "protocol": "HTTP"}]
        entry = {"hosts": [host], "exportTo": ["."], "ports": ports, "resolution": "STATIC", "location": "MESH_INTERNAL"}
        entry_object = manifest("networking.istio.io/v1", "ServiceEntry", "orders", entry)
        entry_object["spec"]["workloadSelector"] = {"labels": {"app": "echo"}}
        direct = own.client("direct")
        direct["metadata"]["annotations"]["proxy.istio.io/config"] = 'proxyMetadata: {ISTIO_META_DNS_CAPTURE: "false"}'
        own.start(entry_object, service("echo"), own.echo("dns"), own.client(), direct)

        def reached(name: str, client: str) -> str:
            return own.shell(f"curl -s -m 10 -o /dev/null -w '%{{remote_ip}} %{{http_code}}' {name}:{PORT}; true", client)

        eventually("the host has an automatic address", lambda: reached(host, "client").startswith("240.240."))
        eventually("the cluster's DNS answers the other pod", lambda: reached("echo", "direct").endswith(" 200"))
        if (answer := reached(host, "direct")).startswith("240.240."):
            raise Failed(f"the sidecar still answers queries: {answer}")


def pull_secrets(mesh: Mesh) -> None:
    """the pull secrets in the chart's values reach an injected pod"""
    with namespace(mesh, "secrets") as own, tempfile.TemporaryDirectory() as folder:
        # An upgrade with this value would restart every component, so the chart is only rendered.
        settings = f"cluster.name={own.cluster.name},image.pullSecrets={{registry}}"
        values = Path(folder) / "values.yaml"
        values.write_text(
            own.cluster.helm("template", "isthmus", CHART, "-n", SYSTEM, "--set", settings, "-s", "templates/configmap.yaml")
        )
        injected = mesh.isthmus(own.cluster, "inject", "--values", values, "-f", "-", text=json.dumps(own.client()))
        found = json.loads(own.kubectl("create", "--dry-run=client", "-o", "json", "-f", "-", text=injected))
        if found["spec"].get("imagePullSecrets") != [{"name": "registry"}]:
            raise Failed(f"the pod does not name the secret: {found['spec']}")
