"""A short test for each variant of the test bed's nodes. It first shows that the variant is in effect."""

import json
import re
import subprocess
import time

from scenarios.harness import ROOT, Failed, Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.platform_setup import REGISTRY, add_pull_secret, install, installed_image, on_node
from scenarios.kubernetes.stories.workload_namespace import PORT, WITHOUT_SIDECAR, Namespace, manifest, service

# The time for which the image of a pod is missing.
PULL_SECONDS = 10
# For each variant, a command on the node and a pattern for its output.
EVIDENCE = {
    "dual-stack": ("ip -6 address show cni0", "fd00:"),
    "iptables": ("iptables-save -t nat", "KUBE-SVC-"),
    "new-nft": ("nft --version", r"v1\.[1-9]"),
    "no-pause": ("cat /proc/$(pidof -s pause)/cgroup", "/pause/"),
    "no-shell": ("sh -c true || echo refused", "refused"),
    "network-policies": ("iptables-save -t filter", "KUBE-POD-FW-"),
    "ipv6-only": ("ip -4 route; grep localhost /etc/hosts", r"^127\.0\.0\.1 localhost$"),
    "containerd-2": ("ctr version", r"Server:\s+Version:\s+v?2\."),
    "registry": (f"curl -s --noproxy '*' http://{REGISTRY}/v2/", "UNAUTHORIZED"),
    "ipvs": ("cat /proc/net/ip_vs", "Masq"),
    "systemd": ("cat /proc/$(pidof -s pause)/cgroup", r"/kubepods\.slice/.*\.scope"),
}


def platform(mesh: Mesh) -> None:
    """on these nodes, pods with a sidecar and ambient pods start, resolve names and call each other under STRICT"""
    cluster = mesh.first
    for variant in cluster.variants:
        command, pattern = evidence(variant)
        eventually(f"the variant {variant} is in effect", lambda: re.search(pattern, on_node(cluster, command)), 30)
    install(mesh)
    own = Namespace(mesh, "workloads-platform", cluster)
    own.create()
    if "registry" in cluster.variants:
        add_pull_secret(cluster, own.name)
    own.apply(manifest("security.istio.io/v1", "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}}))
    own.start(service("echo"), ambient_on_first_node(own, own.echo("a", image=installed_image(mesh))))
    # The node's own nft must be able to read the agent's table, as that of kube-proxy does.
    listing = "nft list table inet isthmus_probes"
    eventually("the node's nft lists the probe", lambda: f" . {PORT}" in on_node(cluster, listing), 30)
    first_call_after_slow_pull(own)
    if "network-policies" in cluster.variants:
        # Like the policy of a chart, it admits only the port of the application.
        rule = {"from": [{"podSelector": {}}], "ports": [{"port": 8080}]}
        own.apply(manifest("networking.k8s.io/v1", "NetworkPolicy", "chart", {"podSelector": {}, "ingress": [rule]}))
    live_check(own)
    own.delete()


def evidence(variant: str) -> tuple[str, str]:
    program, _, version = variant.partition("-")
    if process := {"kubernetes": "kubelet", "coredns": "coredns"}.get(program):
        return f"/proc/$(pidof -s {process})/exe --version", rf"[v-]{re.escape(version)}\b"
    return EVIDENCE[variant]


def ambient_on_first_node(own: Namespace, pod: Json) -> Json:
    pod["metadata"]["labels"] |= WITHOUT_SIDECAR | {"isthmus.dev/dataplane-mode": "ambient"}
    pod["spec"]["nodeName"] = f"{own.cluster.kubeconfig.parent.name}-n1"
    return pod


def first_call_after_slow_pull(own: Namespace) -> None:
    """Without a pause process, a pod has no process at all while its image is pulled. Its first call must still work."""
    command = ["curl", "-fsS", "-m", "10", f"http://echo:{PORT}/status/200"]
    pod = ambient_on_first_node(own, own.client(image="localhost/late:1", imagePullPolicy="Never", command=command))
    pod["spec"]["restartPolicy"] = "Never"
    own.apply(pod)
    own.kubectl("wait", "--for=condition=Initialized", "pod/client", "--timeout=120s")
    time.sleep(PULL_SECONDS)
    own.kubectl("set", "image", "pod/client", f"app={own.mesh.client}")
    ended = eventually("the client ends", lambda: own.get("pod/client")["status"]["containerStatuses"][0]["state"]["terminated"])
    if ended["exitCode"]:
        raise Failed(f"the first call of a pod failed: {own.kubectl('logs', 'client', '-c', 'app')}")


def live_check(own: Namespace) -> None:
    command = [*own.mesh.isthmus.command(own.cluster), "check", "--live", "--namespace", own.name, "-o", "json"]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=420, cwd=ROOT)
    findings = json.loads(ran.stdout or "[]")
    if ran.returncode:
        raise Failed(f"{ran.stderr}{[finding for finding in findings if finding['severity'] == 'error']}")
    tests = [finding for finding in findings if finding["what"].startswith("Test pod")]
    wanted = "mutual TLS over IPv4 and IPv6" if "dual-stack" in own.cluster.variants else "mutual TLS"
    has_modes = all(any(mode in test["what"] and wanted in test["why"] for test in tests) for mode in ["sidecar", "ambient"])
    if not has_modes or any(test["severity"] != "ok" for test in tests):
        raise Failed(f"not all test pods have called with {wanted}: {json.dumps(tests, indent=1)}")
    eventually("the test pods are deleted", lambda: not own.get("pods,services", "-l", "isthmus.dev/check")["items"], 60)
