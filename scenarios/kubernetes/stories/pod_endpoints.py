"""A client with a sidecar reaches the pods that it would reach through kube-proxy, and any pod's address over mutual TLS."""

import json
import re

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.workload_namespace import PORT, WITHOUT_SIDECAR, Namespace, manifest, namespace, service

NODE_LABEL = "kubernetes.io/hostname"
# With two pods and no affinity, one pod answers all of them once in half a million runs.
REQUESTS = 20
# How long the last pod serves after its deletion. The kubelet may not interrupt a hook, so the namespace can last as long.
TERMINATING_SECONDS = 90


def answering(own: Namespace, host: str, requests: int = REQUESTS) -> set[str]:
    """Returns the pods that answer some requests. Each request must succeed."""
    answers = own.shell(f"for i in $(seq {requests}); do curl -fsS -m 10 {host}:{PORT} || exit 1; done")
    return set(re.findall(r'"echo-v1-([a-z]+)"', answers))


def pod_address(mesh: Mesh) -> None:
    """a pod that no Service selects is called over mutual TLS at its address, except at an excluded port"""
    with namespace(mesh, "address") as own:
        excluded = own.echo("excluded")
        excluded["metadata"]["annotations"]["traffic.sidecar.istio.io/excludeInboundPorts"] = str(PORT)
        own.start(own.echo("alone"), excluded, own.client())

        def call(name: str, port: int, path: str) -> str:
            address = own.get(f"pod/echo-v1-{name}")["status"]["podIP"]
            host = f"[{address}]" if ":" in address else address
            return own.shell(f"curl -fsSg -m 10 'http://{host}:{port}{path}'")

        def caller(name: str) -> str:
            return json.loads(call(name, PORT, "/"))["peer_identity"] or ""

        eventually("the server sees its caller", lambda: caller("alone").endswith(f"/ns/{own.name}/sa/default"))
        if identity := caller("excluded"):
            raise Failed(f"a call to an excluded port went through the sidecar, as {identity}")
        if "isthmus_build_info" not in call("alone", 15020, "/metrics"):
            raise Failed("the sidecar's own metrics are not served to a pod with a sidecar")


def service_fields(mesh: Mesh) -> None:
    """sessionAffinity keeps a client with one pod, and internalTrafficPolicy keeps it on its node"""
    with namespace(mesh, "fields") as own:
        own.start(own.client())
        node = own.get("pod/client")["spec"]["nodeName"]
        near = own.echo("near")
        far = own.echo("far")
        for server in [near, far]:
            server["spec"]["nodeName"] = node
        # The cluster may have only one node. The mesh takes the node of a pod from this label, if the pod has it.
        far["metadata"]["labels"][NODE_LABEL] = "elsewhere"
        services = [service("any"), service("sticky", sessionAffinity="ClientIP"), service("near", internalTrafficPolicy="Local")]
        own.start(*services, near, far)
        eventually("both pods answer the plain Service", lambda: answering(own, "any") == {"near", "far"})
        if len(sticky := answering(own, "sticky")) != 1:
            raise Failed(f"the Service with affinity is answered by {sticky}")
        if (local := answering(own, "near")) != {"near"}:
            raise Failed(f"the Service for the node is answered by {local}")


def last_pod(mesh: Mesh) -> None:
    """the last pod of a Service serves while it terminates, until another one is ready"""
    with namespace(mesh, "last-pod") as own:
        old = own.echo("old", lifecycle={"preStop": {"sleep": {"seconds": TERMINATING_SECONDS}}})
        old["spec"]["terminationGracePeriodSeconds"] = TERMINATING_SECONDS + 10
        own.start(service("echo"), old, own.client())
        eventually("the pod answers", lambda: answering(own, "echo", 1))
        own.kubectl("delete", "pod/echo-v1-old", "--wait=false")
        key = f"terminating/{own.name}/echo"
        eventually("the client knows of it", lambda: key in own.shell("curl -fsS -m 10 localhost:15000/config_dump"), seconds=60)
        if (serving := answering(own, "echo")) != {"old"}:
            raise Failed(f"the Service is answered by {serving}")
        own.start(own.echo("new"))
        eventually("only the ready pod answers", lambda: answering(own, "echo") == {"new"})


def port_in_error(mesh: Mesh) -> None:
    """the error for a pod without a sidecar names the port that was called"""
    with namespace(mesh, "error") as own:
        server = own.echo("plain")
        server["metadata"]["labels"] |= WITHOUT_SIDECAR
        closed = PORT + 100
        ports = [{"name": "http", "port": PORT}, {"name": "http-closed", "port": closed}]
        # Without a rule, the sidecar would pass the connection through.
        rule = {"host": "echo", "trafficPolicy": {"loadBalancer": {"simple": "RANDOM"}}}
        own.start(
            service("echo", ports=ports), manifest("networking.istio.io/v1", "DestinationRule", "echo", rule), server, own.client()
        )

        def error() -> str:
            answer = own.shell(f"curl -sS -m 10 echo:{closed}")
            return answer if "no connection to" in answer else ""

        answer = eventually("the sidecar answers with an error", error)
        if f":{closed}" not in answer or f":{PORT}" in answer:
            raise Failed(f"the error names the wrong port: {answer}")
