"""dig reaches real DNS servers in other clusters through an exported UDP port."""

import json

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories import clusterset_setup as setup
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.workload_namespace import Namespace, manifest, pod

CLIENTS = ["plain", "meshed"]
# The Service has no TCP port, so no query can succeed over TCP.
UDP_PORT = {"name": "dns", "port": 53, "targetPort": 5353, "protocol": "UDP"}
SCTP_PORT = {"name": "signalling", "port": 3868, "protocol": "SCTP"}
QUERIES = 5
# The server answers every query for TXT with the name of its cluster.
COREFILE = """.:5353 {
    health :8080
    template IN TXT {
        answer "{{ .Name }} 0 IN TXT CLUSTER"
    }
}
"""


def udp(mesh: Mesh) -> None:
    """dig reaches CoreDNS in other clusters over QUIC and over the TCP tunnel, fails over, and needs the exporter's consent"""
    mesh.need_clusterset()
    require_fault_command(mesh)
    setup.turn_on(mesh)
    with setup.namespaces(mesh, "udp") as (caller, preferred, spare):
        objects = {
            caller: [failover_policy(preferred, spare), setup.plain_client(caller), setup.meshed_client(caller)],
            preferred: [*exported_service(preferred), dns_server(preferred)],
            spare: [*exported_service(spare), setup.without_sidecar(dns_server(spare)), setup.plain_client(spare)],
        }
        setup.in_parallel(lambda own: own.start(*objects[own]), list(objects))
        wait_for_transport(caller, preferred, "quic")
        wait_for_answers(caller, preferred, "over QUIC")
        with setup.fault(mesh, caller.cluster, ["udp", "off"], ["udp", "on"]):
            wait_for_transport(caller, preferred, "tcp")
            wait_for_answers(caller, preferred, "over the TCP tunnel")
        with setup.fault(mesh, preferred.cluster, ["cut"], ["heal"]):
            wait_for_answers(caller, spare, f"while {preferred.cluster.name} is cut off")
        setup.wait_until_alive(mesh)
        wait_for_answers(caller, preferred, "after its return")
        check_consent(caller, preferred, spare)
        check_sctp(preferred)
        # Later stories expect the usual transport.
        wait_for_transport(caller, preferred, "quic")


def failover_policy(*exporters: Namespace) -> Json:
    tiers = [{"clusters": [own.cluster.name]} for own in exporters]
    spec = {"services": {"names": ["dns"]}, "tiers": tiers, "failback": {"after": "5s", "ramp": "10s"}}
    return manifest("isthmus.dev/v1alpha1", "FailoverPolicy", "dns", spec)


def exported_service(own: Namespace) -> list[Json]:
    corefile = COREFILE.replace("CLUSTER", own.cluster.name)
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "dns"}, "data": {"Corefile": corefile}}
    return [config, setup.service_of("dns", ports=[UDP_PORT]), setup.export("dns")]


def dns_server(own: Namespace) -> Json:
    """Returns a pod with the image of the cluster's own CoreDNS."""
    coredns = own.cluster.get("-n", "kube-system", "deployment/coredns")
    container = {
        "image": coredns["spec"]["template"]["spec"]["containers"][0]["image"],
        "args": ["-conf", "/etc/coredns/Corefile"],
        "volumeMounts": [{"name": "config", "mountPath": "/etc/coredns"}],
        "readinessProbe": {"httpGet": {"path": "/health", "port": 8080}, "periodSeconds": 2, "timeoutSeconds": 5},
    }
    server = pod("dns", container)
    server["metadata"]["labels"]["app"] = "dns"
    server["spec"]["volumes"] = [{"name": "config", "configMap": {"name": "dns"}}]
    return server


def query(server: str) -> str:
    return f"dig +short +notcp +tries=1 +time=2 @{server} TXT cluster.test"


def answering(own: Namespace, client: str) -> set[str]:
    """Returns the clusters that answer some queries. Each query is a new flow, and must be answered."""
    text = own.shell(f"for i in $(seq {QUERIES}); do {query(setup.host(own, 'dns'))} || exit 1; done", client)
    return {line.strip('"') for line in text.splitlines()}


def wait_for_answers(caller: Namespace, serving: Namespace, when: str) -> None:
    for client in CLIENTS:
        what = f"{serving.cluster.name} answers all queries of the pod {client} {when}"
        setup.wait_for(what, lambda: answering(caller, client), {serving.cluster.name}, seconds=120)


def wait_for_transport(caller: Namespace, serving: Namespace, transport: str) -> None:
    def current() -> str:
        rows = caller.mesh.isthmus.rows(caller.cluster, "clusters")
        return str({row["name"]: row["transport"] for row in rows}[serving.cluster.name])

    setup.wait_for(f"the link to {serving.cluster.name} uses {transport}", current, transport, seconds=180)


def check_consent(caller: Namespace, preferred: Namespace, spare: Namespace) -> None:
    """Both exporters exclude the caller, one after the other."""
    address = caller.get("serviceimport/dns")["spec"]["ips"][0]
    only_exporters = setup.export("dns", consumers=[preferred.cluster.name, spare.cluster.name])
    preferred.apply(only_exporters)
    wait_for_answers(caller, spare, f"once {preferred.cluster.name} excludes {caller.cluster.name}")
    spare.apply(only_exporters)

    def answers(client: str, server: str) -> list[str]:
        lines = caller.shell(f"{query(server)} 2>&1; true", client).splitlines()
        return [line for line in lines if line.startswith('"')]

    for client in CLIENTS:
        # A client may have kept the address.
        for server in [setup.host(caller, "dns"), address]:
            setup.wait_for(f"the excluded pod {client} gets no answer from {server}", lambda: answers(client, server), [])
    eventually("a consumer still gets answers", lambda: answering(spare, "plain"), setup.SECONDS)


def check_sctp(own: Namespace) -> None:
    own.apply(setup.service_of("dns", ports=[UDP_PORT, SCTP_PORT]))

    def is_reported() -> bool:
        conditions = own.get("serviceexport/dns")["status"]["conditions"]
        if not any("SCTP" in one["message"] and str(SCTP_PORT["port"]) in one["message"] for one in conditions):
            raise Failed(json.dumps(conditions))
        return True

    eventually("a condition of the export names the SCTP port", is_reported, setup.SECONDS)
