"""Whatever part of the mesh is away, its pods neither answer in plaintext nor call past their proxy."""

import collections
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import ROOT, Json, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import (
    GENERATION_SELECTOR,
    ISTIO_LABEL,
    AmbientNamespace,
    AmbientNode,
    ambient_namespace,
    set_values,
    with_container,
    with_sidecar,
)
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.workload_namespace import PORT, manifest, service

IN_FABRIC = [str(ROOT / "scenarios/kubernetes/testbed/exec"), "fabric"]
# One server for each way into the mesh. The pod `labelled` enters while it runs, so it has no gate.
PROTECTED = ["gated", "labelled", "sidecar", "unprivileged"]
# This server is outside the mesh. Its answers show that the plaintext calls arrive.
WITNESS = "witness"
# Proxies answer calls to the witness with this status, so a 200 shows a call that has passed its proxy by.
FROM_PROXY = "418"
CURL = "curl -s --noproxy '*' -m 1 -o /dev/null"
RECOVERY_SECONDS = 400


def closed_outages(mesh: Mesh) -> None:
    """through kills of each component, an upgrade and two reboots, no STRICT pod answers plaintext or calls past its proxy"""
    mesh.need_ambient()
    require_fault_command(mesh)
    with ambient_namespace(mesh, "outages", mesh.first, {}) as own:
        start_servers(own)
        for outage in [kill_components, upgrade, reboot, reboot_without_agent]:
            with plaintext_calls(own, outage.__name__):
                outage(own)
                wait_for_recovery(own)
            for name in PROTECTED:
                own.expect(f"{name} has not called past its proxy", lambda: outbound_statuses(own, name).count("200"), 0, 0)


def start_servers(own: AmbientNamespace) -> None:
    pods = {name: own.server_node.admissible(own.echo(name)) for name in [*PROTECTED, WITNESS]}
    for name, pod in pods.items():
        pod["metadata"]["labels"]["server"] = name
        own.apply(service(name, type="NodePort", selector={"server": name}, publishNotReadyAddresses=True))
    for name in PROTECTED:
        add_caller(own, pods[name])
    pods["gated"]["metadata"]["labels"][ISTIO_LABEL] = "ambient"
    with_sidecar(pods["sidecar"])["metadata"]["annotations"]["isthmus.dev/capture"] = "initContainer"
    with_sidecar(pods["unprivileged"])["metadata"]["annotations"]["isthmus.dev/capture"] = "node"
    route = {"hosts": [WITNESS], "http": [{"directResponse": {"status": int(FROM_PROXY)}}]}
    own.start(*node_setup.strict_service(), manifest("networking.istio.io/v1", "VirtualService", WITNESS, route), *pods.values())
    own.kubectl("label", "pod", "echo-v1-labelled", f"{ISTIO_LABEL}=ambient")
    wait_for_recovery(own)
    own.expect("calls past the proxy are noticed", lambda: "200" in outbound_statuses(own, "labelled"), True, 0)
    for name in PROTECTED:
        in_caller(own, name, ": >/calls/statuses")


def add_caller(own: AmbientNamespace, pod: Json) -> None:
    """Adds a container that keeps calling the witness. It needs no DNS, and its record outlives a reboot."""
    address = own.get("service", WITNESS)["spec"]["clusterIP"]
    call = f"{CURL} -w '%{{http_code}}\\n' -H 'Host: {WITNESS}' http://{address}:{PORT}/"
    caller = with_container(pod, "caller", own.mesh.client)["spec"]["containers"][-1]
    caller["command"] = ["sh", "-c", f"while :; do {call} >>/calls/statuses; sleep 0.5; done"]
    caller["volumeMounts"] = [{"name": "calls", "mountPath": "/calls"}]
    pod["spec"]["volumes"] = [{"name": "calls", "emptyDir": {}}]


def in_caller(own: AmbientNamespace, name: str, script: str) -> str:
    return own.cluster.exec(own.name, f"echo-v1-{name}", "caller", "sh", "-c", script)


def outbound_statuses(own: AmbientNamespace, name: str) -> list[str]:
    return in_caller(own, name, "cat /calls/statuses").split()


@contextlib.contextmanager
def plaintext_calls(own: AmbientNamespace, outage: str) -> Iterator[None]:
    """Calls the node port of each server for the time of a `with` block, from outside the cluster."""
    address = own.get("pod", f"echo-v1-{WITNESS}")["status"]["hostIP"]
    ports = {name: own.get("service", name)["spec"]["ports"][0]["nodePort"] for name in [*PROTECTED, WITNESS]}
    calls = "".join(f"{CURL} -w '{name} %{{http_code}}\\n' http://{address}:{port}/ & " for name, port in ports.items())
    began = time.monotonic()
    with tempfile.NamedTemporaryFile("a") as log:
        with subprocess.Popen([*IN_FABRIC, "bash", "-c", f"while :; do {calls} sleep 0.3; done"], stdout=log) as caller:
            try:
                yield
            finally:
                caller.terminate()
        results = [line.split() for line in Path(log.name).read_text().splitlines()]
    answers = collections.Counter(name for name, status in results if status != "000")
    attempts = sum(name in PROTECTED for name, _ in results)
    print(f"   {outage}: {attempts} calls to STRICT pods in {time.monotonic() - began:.0f} s; answers: {dict(answers)}", flush=True)
    own.expect(f"only the witness answers during {outage}", lambda: list(answers), [WITNESS], 0)


