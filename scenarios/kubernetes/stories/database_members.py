"""What databases need of the mesh, with sidecars and in ambient mode. The web server of busybox stands for a member."""

from scenarios.harness import Json, eventually, run
from scenarios.kubernetes.guide import contexts
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace, unused_name, with_sidecar
from scenarios.kubernetes.stories.clusterset_setup import export, host, service_of
from scenarios.kubernetes.stories.workload_namespace import manifest

PORTS = [{"name": "tcp-peer", "port": 8080}]


def database_members(mesh: Mesh) -> None:
    """members keep their names and addresses, see no caller on loopback, and are switched over, in both modes"""
    mesh.need_ambient()
    namespace = unused_name("members")
    with (
        ambient_namespace(mesh, namespace, mesh.last, AMBIENT) as remote,
        ambient_namespace(mesh, namespace, mesh.first, AMBIENT) as own,
    ):
        for mode in ["sidecar", "ambient"]:
            for side in [own, remote]:
                start(side, mode)
            switch_over(own, remote, mode)
            check_names(own, remote, mode)


def start(own: AmbientNamespace, mode: str) -> None:
    """Starts the client MODE, and the member db-MODE, whose hostname is the name of its cluster."""
    app = f"db-{mode}"
    command = ["sh", "-c", "httpd -p 8081 -h /etc; exec httpd -f -v -p 0.0.0.0:8080 -h /etc"]
    server = own.client(app, command=command, lifecycle={"preStop": {"exec": {"command": ["sleep", "30"]}}})
    server["metadata"]["labels"]["app"] = app
    server["spec"] |= {"hostname": own.cluster.name, "subdomain": app, "terminationGracePeriodSeconds": 32}
    pods = [own.server_node.admissible(server), own.client_node.client(own, mode)]
    if mode == "sidecar":
        server["metadata"]["annotations"]["isthmus.dev/callFromPodAddress"] = "true"
        pods = [with_sidecar(pod) for pod in pods]
    members = service_of(app, ports=PORTS, clusterIP="None", publishNotReadyAddresses=True)
    primary = manifest("v1", "Service", mode, {"selector": {"app": app}, "ports": PORTS})
    spec: Json = {"services": {"names": [mode]}, "singleActive": {"initialCluster": own.mesh.first.name}}
    own.start(members, export(app), primary, export(mode), manifest("isthmus.dev/v1alpha1", "FailoverPolicy", mode, spec), *pods)


def served_by(own: AmbientNamespace, client: str, name: str, port: int = 8080) -> str:
    return own.shell(f"curl -sS -m 5 {name}:{port}/hostname", client).strip()


def switch_over(own: AmbientNamespace, remote: AmbientNamespace, mode: str) -> None:
    def servers() -> set[str]:
        return {served_by(side, mode, host(own, mode)) for side in [own, remote]}

    own.expect(f"{mode}: all clients reach the active cluster", servers, {own.cluster.name})
    command = [own.mesh.isthmus.binary, "switchover", f"{mode}.{own.name}", "--to", remote.cluster.name]
    with contexts(own.mesh) as environment:
        run([*command, "--context", own.cluster.name, "--context", remote.cluster.name], environment=environment)
    own.expect(f"{mode}: all clients follow the switchover", servers, {remote.cluster.name})


def check_names(own: AmbientNamespace, remote: AmbientNamespace, mode: str) -> None:
    app = f"db-{mode}"
    here = own.cluster.name
    name = host(own, f"{here}.{here}.{app}")
    lookup = f"curl -sS -m 5 -o /dev/null -w '%{{remote_ip}}' virtual.{name}:8080"
    address = eventually("the member finds its virtual address", lambda: own.shell(lookup, app))
    own.expect(f"{mode}: the address works without a lookup", lambda: served_by(remote, mode, address), here)
    own.expect(f"{mode}: an unlisted port works in the cluster", lambda: served_by(own, mode, name, 8081), here)
    own.expect(f"{mode}: the address has a name", lambda: name in remote.shell(f"nslookup {address}", mode), True)
    callers = own.kubectl("logs", app, "-c", "app").splitlines()
    own.expect(f"{mode}: no caller is on loopback", lambda: {line.startswith("127.") for line in callers}, {False}, 1)
    own.kubectl("delete", "pod", app, "--wait=false")
    calls = f"for second in $(seq 10); do curl -sS -m 5 {name}:8080/hostname; sleep 1; done"
    own.expect(f"{mode}: the member is reached while it terminates", lambda: remote.shell(calls, mode).split(), [here] * 10, 1)
