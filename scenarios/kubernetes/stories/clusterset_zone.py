"""The cluster's DNS gets the zone clusterset.local with a value of the chart, and loses it without a trace."""

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import clusterset_setup as setup
from scenarios.kubernetes.stories.least_privilege import check_nothing_forbidden
from scenarios.kubernetes.stories.workload_namespace import Namespace

# The kubelet may take a minute to update the Corefile in the pods of CoreDNS, which may take half a minute to read it.
RELOAD_SECONDS = 180


def proxy_services(cluster: Cluster) -> list[str]:
    return cluster.kubectl("-n", SYSTEM, "get", "services", "-l", "isthmus.dev/import-name", "-o", "name").split()


def start_service_and_clients(everywhere: list[Namespace]) -> str:
    """Exports a Service from the first cluster, starts a pod without a sidecar in every cluster, and returns the name."""
    everywhere[0].apply(setup.service_of("echo"), setup.export("echo"))
    setup.in_parallel(lambda own: own.start(setup.plain_client(own)), everywhere)
    return setup.host(everywhere[0], "echo")


def wait_until_resolved(own: Namespace, name: str) -> None:
    def has_address_of_import() -> bool:
        wanted = own.get("serviceimport/echo")["spec"]["ips"]
        found = setup.dig(own, "plain", name)
        if not found or found != wanted[:1]:
            raise Failed(f"the answer is {found}, and the ServiceImport has {wanted}")
        return True

    eventually(f"a pod without a sidecar in {own.cluster.name} resolves {name}", has_address_of_import, RELOAD_SECONDS)


def check_prints_lines(mesh: Mesh, cluster: Cluster) -> bool:
    address = cluster.get("-n", SYSTEM, "service/isthmus-dns")["spec"]["clusterIP"]
    output = mesh.isthmus(cluster, "check")
    if missing := [text for text in ["clusterset.local", f"forward . {address}"] if text not in output]:
        raise Failed(f"{missing} is not in: {output}")
    return True


def zone(mesh: Mesh) -> None:
    """check prints the lines for CoreDNS; with dns.coredns.enabled, pods without a sidecar resolve clusterset.local"""
    mesh.need_clusterset()
    cluster = mesh.first
    if setup.has_proxy(cluster):
        # An earlier run has left the values on.
        setup.set_values(mesh, cluster, is_on=False)
        setup.check_corefile_restored(cluster)
    with setup.namespaces(mesh, "zone") as everywhere:
        name = start_service_and_clients(everywhere)
        eventually("check prints the lines for the Corefile", lambda: check_prints_lines(mesh, cluster), setup.SECONDS)
        setup.turn_on(mesh)
        for own in everywhere:
            wait_until_resolved(own, name)
        if "forward . " in (output := eventually("check finds no error", lambda: mesh.isthmus(cluster, "check"))):
            raise Failed(f"check still prints the lines, although CoreDNS has the zone: {output}")


def zone_removed(mesh: Mesh) -> None:
    """the values are turned off: the Corefile is as before, byte for byte, and the cluster proxy's Services are deleted"""
    setup.turn_on(mesh)
    with setup.namespaces(mesh, "removed") as everywhere:
        name = start_service_and_clients(everywhere)
        for own in everywhere:
            wait_until_resolved(own, name)
            eventually(f"the cluster proxy of {own.cluster.name} has Services", lambda: proxy_services(own.cluster), setup.SECONDS)
        check_nothing_forbidden(mesh)
        setup.in_parallel(lambda cluster: setup.set_values(mesh, cluster, is_on=False), mesh.clusters)
        for own in everywhere:
            cluster = own.cluster
            setup.check_corefile_restored(cluster)
            setup.wait_for(f"{cluster.name} has no Services of the cluster proxy", lambda: proxy_services(cluster), [])
            setup.wait_for(f"{cluster.name} has no cluster proxy", lambda: setup.has_proxy(cluster), False)
            eventually(
                f"the ServiceImport of {cluster.name} has the address that sidecars know",
                lambda: own.get("serviceimport/echo")["spec"]["ips"][0].startswith("242."),
                setup.SECONDS,
            )
    setup.wait_until_alive(mesh)
