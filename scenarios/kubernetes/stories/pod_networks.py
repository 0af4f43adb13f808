"""The mesh takes nothing from a pod's network: its NetworkPolicies, its second address, its host ports and its slow DNS."""

from collections.abc import Callable

from scenarios.harness import Json, Skipped
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace, outside, with_sidecar
from scenarios.kubernetes.stories.clusterset_setup import export, host, service_of
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import manifest

MODES = ["sidecar", "ambient"]
STRICT = manifest("security.istio.io/v1", "PeerAuthentication", "default", {"mtls": {"mode": "STRICT"}})
WEB = 8080
ADMIN = 8081
UNLISTED = 8082
# The server speaks first at this port.
GREETER = 3306
PORTS = [{"name": "http", "port": WEB}, {"name": "http-admin", "port": ADMIN}, {"name": "mysql", "port": GREETER}]
SERVERS = f"for port in {WEB} {ADMIN} {UNLISTED}; do httpd -p $port -h /etc; done; exec nc -ll -p {GREETER} -e hostname"


def network_policies(mesh: Mesh) -> None:
    """a policy that names only an application's ports admits the same callers and ports as without the mesh"""
    need_variant(mesh, "network-policies")
    with ambient_namespace(mesh, "policies", mesh.first, AMBIENT) as own:
        # As in the charts of databases, one rule is for everybody and another rule for labelled clients.
        labelled = {"podSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": MODES}]}}
        rules = [{"ports": [{"port": GREETER}]}, {"from": [labelled], "ports": [{"port": WEB}, {"port": UNLISTED}]}]
        for mode in MODES:
            name = f"db-{mode}"
            spec = {"podSelector": {"matchLabels": {"app": name}}, "ingress": rules}
            own.apply(manifest("networking.k8s.io/v1", "NetworkPolicy", name, spec), service_of(name, ports=PORTS), export(name))
        own.start(*servers(own, SERVERS), *clients(own), own.client("stranger"), outside(own.client("plain")))
        for mode in MODES:
            expect_open(own, "plain", mode, {f"db-{mode}:{GREETER}": True, f"db-{mode}:{WEB}": False})
            expect_open(own, "stranger", mode, {f"db-{mode}:{GREETER}": True, f"db-{mode}:{WEB}": False})
        own.apply(STRICT)
        for mode in MODES:
            name = f"db-{mode}"
            expect_open(own, "plain", mode, {f"{name}:{GREETER}": False})
            wanted = {f"{name}:{port}": port != ADMIN for port in [WEB, ADMIN, GREETER]}
            for client in MODES:
                expect_open(own, client, mode, wanted | {f"{own.address(name)}:{UNLISTED}": True})
        own.expect("check reports no policy", lambda: findings(mesh, own.cluster, f"NetworkPolicy {own.name}/"), [])
        if len(mesh.clusters) > 1:
            with ambient_namespace(mesh, "policies", mesh.last, AMBIENT) as remote:
                remote.start(remote.client())
                for mode in MODES:
                    name = host(own, f"db-{mode}")
                    expect_open(remote, "client", mode, {f"{name}:{GREETER}": True, f"{name}:{WEB}": False})


def dual_stack(mesh: Mesh) -> None:
    """both addresses of a STRICT pod work, and so does a server that listens only on its IPv6 address"""
    need_variant(mesh, "dual-stack")
    with ambient_namespace(mesh, "families", mesh.first, AMBIENT) as own:
        script = f'httpd -p "[${{POD_IPS#*,}}]:{ADMIN}" -h /etc; httpd -p {UNLISTED} -h /etc; exec httpd -f -p {WEB} -h /etc'
        own.start(STRICT, *servers(own, script, env=[from_field("POD_IPS", "status.podIPs")]), *clients(own))
        for mode in MODES:
            name = f"db-{mode}"
            spec = {"selector": {"app": name}, "ports": PORTS}
            own.apply(
                manifest("v1", "Service", f"six-{mode}", spec | {"ipFamilies": ["IPv6"]}),
                manifest("v1", "Service", f"both-{mode}", spec | {"ipFamilyPolicy": "RequireDualStack"}),
            )
            first, second = (one["ip"] for one in own.get("pod", name)["status"]["podIPs"])
            of_service = own.get("service", f"both-{mode}")["spec"]["clusterIPs"][1]
            targets = [f"{address}:{port}" for address in [first, f"[{second}]"] for port in [WEB, UNLISTED]]
            targets += [f"{address}:{ADMIN}" for address in [f"[{second}]", f"[{of_service}]", f"six-{mode}"]]
            for client in MODES:
                expect_open(own, client, mode, dict.fromkeys(targets, True))


