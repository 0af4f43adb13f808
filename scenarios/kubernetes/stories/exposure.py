"""Gateways are exposed in every form that the chart offers, between real clusters."""

from collections.abc import Callable

from scenarios.harness import ROOT, Failed, Json, Skipped, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SERVICES, SHOP, SYSTEM, Mesh

CHART = ROOT / "deploy/helm/isthmus"
# The form that an installation has by default.
DEFAULT = "LoadBalancer"
# Returns the addresses at which other clusters must find the gateways, for a transport.
Addresses = Callable[[Cluster, str], list[str]]


def load_balancer(cluster: Cluster, transport: str) -> list[str]:
    """One Service for both transports."""
    return ingress(cluster, "isthmus-gateway")


def load_balancer_per_protocol(cluster: Cluster, transport: str) -> list[str]:
    """A Service for each transport."""
    return ingress(cluster, f"isthmus-gateway-{transport}")


def load_balancer_tcp(cluster: Cluster, transport: str) -> list[str]:
    """One Service, without UDP."""
    return ingress(cluster, "isthmus-gateway") if transport == "tcp" else []


def ingress(cluster: Cluster, name: str) -> list[str]:
    status = cluster.get("-n", SYSTEM, "service", name)["status"]
    return [f"{one['ip']}:15443" for one in status["loadBalancer"]["ingress"]]


def node_ports(cluster: Cluster, transport: str) -> list[str]:
    """The transport's node port, on every node."""
    ports = cluster.get("-n", SYSTEM, "service", "isthmus-gateway")["spec"]["ports"]
    [port] = [one["nodePort"] for one in ports if one["protocol"] == transport.upper()]
    return [f"{address}:{port}" for address in nodes(cluster).values()]


def host_ports(cluster: Cluster, transport: str) -> list[str]:
    """Port 15443 of the nodes on which gateways run."""
    used = {pod["spec"]["nodeName"] for pod in cluster.pods(SYSTEM, "app.kubernetes.io/component=gateway")}
    return [f"{address}:15443" for name, address in nodes(cluster).items() if name in used]


def no_address(cluster: Cluster, transport: str) -> list[str]:
    """Other clusters use the tunnels that this one dialled."""
    return []


def nodes(cluster: Cluster) -> dict[str, str]:
    """Returns the external address of each node, or else the internal one."""

    def address(node: Json) -> str:
        addresses = {one["type"]: one["address"] for one in node["status"]["addresses"]}
        return str(addresses.get("ExternalIP") or addresses["InternalIP"])

    return {node["metadata"]["name"]: address(node) for node in cluster.get("nodes")["items"]}


# Each round gives every cluster a form. The third cluster is changed by `isthmus upgrade`, which offers no host ports.
ROUNDS: list[list[tuple[str, Addresses]]] = [
    [("LoadBalancerPerProtocol", load_balancer_per_protocol), ("HostPort", host_ports), ("NodePort", node_ports)],
    [(DEFAULT, load_balancer), ("DialOut", no_address), (DEFAULT, load_balancer)],
    [("LoadBalancerTcp", load_balancer_tcp)] * 3,
    [(DEFAULT, load_balancer)] * 3,
]


def exposure(mesh: Mesh) -> None:
    """load balancers for each protocol or only TCP, host and node ports, dialling out only: clusters reach each other"""
    if not mesh.options.exposure:
        raise Skipped("needs --exposure, and nodes that pods of other clusters reach")
    services = split_services(mesh)
    for forms in ROUNDS:
        for cluster, (form, _) in zip(mesh.clusters, forms, strict=True):
            expose(mesh, cluster, form)
        for cluster, (form, addresses) in zip(mesh.clusters, forms, strict=True):
            for caller in mesh.clusters:
                if caller is not cluster:
                    check_reached(mesh, caller, cluster, addresses, services[cluster.name])
            eventually(f"check finds nothing in {cluster.name}", lambda: mesh.isthmus(cluster, "check"))
            shown = ", ".join(displayed(cluster, addresses)) or "the tunnels that it dialled"
            print(f"   {cluster.name} by {form}: {shown}", flush=True)
    restore_services(mesh)


