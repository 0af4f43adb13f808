"""What only looks like a removal of the mesh lets no pod start outside it. It needs an empty cluster of the test bed."""

import contextlib
import json
from collections.abc import Iterator

from scenarios.harness import eventually
from scenarios.kubernetes.kube import BED
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories.ambient_setup import AmbientNamespace, outside
from scenarios.kubernetes.stories.closed_outages import RECOVERY_SECONDS, WITNESS, is_held, reboot, without_agent
from scenarios.kubernetes.stories.cni_plugin import chain
from scenarios.kubernetes.stories.node_setup import GATE, SERVER
from scenarios.kubernetes.stories.removal import ambient_pods, on_node

CONFIGURATIONS = "/etc/cni/net.d"
SERVICE = f"isthmus-node.{SYSTEM}.svc"
DENIAL = f"template ANY ANY {{\n match ^{SERVICE}\n rcode NXDOMAIN\n fallthrough\n}}\n"
# The gate reports every ten seconds. This many reports outlast the minute after which it would open.
REPORTS = 8


def removal_unproven(mesh: Mesh) -> None:
    """a node with Multus' file reboots without its agent, while DNS denies the agent's Service: no ambient pod starts"""
    mesh.fault = mesh.fault or str(BED / "fault")
    with ambient_pods(mesh) as own, beside_multus(own), denied_by_dns(own):
        own.expect("the plugin wraps the network", lambda: "0-isthmus.json" in on_node(own, "ls", CONFIGURATIONS), True)
        gated = own.server_node.client(own, "gated")
        gated["spec"]["automountServiceAccountToken"] = False
        own.start(gated, outside(own.server_node.admissible(own.echo(WITNESS))), outside(own.server_node.plain_client(own)))
        own.kubectl("label", "pod", f"echo-v1-{WITNESS}", "app-")
        with without_agent(own):
            reboot(own)
            own.expect("the plugin holds the pod without a gate", lambda: is_held(own, SERVER), True)
            names = ["kubernetes.default.svc", SERVICE]
            own.expect("DNS denies only that name", lambda: [resolves(own, name) for name in names], [True, False], 180)
            enough = eventually("the gate has a log", lambda: reports(own) + REPORTS)
            own.expect("the gate goes on waiting", lambda: reports(own) >= enough, True, 180)
        own.expect("the pods return with the agent", lambda: own.caller("gated"), f"{own.name}/sa/default", RECOVERY_SECONDS)


def resolves(own: AmbientNamespace, name: str) -> bool:
    # 6 is the exit code for an unknown host.
    return own.shell(f"curl -s -m 2 -o /dev/null {name}:443; echo $?", "plain").strip() != "6"


def reports(own: AmbientNamespace) -> int:
    return own.kubectl("logs", "gated", "-c", GATE).count("waiting for the node agent")


@contextlib.contextmanager
def beside_multus(own: AmbientNamespace) -> Iterator[None]:
    """Puts a file like that of Multus first. The plugin `bridge` stands in for the program."""
    network = chain(own.server_node)
    multus = network["plugins"][0] | {"cniVersion": network["cniVersion"], "name": network["name"], "type": "multus"}
    file = f"{CONFIGURATIONS}/00-multus.conf"
    on_node(own, "ln", "-sf", "bridge", "/opt/cni/bin/multus")
    on_node(own, "sh", "-c", f'echo "$0" >{file}', json.dumps(multus))
    try:
        yield
    finally:
        on_node(own, "rm", file)


@contextlib.contextmanager
def denied_by_dns(own: AmbientNamespace) -> Iterator[None]:
    """CoreDNS reads the change when it starts again, at the latest."""

    def write(corefile: str) -> None:
        own.cluster.kubectl("-n", "kube-system", "patch", "configmap/coredns", "-p", json.dumps({"data": {"Corefile": corefile}}))

    original = own.cluster.get("-n", "kube-system", "configmap/coredns")["data"]["Corefile"]
    write(original.replace("errors\n", f"errors\n{DENIAL}"))
    try:
        yield
    finally:
        write(original)