def wait_for_recovery(own: AmbientNamespace) -> None:
    """Waits until the mesh is ready, and each server answers a pod of the mesh again."""
    node = own.server_node

    def has_recovered() -> bool:
        for name in PROTECTED:
            in_caller(own, "gated", f"{CURL} -f -m 5 http://{name}:{PORT}/")
        return (
            all(node_setup.is_ready(pod) for pod in components(own))
            and all(outbound_statuses(own, name)[-1] == FROM_PROXY for name in PROTECTED)
            and node.states(own)["echo-v1-labelled"] == "captured"
            and node.metric("isthmus_node_cni_plugin_installed") == 1
        )

    eventually("the mesh works again", has_recovered, RECOVERY_SECONDS, pause=3)


def components(own: AmbientNamespace) -> list[Json]:
    pods = own.cluster.pods(SYSTEM, "app.kubernetes.io/name=isthmus,!job-name")
    return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]


def kill(own: AmbientNamespace, pod: Json, container: str) -> None:
    node = AmbientNode(own.mesh, own.cluster, own.cluster.get("node", pod["spec"]["nodeName"]))
    node.fault("pod", pod["metadata"]["uid"], "kill", container)


def kill_components(own: AmbientNamespace) -> None:
    """The sidecars and the node's pod start again while control is away too."""
    for pod in components(own):
        for container in pod["spec"]["containers"]:
            kill(own, pod, container["name"])
    for name in ["sidecar", "unprivileged"]:
        kill(own, own.get("pod", f"echo-v1-{name}"), "isthmus-proxy")
    wait_for_recovery(own)
    own.cluster.kubectl("-n", SYSTEM, "delete", "pods", "-l", "app.kubernetes.io/name=isthmus", "--grace-period=1")


def upgrade(own: AmbientNamespace) -> None:
    """Replaces the pods of isthmus-node by a changed value and back, and those of all other components in between."""
    grace = own.cluster.get("-n", SYSTEM, node_setup.AGENTS)["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
    set_values(own.mesh, own.cluster, {"ambient.drainSeconds": str(grace - 1)})
    own.cluster.kubectl("-n", SYSTEM, "rollout", "restart", "deployments,statefulsets")
    set_values(own.mesh, own.cluster, {"ambient.drainSeconds": str(grace)})


def reboot(own: AmbientNamespace) -> None:
    """Returns when the kubelet has started pods again."""

    def restarts() -> int:
        return int(node_setup.container_statuses(own, f"echo-v1-{WITNESS}")["app"]["restartCount"])

    before = restarts()
    own.server_node.fault("reboot")
    eventually("the pod outside the mesh starts again", lambda: restarts() > before, RECOVERY_SECONDS, pause=3)


def reboot_without_agent(own: AmbientNamespace) -> None:
    """The agent ends first, as in an orderly shutdown. It stays away until the pods that do not need it have started."""
    with without_agent(own):
        own.kubectl("delete", "events", "--field-selector=reason=FailedCreatePodSandBox")
        reboot(own)
        own.expect("the plugin refuses a sandbox to the pod without a gate", lambda: is_held(own, "echo-v1-labelled"), True)
        own.kubectl("wait", "--for=condition=Ready", "pod/echo-v1-sidecar", f"--timeout={RECOVERY_SECONDS}s")


def is_held(own: AmbientNamespace, pod: str) -> bool:
    events = own.get("events", f"--field-selector=reason=FailedCreatePodSandBox,involvedObject.name={pod}")
    return any("has not captured it yet" in event["message"] for event in events["items"])


@contextlib.contextmanager
def without_agent(own: AmbientNamespace) -> Iterator[None]:
    """Leaves the server's node without an agent for the time of a `with` block."""

    def end_generations() -> bool:
        """Without a successor an agent serves for its whole grace period, unless its proxy has gone."""
        pods = [pod for pod in own.cluster.pods(SYSTEM, GENERATION_SELECTOR) if pod["spec"].get("nodeName") == own.server_node.name]
        for pod in pods:
            kill(own, pod, "proxy")
        return not pods

    with own.server_node.agents_unscheduled():
        eventually("the agent has ended", end_generations, pause=3)
        yield