def host_ports(mesh: Mesh) -> None:
    """a STRICT pod answers callers of the mesh at its host port, and no others"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "host-ports", mesh.first, AMBIENT) as own:
        pods = servers(own, SERVERS)
        for port, pod in enumerate(pods, 14318):
            pod["spec"]["containers"][0]["ports"] = [{"containerPort": WEB, "hostPort": port}]
        own.start(STRICT, *pods, *clients(own), outside(own.client("plain")))
        for port, mode in enumerate(MODES, 14318):
            node = own.get("pod", f"db-{mode}")["status"]["hostIP"]
            for client in [*MODES, "plain"]:
                expect_open(own, client, mode, {f"{node}:{port}": client != "plain"})


def slow_dns(mesh: Mesh) -> None:
    """pods start and call although their first nameserver is silent, and a lookup takes longer than a call may"""
    mesh.need_ambient()
    with ambient_namespace(mesh, "slow-dns", mesh.first, AMBIENT) as own:
        # Without routes, this pod cannot even refuse a query.
        command = ["sh", "-c", "ip route flush dev eth0 && exec sleep 1000000"]
        silent = outside(own.client("silent", command=command, securityContext={"capabilities": {"add": ["NET_ADMIN"]}}))
        own.start(STRICT, silent, *servers(own, SERVERS), service_of("db-ambient", ports=PORTS))
        lines = [line.split() for line in own.shell("cat /etc/resolv.conf", "silent").splitlines()]
        usual = {words[0]: words[1:] for words in lines if words}
        options = [{"name": "ndots", "value": "5"}, {"name": "timeout", "value": "2"}]
        config = {"nameservers": [own.address("silent"), *usual["nameserver"]], "searches": usual["search"], "options": options}
        pods = clients(own)
        for pod in pods:
            pod["spec"] |= {"dnsPolicy": "None", "dnsConfig": config}
        own.start(*pods)
        for client in MODES:
            expect_open(own, client, "ambient", {f"db-ambient:{WEB}": True})


def need_variant(mesh: Mesh, variant: str) -> None:
    mesh.need_ambient()
    if variant not in mesh.first.variants:
        raise Skipped(f"needs the variant {variant} of the test bed")


def from_field(name: str, path: str) -> Json:
    return {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}


def in_mode(mode: str, pod: Json) -> Json:
    pod["metadata"]["labels"]["app"] = pod["metadata"]["name"]
    return with_sidecar(pod) if mode == "sidecar" else pod


def clients(own: AmbientNamespace) -> list[Json]:
    """Returns a pod with the name of each mode."""
    return [in_mode(mode, own.client(mode)) for mode in MODES]


def servers(own: AmbientNamespace, script: str, **container: Json) -> list[Json]:
    """Returns the pod db-MODE for each mode."""
    return [in_mode(mode, own.client(f"db-{mode}", command=["sh", "-c", script], **container)) for mode in MODES]


def expect_open(own: AmbientNamespace, client: str, mode: str, wanted: dict[str, bool]) -> None:
    """Checks at which of these hosts and ports the pod db-MODE answers a client."""

    def answers(target: str) -> bool:
        url = f"telnet://{target}" if target.endswith(f":{GREETER}") else f"http://{target}/hostname"
        return own.shell(f"curl -gs -m 3 '{url}' || true", client).strip() == f"db-{mode}"

    own.expect(f"{client} calls db-{mode}", lambda: {target: answers(target) for target in wanted}, wanted)


STORIES: list[Callable[[Mesh], None]] = [network_policies, dual_stack, host_ports, slow_dns]