def split_services(mesh: Mesh) -> dict[str, str]:
    """Leaves each service in one cluster, so that both others call it. Returns the service of each cluster."""
    services = {cluster.name: service for cluster, service in zip(mesh.clusters, SERVICES, strict=True)}
    for cluster in mesh.clusters:
        for service in SERVICES:
            if service != services[cluster.name]:
                cluster.scale(SHOP, 0, "deployment", "-l", f"app={service}")
    return services


def restore_services(mesh: Mesh) -> None:
    for cluster in mesh.clusters:
        for service in SERVICES:
            cluster.scale(SHOP, 2, "deployment", "-l", f"app={service}")
    for cluster in mesh.clusters:
        cluster.kubectl("-n", SHOP, "wait", "--for=condition=Available", "deployment", "--all", "--timeout=120s")


def expose(mesh: Mesh, cluster: Cluster, form: str) -> None:
    """Changes the form with the tool that installed the cluster."""
    # Two gateways cannot listen on the same port of one node.
    replicas = min(2, len(nodes(cluster))) if form == "HostPort" else 2
    values = [f"gateway.exposure={form}", f"gateway.replicas={replicas}"]
    arguments = [word for value in values for word in ("--set", value)]
    if cluster is mesh.third:
        mesh.isthmus(cluster, "upgrade", *arguments)
    else:
        cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", "--wait", *arguments)


def check_reached(mesh: Mesh, caller: Cluster, cluster: Cluster, addresses: Addresses, service: str) -> None:
    """The caller knows the gateways' addresses, its tunnels go there, and its calls are answered."""

    transport = "udp" if addresses(cluster, "udp") else "tcp"
    # The caller's load balancer distributes the tunnels of a cluster that only dials out, so one of the caller's gateways may
    # get only those over TCP.
    carriers = ["quic", "tcp"] if addresses is no_address else ["quic" if transport == "udp" else "tcp"]

    def is_seen() -> bool:
        [row] = [one for one in mesh.isthmus.rows(caller, "clusters") if one["name"] == cluster.name]
        seen = row["standing"], row["transport"], sorted(row["gateways"])
        wanted = [("alive", carrier, displayed(cluster, addresses)) for carrier in carriers]
        if seen not in wanted:
            raise Failed(f"{caller.name} sees {cluster.name} as {seen}, not as one of {wanted}")
        return True

    def is_traced() -> bool:
        hops = mesh.isthmus.rows(caller, "trace", f"curl@{caller.name}", f"{service}.{SHOP}:9080/{service}/0")
        details = [hop["detail"] for hop in hops if hop["hop"] == "gateway"]
        tunnels = [f"{cluster.name}/{address}/" for address in addresses(cluster, transport)] or ["/in,"]
        if not any(tunnel in detail for detail in details for tunnel in tunnels):
            raise Failed(f"the path from {caller.name} is {details or hops}")
        return bool(hops[-1]["ok"])

    eventually(f"{caller.name} sees {cluster.name}", is_seen)
    eventually(f"{cluster.name} serves {caller.name}", lambda: mesh.served_by(caller, service)[1] == cluster.name)
    eventually(f"a trace through a gateway of {cluster.name}", is_traced)


def displayed(cluster: Cluster, addresses: Addresses) -> list[str]:
    """Returns the addresses as `isthmus clusters` lists them: with their transport if they have only one."""
    udp, tcp = addresses(cluster, "udp"), addresses(cluster, "tcp")
    single = [f"{one}/udp" for one in udp if one not in tcp] + [f"{one}/tcp" for one in tcp if one not in udp]
    return sorted(single + [one for one in udp if one in tcp])
